"""The schema registry on real brokers: confluent-kafka's serializers, validation, rights, adoption and restore."""
import json, re, signal, struct, subprocess, time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import pytest
from confluent_kafka import KafkaError, Producer
from confluent_kafka.schema_registry import Schema, SchemaRegistryClient, SchemaRegistryError
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from http_cluster import QUICK, Caller, start_open_cluster
from processes import output_of, until
from single_broker import BINARY, Broker, exchange
from test_http_rights import Secured

PORT = {"millrace.gateway.schemas.listener": "http://127.0.0.1:0"}
VALIDATED = "--partitions 1 --config confluent.value.schema.validation=true --config millrace.schema.content.validation=true"
NOTE = {"name": "note", "type": "string"}
CENTS = {"name": "cents", "type": "int", "default": 7}
TEXT = {"schema": '"string"'}


def record(*fields: object) -> str:
    return json.dumps({"type": "record", "name": "Order", "fields": fields})


class OfAnotherCluster(Broker):
    cluster_id = "AAAAAAAAAAAAAAAAAAAAAg"


@dataclass
class Node:
    broker: Broker

    @property
    def port(self) -> Caller:
        log = Path(self.broker.folder, "output")
        return Caller(int(until("the port is open", lambda: re.findall(r"schema registry is at \S+:(\d+)", log.read_text()))[-1]))

    def client(self) -> SchemaRegistryClient:
        return SchemaRegistryClient({"url": f"http://127.0.0.1:{self.port.port}"})

    def tool(self, words: str, stdin: str = "", status: int = 0) -> str:
        return output_of(BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{self.broker.port}", stdin=stdin, status=status)

    def notes(self, words: str, stdin: str = "") -> str:
        """The standard error of a command that succeeds."""
        command = [BINARY, *words.split(), "--bootstrap-server", f"127.0.0.1:{self.broker.port}"]
        return subprocess.run(command, input=stdin, capture_output=True, text=True, timeout=60, check=True).stderr

    def produce(self, topic: str, values: list[Any], codec: str = "none") -> list[Any]:
        """Sends one batch, and returns the error of each record."""
        errors: list[Any] = []
        producer = Producer({"bootstrap.servers": f"127.0.0.1:{self.broker.port}", "linger.ms": 1000, "compression.type": codec})
        producer.list_topics(topic, 30)
        for value in values:
            producer.produce(topic, value, partition=0, on_delivery=lambda error, _: errors.append(error))
        assert producer.flush(60) == 0
        return errors


@pytest.fixture(scope="module")
def nodes(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Node]]:
    started = [Node(broker) for broker, _ in start_open_cluster(tmp_path_factory.mktemp("schemas"), PORT)]
    assert started[0].port.call("GET", "/schemas/ids/1").json["error_code"] == 40403
    assert "_schemas" not in started[0].tool("topics list")
    assert started[0].port.ok("POST", "/subjects/first/versions", TEXT)["id"] == 1
    yield started
    for node in started:
        node.broker.end(signal.SIGKILL)


@pytest.fixture
def alone(tmp_path: Path) -> Iterator[Node]:
    broker = OfAnotherCluster("millrace", f"{tmp_path}/1", QUICK | PORT | {"auto.create.topics.enable": "true"})
    broker.start()
    broker.wait_serving()
    yield Node(broker)
    broker.end(signal.SIGKILL)


