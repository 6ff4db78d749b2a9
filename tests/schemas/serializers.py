"""Stock serializers write and read evolving records of all three formats while brokers are killed.

The serializers are those of confluent-kafka, of Confluent's client for JavaScript, and franz-go's pkg/sr. Each asks the registry
itself, with all three URLs. librdkafka carries their bytes through topics that validate contents. In each of ROUNDS rounds (4) every schema gets
a new field, all clients register it at once, and a broker is killed among their calls: the leader of `_schemas`, and every fourth time another.
A call may fail and is repeated, unless the registry denies an id or refuses a schema.

A driver answers each line of JSON with one. It gets `kind`, `topic`, and either `bytes` to read, or `schema`, `descriptors` and `value` to write.
The drivers for Python and Go also take `nested`, the name of a Protobuf message inside `Order`.
"""
import base64, json, logging, os, random, re, signal, subprocess, sys, tempfile, time
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from confluent_kafka import Consumer, Producer, TopicPartition

from http_cluster import Caller, start_open_cluster
from processes import DEADLINE, begin, end_all, free_port, output_of, until
from protoc import compiled
from registry import VALIDATED, text_of
from single_broker import BINARY

HERE = Path(__file__).resolve().parent
CACHE = Path(os.environ.get("MILLRACE_TEST_CACHE", Path.home() / ".cache/millrace-tests"))
KINDS = ("AVRO", "PROTOBUF", "JSON")
# Of each client, format and round.
RECORDS = 5
# A descriptor has a hidden message for the entry of the map, which comes before the two declared messages.
NESTED = """syntax = "proto3"; package shop;
    message Order { map<string, string> labels = 1; message Created { string id = 1; } message Cancelled { string reason = 1; } }"""


class Driver:
    def __init__(self, name: str, *command: str | Path) -> None:
        self.name, self.repeats = name, 0
        modules = {"NODE_PATH": f"{CACHE}/schemas-js/node_modules"}
        self.process = begin(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, env=os.environ | modules)

    def ask(self, kind: str, **request: object) -> Any:
        deadline = time.monotonic() + 60
        while True:
            print(json.dumps({"kind": kind, "topic": kind.lower(), **request}), file=self.process.stdin, flush=True)
            answer = json.loads(self.process.stdout.readline())
            if "error" not in answer:
                return answer["result"]
            assert answer["status"] not in range(400, 500) and time.monotonic() < deadline, (self.name, kind, answer)
            self.repeats += 1
            time.sleep(0.1)


def with_descriptors(schema: str) -> dict[str, str]:
    return {"schema": schema, "descriptors": base64.b64encode(compiled({"order.proto": schema}).SerializeToString()).decode()}


def schema_of(kind: str, fields: list[str]) -> dict[str, str]:
    schema: object
    if kind == "AVRO":
        schema = {"type": "record", "name": "shop.Order", "fields": [{"name": name, "type": "string", "default": ""} for name in fields]}
    elif kind == "JSON":
        schema = {"title": "Order", "type": "object", "additionalProperties": False, "properties": {name: {"type": "string"} for name in fields}}
    else:
        declared = "".join(f"string {name} = {number};" for number, name in enumerate(fields, 1))
        schema = f"""syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
            message Note {{ map<string, google.protobuf.Timestamp> seen = 1; }} message Order {{ {declared} }}"""
        return with_descriptors(schema)
    return {"schema": text_of(schema, kind)}