@pytest.mark.parametrize("codec, size", [("none", 1), ("zstd", 300_000)])
def test_one_invalid_record_refuses_its_batch(nodes: list[Node], codec: str, size: int) -> None:
    node = nodes[0]
    node.tool(f"topics create {codec} {VALIDATED}")
    good = AvroSerializer(node.client(), record(NOTE))({"note": "x" * size}, SerializationContext(codec, MessageField.VALUE))
    assert good and node.produce(codec, [good, None, good], codec) == [None] * 3
    for bad in (b"text", good[:-1], b"\0\0\1\0\0", b"\0\0\0\0\1\0"):
        assert [error.code() for error in node.produce(codec, [good, bad], codec)] == [KafkaError.INVALID_RECORD] * 2
    logs = [Path(one.broker.folder, "output") for one in nodes]
    until("the leader logs why", lambda: any(re.search(f"{codec}.*index 1 .*names no schema", log.read_text()) for log in logs))
    # The broker has cached this id without the new subject.
    node.tool(f"schemas level {codec}-value --set NONE")
    nodes[1].port.ok("POST", f"/subjects/{codec}-value/versions", TEXT)
    assert node.produce(codec, [b"\0\0\0\0\1\0"]) == [None]
    assert node.tool(f"get-offsets --topic {codec}").strip() == f"{codec}:0:4"


def test_the_answer_to_a_producer_has_the_index_and_the_reason(alone: Node) -> None:
    """confluent-kafka hides both. So it writes the batch to a plain topic, and Produce 8 sends those bytes again."""
    alone.tool("topics create plain")
    alone.tool(f"topics create t {VALIDATED}")
    alone.port.ok("POST", "/subjects/t-value/versions", TEXT)
    assert alone.produce("plain", [b"\0\0\0\0\1\0", b"\0\0\0\0\1\2"]) == [None] * 2
    log = next(Path(alone.broker.data, "plain-0").glob("*.log")).read_bytes()
    batch = log[:12 + int.from_bytes(log[8:12], "big")]
    answer = exchange(alone.broker.port, 0, 8, False, struct.pack(">hhiihciii", -1, -1, 30_000, 1, 1, b"t", 1, 0, len(batch)) + batch)
    assert struct.unpack_from(">h24xii", answer, 15) == (KafkaError.INVALID_RECORD, 1, 1), answer
    assert answer[51:].startswith(b"The value does not fit the schema 1")


def test_the_port_answers_bad_input_in_the_form_of_the_registry(nodes: list[Node]) -> None:
    port = nodes[1].port
    assert port.ok("POST", "/subjects/a%2Fb%20%C3%A4/versions?key=1&key=2", b'\xef\xbb\xbf{"schema":\r\n"\\"string\\""}')["subject"] == "a/b ä"
    for path, body, code in [
        ("/associations", TEXT, 404), ("/subjects/x/versions", b"{", 400), ("/subjects/x/versions", b'{"schema":"\xff"}', 400),
        ("/subjects/x/versions", {"schema": record(NOTE | {"doc": "x" * 2**20})}, 42209), ("/subjects/x/versions", b" " * 5_000_000, 42209),
    ]:
        assert port.call("POST", path, body).json["error_code"] == code


def test_the_topic_of_the_registry_is_protected(nodes: list[Node]) -> None:
    for words, why in [
        ("topics --delete --topic _schemas", "holds the schema registry"), ("topics --alter --topic _schemas --partitions 2", "more partitions"),
        ("configs --alter --topic _schemas --add-config cleanup.policy=delete", "needs cleanup.policy=compact"),
        ("erase --topic _schemas --key k --yes", "cannot be erased"), ("produce _schemas", "internal topic"),
        ("configs --alter --topic _schemas --delete-config millrace.registry", "keep that setting"),
        ("topics create another --config millrace.registry=true", "be named _schemas"),
    ]:
        assert why in nodes[0].tool(words, "x\n", status=1)


def test_a_restore_brings_the_registry_back(nodes: list[Node], alone: Node, tmp_path: Path) -> None:
    nodes[0].tool(f"topics create saved {VALIDATED}")
    nodes[0].port.ok("POST", "/subjects/saved-value/versions", TEXT)
    assert nodes[0].produce("saved", [b"\0\0\0\0\1\0"]) == [None]
    nodes[0].tool(f"backup {tmp_path}/backup")
    alone.tool(f"restore {tmp_path}/backup --replication-factor 1")
    assert until("the registry answers", lambda: alone.port.gets("/schemas")) == nodes[0].port.ok("GET", "/schemas")
    assert alone.tool("get-offsets --topic saved").strip() == "saved:0:1"
    assert any(b"maxId" in log.read_bytes() for log in Path(alone.broker.data, "_schemas-0").glob("*.log")), "a mirror must find the skip"
    assert "no lost id" in alone.tool("configs --alter --topic _schemas --delete-config millrace.registry.loss", status=1)
    later = alone.client().register_schema("later", Schema(record(), "AVRO"))
    assert later > 10_000
    assert "names no schema" in alone.tool("produce saved", "x\n", status=1)
    again = f"restore {tmp_path}/backup --replication-factor 1"
    assert "schemas adopt --undo" in alone.tool(again, status=1)
    notes = alone.notes(f"{again} --topic saved --rename saved=other --dry-run")
    assert "other has schema validation" in notes and "WARN" not in notes
    alone.tool("schemas adopt --undo")
    alone.tool("topics --delete --topic _schemas")
    alone.tool(again)
    until("the registry answers again", lambda: alone.port.gets("/schemas"))
    assert alone.client().register_schema("later", Schema(record(NOTE), "AVRO")) != later


def test_a_look_at_the_topic_of_the_registry_does_not_create_it(alone: Node) -> None:
    producer = Producer({"bootstrap.servers": f"127.0.0.1:{alone.broker.port}"})
    for topic in ("_schemas", "other"):
        producer.list_topics(topic, 30)
    assert alone.tool("topics list").split() == ["other"]


def test_commands_name_what_they_cannot_do_for_a_schema(nodes: list[Node]) -> None:
    node = nodes[0]
    for words in ("check ahead - --type json", "register ahead - --type json", "get ahead"):
        assert re.search("Warning: .*at #/items: .*cannot check", node.notes(f"schemas {words}", r'{"items": {"pattern": "(a)\\1"}}'))
    assert "warning" not in node.port.ok("GET", "/subjects/ahead/versions/1")
    node.tool("topics create secret")
    node.port.ok("POST", "/subjects/secret-value/versions", TEXT | {"ruleSet": {"domainRules": [{"name": "pii", "type": "ENCRYPT"}]}})
    assert "a rule that encrypts" in node.tool("produce secret --value-schema latest", '"x"\n', status=1)


def test_adoption_skips_the_ids_that_retention_may_have_taken(alone: Node) -> None:
    alone.tool("topics create _schemas")
    alone.tool("produce _schemas", "lost\n")
    alone.tool("delete-records --offset-json-file /dev/stdin", '{"partitions": [{"topic": "_schemas", "partition": 0, "offset": 1}]}')
    assert re.search("(?s)before offset 1 are gone.*does not have cleanup.policy=compact", alone.tool("schemas adopt --dry-run"))
    alone.tool("configs --alter --topic _schemas --add-config cleanup.policy=compact")
    assert "much higher ids" in alone.tool("schemas adopt")
    assert alone.port.ok("POST", "/subjects/new/versions", TEXT)["id"] > 10_000


def test_the_topic_of_another_registry_is_adopted_once_that_has_stopped(alone: Node) -> None:
    alone.tool("topics create _schemas --config cleanup.policy=compact")
    version = {"subject": "old", "version": 3}
    write = "produce _schemas --property parse.key=true"
    alone.tool(write, f"{json.dumps(version | {'keytype': 'SCHEMA'})}\t{json.dumps(version | TEXT | {'id': 41})}\nnoise\tnoise\n")
    answer = alone.port.call("GET", "/subjects")
    assert answer.status == 503 and "schemas adopt" in answer.json["message"]
    # FindCoordinator, JoinGroup and LeaveGroup in version 0, for the group `g` of the protocol `sr`.
    exchange(alone.broker.port, 10, 0, False, b"\0\1g")
    join = b"\0\1g\0\1\0\0\0\0\0\2sr\0\0\0\1\0\2v0\0\0\0\0"
    joined = until("a member", lambda: (reply := exchange(alone.broker.port, 11, 0, False, join)).startswith(b"\0\0") and reply)
    assert "is still running" in alone.tool("schemas adopt", status=1)
    assert "offset 1 is skipped" in alone.tool("schemas adopt --dry-run")
    exchange(alone.broker.port, 13, 0, False, b"\0\1g" + joined[10:12 + joined[11]])
    assert "Adopted 1 subject(s)" in alone.tool("schemas adopt")
    assert alone.client().get_latest_version("old").schema_id == 41
    assert alone.client().register_schema("new", Schema(record(), "AVRO")) == 42
    alone.tool("schemas adopt --undo")
    alone.tool(write, "k\tv\n")