class Proof:
    def __init__(self, folder: Path) -> None:
        output_of("env", "CGO_ENABLED=0", "go", "-C", HERE / "go", "build", "-buildvcs=false", "-o", CACHE / "schemas-go", seconds=900)
        self.ports = {node: free_port() for node in (1, 2, 3)}
        urls = {node: f"http://127.0.0.1:{port}" for node, port in self.ports.items()}
        self.drivers = [Driver("python", sys.executable, HERE / "driver.py", urls[1], urls[2], urls[3]),
                        Driver("javascript", "node", HERE / "driver.cjs", urls[2], urls[3], urls[1]),
                        Driver("go", CACHE / "schemas-go", urls[3], urls[1], urls[2])]
        self.brokers = [broker for broker, _ in start_open_cluster(folder, {}, lambda node: {"millrace.gateway.schemas.listener": urls[node]})]
        self.servers = ",".join(f"127.0.0.1:{broker.port}" for broker in self.brokers)
        for kind in KINDS:
            self.command(f"topics --create --topic {kind.lower()} " + " ".join(f"--config {name}=true" for name in VALIDATED))
        settings: dict[str, Any] = {"bootstrap.servers": self.servers, "logger": logging.Logger("librdkafka", logging.CRITICAL), "reconnect.backoff.max.ms": 500}
        self.producer = Producer(settings | {"enable.idempotence": True, "sticky.partitioning.linger.ms": 0})
        self.consumer = Consumer(settings | {"group.id": "unused", "enable.auto.commit": False})
        self.consumer.assign([TopicPartition(kind.lower(), index, 0) for kind in KINDS for index in range(3)])
        self.values: dict[bytes, dict[str, str]] = {}
        self.errors: list[object] = []

    def command(self, words: str) -> str:
        return output_of(BINARY, *words.split(), "--bootstrap-server", self.servers)

    def write(self, driver: Driver, fields: list[str], schemas: dict[str, dict[str, str]]) -> None:
        for kind, schema in schemas.items():
            for number in range(RECORDS):
                value = {name: f"{driver.name}-{name}-{number}-ä" for name in fields}
                record = base64.b64decode(driver.ask(kind, value=value, **schema))
                self.values[record] = value
                self.producer.produce(kind.lower(), record, on_delivery=lambda error, _: self.errors.append(error))

    def read(self) -> None:
        """Every client reads every record of the round."""
        assert self.producer.flush(90) == 0 and not any(self.errors), self.errors
        while self.values:
            message: Any = self.consumer.poll(60)
            assert message and not message.error(), f"{len(self.values)} records are missing"
            value = self.values.pop(message.value())
            for driver in self.drivers:
                assert driver.ask(message.topic().upper(), bytes=base64.b64encode(message.value()).decode()) == value, driver.name

    def round(self, number: int) -> None:
        """Round 0 has no fault, and creates `_schemas`."""
        fields = [f"f{field}" for field in range(number + 1)]
        schemas = {kind: schema_of(kind, fields) for kind in random.sample(KINDS, len(KINDS))}
        leader = int(re.findall(r"Leader: (\d)", self.command("topics --describe --topic _schemas"))[0]) if number else 0
        victim = self.brokers[leader % 3 if number % 4 == 0 else leader - 1]
        with ThreadPoolExecutor() as pool:
            writers = [pool.submit(self.write, driver, fields, schemas) for driver in self.drivers]
            if number:
                until("a first record is written", lambda: self.values or writers[0].done(), pause=0.001)
                victim.end(signal.SIGKILL)
            for writer in writers:
                writer.result()
        self.read()
        if number:
            victim.start()
            until("all replicas are in sync", lambda: not self.command("topics --describe --under-replicated-partitions").strip(), pause=0.5)

    def check_nested_messages(self) -> None:
        """A record of a nested message that follows a map is read as that message, with the file's id and with the descriptor's id.

        The client for JavaScript is left out. It never counts the entry of a map, so it misreads such records with Confluent's registry too.
        """
        drivers = [driver for driver in self.drivers if driver.name != "javascript"]
        for nested, value in (("Created", {"id": "1"}), ("Cancelled", {"reason": "late"})):
            for writer in drivers:
                encoded = writer.ask("PROTOBUF", topic="nested", nested=nested, value=value, **with_descriptors(NESTED))
                for reader in drivers:
                    assert reader.ask("PROTOBUF", topic="nested", nested=nested, bytes=encoded) == value, (writer.name, reader.name)
                # Java's deserializer counts the `message` statements of the served text. Byte 7 is the index within `Order`, in zigzag encoding.
                record = base64.b64decode(encoded)
                served = until("the broker answers", lambda: Caller(self.ports[1]).gets(f"/schemas/ids/{int.from_bytes(record[1:5], 'big')}"))
                statements = re.findall(r"message (\w+) {", served["schema"])[1:]
                assert statements.index(nested) == record[7] // 2, (writer.name, nested, served)

    def check_versions(self, count: int) -> None:
        """Each schema has one version, whichever client spelt it. Millrace's own consumer reads all records too.

        Protobuf has two versions of each schema, as in Confluent's registry: Go registers the file, and the other clients its descriptor.
        """
        records = count * RECORDS * len(self.drivers)
        for topic in map(str.lower, KINDS):
            versions = 2 * count if topic == "protobuf" else count
            for port in self.ports.values():
                assert until("the broker answers", lambda: Caller(port).gets(f"/subjects/{topic}-value/versions")) == list(range(1, versions + 1)), topic
            lines = self.command(f"consume --topic {topic} --from-beginning --decode --max-messages {records}").splitlines()
            assert len({tuple(json.loads(line).values()) for line in lines}) == records
        print(f"{records * len(KINDS)} records, {count - 1} kills; repeated calls:", {driver.name: driver.repeats for driver in self.drivers})


def main() -> None:
    DEADLINE[0] = time.time() + 1100
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    random.seed(os.environ.get("MILLRACE_TEST_SEED", "0"))
    count = 1 + int(os.environ.get("ROUNDS", 4))
    with tempfile.TemporaryDirectory() as folder:
        try:
            proof = Proof(Path(folder))
            for number in range(count):
                proof.round(number)
            proof.check_versions(count)
            proof.check_nested_messages()
            proof.consumer.close()
        finally:
            end_all()


main()