def test_subjects_have_the_rights_of_their_topics(tmp_path: Path) -> None:
    secured = Secured(tmp_path)
    try:
        admin, user = (Caller(secured.schemas, f"{name}:sesame") for name in ("admin", "changing"))
        admin.ok("POST", "/subjects/secret-value/versions", TEXT)
        admin.ok("GET", "/schemas/ids/1")
        assert Caller(secured.schemas).call("GET", "/subjects").json["error_code"] == 40101
        right = "--allow-principal User:changing --operation Write --topic own"
        secured.tool(f"acls --add {right}")
        assert user.ok("POST", "/subjects/own-key/versions", {"schema": record()})["id"] == 2
        assert user.ok("GET", "/subjects") == ["own-key"] and user.ok("GET", "/schemas/ids/2")
        assert next(Path(secured.broker.data, "_schemas-0").glob("*.log")).read_bytes().count(b"millraceOwner") == 1
        admin.ok("PUT", "/mode/own-value", {"mode": "IMPORT"})
        for call in ["GET /schemas/ids/1", "GET /subjects/secret-value/versions/1", "POST /subjects/secret-value/versions",
                     "POST /subjects/own-value/versions", "DELETE /subjects/own-key", "PUT /config/own-key", "PUT /mode"]:
            method, path = call.split()
            assert user.call(method, path, TEXT | {"id": 9}).json["error_code"] == 40301, call
        secured.tool(f"acls --remove --force {right}")
        assert user.call("GET", "/schemas/ids/2").status == 403
        until("the audit log has the change", lambda: re.search("User:changing.*registered version 1", (tmp_path / "audit").read_text()))
        assert b"millrace_schema_versions 2\n" in Caller(secured.metrics).call("GET", "/metrics").body
    finally:
        secured.broker.end(signal.SIGKILL)


def test_schemas_evolve_after_their_leader_is_killed_and_cached_ids_need_no_leader(nodes: list[Node]) -> None:
    context = SerializationContext("orders", MessageField.VALUE)
    leader = nodes[int(re.findall(r"Leader: (\d)", nodes[0].tool("topics describe _schemas"))[0]) - 1]
    one, other = (node for node in nodes if node is not leader)
    old = AvroSerializer(leader.client(), record(NOTE))({"note": "old"}, context)
    leader.broker.end(signal.SIGKILL)
    new = AvroSerializer(one.client(), record(NOTE, CENTS))({"note": "new", "cents": 1}, context)
    with pytest.raises(SchemaRegistryError, match="incompatible with an earlier schema"):
        one.client().register_schema("orders-value", Schema(record(NOTE | {"type": "int"}), "AVRO"))
    port = other.port
    cached = port.ok("GET", "/schemas/ids/1")
    for _ in ("with a leader", "from the cache"):
        read = AvroDeserializer(other.client(), record(NOTE, CENTS))
        assert [read(old, context), read(new, context)] == [{"note": "old", "cents": 7}, {"note": "new", "cents": 1}]
        one.broker.end(signal.SIGKILL)
    # Four calls take all connections that a login has for ids.
    with ThreadPoolExecutor(4) as pool:
        misses = [pool.submit(other.port.call, "GET", "/schemas/ids/999") for _ in range(4)]
        while wait(misses, timeout=0.2).not_done:
            began = time.monotonic()
            assert port.ok("GET", "/schemas/ids/1") == cached and time.monotonic() - began < 3
    assert [miss.result().json["error_code"] for miss in misses] == [50004] * 4
