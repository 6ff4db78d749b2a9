"""`produce`, `consume`, the REST proxy and the console's API, with records of the registry."""
import base64, json
from pathlib import Path
from typing import Any

import pytest

from http_cluster import Caller
from processes import free_port, output_of, until
from registry import Registry, prefix, text_of
from single_broker import BINARY, Broker

ORDER = {"type": "record", "name": "Order", "fields": [{"name": "id", "type": "int"}, {"name": "city", "type": ["null", "string"], "default": None}]}
# The proxy's name of a format, the registry's, a schema, and how the proxy writes a city.
FORMATS: dict[str, tuple[str, Any, Any]] = {
    "avro": ("AVRO", ORDER, {"string": "Lima"}),
    "protobuf": ("PROTOBUF", 'syntax = "proto3"; message Order { int32 id = 1; string city = 2; }', "Lima"),
    "jsonschema": ("JSON", {"properties": {"id": {"type": "integer"}}}, "Lima")}
LINE = '{"id":7,"city":"Lima"}'


def media(form: str) -> dict[str, str]:
    return dict.fromkeys(("Content-Type", "Accept"), f"application/vnd.kafka.{form}.v2+json")


def write_bytes(registry: Registry, topic: str, *records: dict[str, Any]) -> None:
    body = json.dumps({"records": records}, default=lambda raw: base64.b64encode(raw).decode())
    registry.proxy.ok("POST", f"/topics/{topic}", body.encode(), media("binary"))


@pytest.mark.parametrize("form", FORMATS)
def test_commands_proxy_and_console_read_what_the_others_wrote(registry: Registry, form: str) -> None:
    kind, schema, city = FORMATS[form]
    proxy, value = registry.proxy, {"id": 7, "city": city}
    texts = dict.fromkeys(("key_schema", "value_schema"), text_of(schema, kind))
    schema_id = proxy.ok("POST", f"/topics/{form}", {**texts, "records": [{"key": value, "value": value}]}, media(form))["value_schema_id"]
    proxy.ok("POST", f"/topics/{form}", {"value_schema_id": schema_id, "records": [{"value": value}]}, media(form))
    ways: list[dict[str, Any]] = [{}, {"schema_version": 1}, {"type": form, "schema": texts["value_schema"]}]
    for report in registry.write(form, [way | {"data": value} for way in ways]):
        assert report["value"].items() >= {"type": form.upper(), "subject": f"{form}-value", "schema_id": schema_id, "schema_version": 1}.items()
    registry.command(f"produce --topic {form} --key-schema 1 --value-schema id:{schema_id}", f"{LINE}\t{LINE}\n")
    refusal = registry.command(f"produce --topic {form} --value-schema latest", f'\ufeff{LINE}\r\n\r\n{{"id":"x"}}\n{LINE}\n', status=1)
    assert f"line 3 does not fit version 1 of {form}-value: at /id" in refusal

    consume = f"consume --topic {form} --from-beginning --decode --max-messages"
    assert registry.command(f"{consume} 7").split() == [LINE] * 7
    printed = json.loads(registry.command(f"{consume} 1 -o json"))
    assert printed["key"] == printed["value"] == json.loads(LINE)
    own = f"/consumers/{form}/instances/a"
    proxy.ok("POST", f"/consumers/{form}", {"name": "a", "format": form, "auto.offset.reset": "earliest"})
    proxy.ok("POST", f"{own}/subscription", {"topics": [form]})
    records: list[Any] = []

    def has_all() -> bool:
        records.extend(proxy.ok("GET", f"{own}/records", None, media(form)))
        return len(records) >= 7
    until("all records are read", has_all)
    assert [record["value"] for record in records] == [value] * 7 and records[5]["key"] == value
    proxy.ok("DELETE", own)
    assert [item["value"]["text"] for item in registry.shown(form)] == [LINE] * 7


def test_the_proxy_writes_nothing_of_a_request_with_a_mistake(registry: Registry) -> None:
    named = {"value_schema_id": registry.register("AVRO", ORDER, "mistakes-value")}
    good = {"value": {"id": 1}}
    table: list[tuple[str, dict[str, Any], int, str]] = [
        ("avro", {}, 42202, "value_schema_id"), ("avro", named | {"records": [{"key": 1}]}, 42201, "key_schema"),
        ("avro", named | {"records": [good, {"value": {}}]}, 42203, "records[1].value"), ("protobuf", named, 42205, "is AVRO"),
        ("avro", {"value_schema": "{"}, 42205, "column 2"), ("avro", {"value_schema_id": 2**30}, 42205, "not found"),
        ("avro", {"value_schema": '"int"'}, 409, "incompatible")]
    for form, body, code, words in table:
        error = registry.proxy.call("POST", "/topics/mistakes", {"records": [good]} | body, media(form)).json
        assert error["error_code"] == code and words in error["message"], error
    assert registry.proxy.records("mistakes") == []


def test_readers_stop_at_a_record_that_cannot_be_decoded(registry: Registry) -> None:
    registry.register("AVRO", ORDER, "shared/order")
    schema_id = registry.register("AVRO", ["Order"], "mixed-value", [{"name": "Order", "subject": "shared/order", "version": 1}])
    guid = bytes.fromhex(registry.rest.ok("GET", f"/schemas/ids/{schema_id}")["guid"].replace("-", ""))
    by_header = {"value": b"\0\x0e\2\x08Lima", "headers": [{"key": "__value_schema_id", "value": b"\1" + guid}]}
    write_bytes(registry, "mixed", by_header, {"value": b"text"}, {"value": prefix(schema_id)}, {"value": b"last", "key": (2**40 + 255).to_bytes(8)})
    assert registry.read("mixed", "avro") == [{"Order": {"id": 7, "city": {"string": "Lima"}}}, "text"]
    assert registry.proxy.call("GET", "/topics/mixed/partitions/0/records?offset=2", None, media("avro")).json["error_code"] == 40601
    consume = "consume --topic mixed --from-beginning --decode --max-messages 4"
    assert "mixed-0 at offset 2" in registry.command(consume, status=1)
    lines = registry.command(f"{consume} --skip-message-on-error -o json").splitlines()
    assert [json.loads(line)["value"] for line in lines] == [json.loads(LINE), "text", "last"]
    registry.command("configs --alter --group queue --add-config share.auto.offset.reset=earliest")
    taken = registry.command("console-share-consumer --topic mixed --group queue --decode --max-messages 4 --reject-message-on-error")
    assert taken.split() == [LINE, "text", "last"]
    last, broken, *_ = registry.shown("mixed")
    assert (last["key"]["text"], last["key"]["problem"]) == (str(2**40 + 255), None) and broken["value"]["problem"]


def test_produce_takes_a_subject_and_a_message(registry: Registry) -> None:
    registry.register("PROTOBUF", "package p; message A {} message B { optional bool b = 1; }", "p.B")
    produce = "produce --topic named --value-schema latest"
    assert "named-value" in registry.command(produce, status=1)
    assert "no message C" in registry.command(f"{produce} --value-subject p.B --value-message C", status=1)
    registry.command(f"{produce} --value-subject p.B --value-message B --property null.marker=-", '{"b":true}\n-\n')
    assert registry.read("named", "protobuf") == [{"b": True}, None]


def test_the_option_version_names_a_version_of_the_schema(registry: Registry) -> None:
    for schema in ("int", "long"):
        registry.register("AVRO", schema, "versioned")
    for option in ("--version 1", "--version=1", "--schema-version 1"):
        assert registry.command(f"schemas get versioned {option}") == '"int"\n'
    assert registry.command("schemas delete versioned --version").startswith("millrace-schemas-delete ")
    assert "takes no value" in registry.command("schemas list versioned --version 1", status=1)
    registry.command("schemas delete versioned --version 1")
    assert registry.command("schemas list versioned") == "2\n"


def test_no_command_prints_its_version_if_a_value_follows_the_option() -> None:
    for words in ("", "topics", "features upgrade", "transactions", "kafka-topics.sh"):
        assert "millrace" in output_of(BINARY, *words.split(), "--version").lower()
        for option in ("--version 1", "--vers 1", "--version -1"):
            assert "takes no value" in output_of(BINARY, *words.split(), *option.split(), status=1)
    assert output_of(BINARY, "topics", "--version", "--list").startswith("millrace-topics ")


def test_an_invalid_schema_gets_the_format_that_was_assumed(registry: Registry, tmp_path: Path) -> None:
    file = tmp_path / "order.json"
    file.write_text(json.dumps(ORDER))
    for verb in ("check", "register"):
        refusal = registry.command(f"schemas {verb} assumed {file}", status=1)
        assert "read as JSON Schema, because the file ends with .json" in refusal and "--type avro" in refusal
        assert "--type" not in registry.command(f"schemas {verb} assumed {file} --type json", status=1)
        registry.command(f"schemas {verb} assumed {file} --type avro")


def test_a_cached_schema_is_not_shown_to_another_user(tmp_path: Path) -> None:
    plain, login, controller, port = (free_port() for _ in range(4))
    listeners = f"OPEN://127.0.0.1:{plain},LOGIN://127.0.0.1:{login}"
    broker = Broker("millrace", f"{tmp_path}/broker", {
        "listeners": f"{listeners},CONTROLLER://127.0.0.1:{controller}", "advertised.listeners": listeners, "inter.broker.listener.name": "OPEN",
        "controller.quorum.voters": f"1@127.0.0.1:{controller}", "listener.security.protocol.map": "OPEN:PLAINTEXT,LOGIN:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT",
        "sasl.enabled.mechanisms": "PLAIN", "millrace.node.secret": "5" * 64, "auto.create.topics.enable": "true",
        "listener.name.login.plain.sasl.jaas.config": 'org.apache.kafka.common.security.plain.PlainLoginModule required user_admin="a" user_guest="g";',
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer", "super.users": "User:admin;User:ANONYMOUS",
        "millrace.gateway.http.listener": f"http://127.0.0.1:{port}", "millrace.gateway.broker.listener.name": "LOGIN"})
    broker.start()
    try:
        admin, guest = Caller(port, "admin:a"), Caller(port, "guest:g")
        until("the proxy serves", lambda: admin.gets("/brokers"))
        output_of(BINARY, *f"acls --bootstrap-server 127.0.0.1:{plain} --add --allow-principal User:guest --operation All --topic open".split())
        records = {"records": [{"value": 1}]}
        secret = admin.ok("POST", "/topics/secret", {"value_schema": '"int"', **records}, media("avro"))["value_schema_id"]
        for caller, status in ((admin, 200), (guest, 403)):
            assert caller.call("POST", "/topics/open", {"value_schema_id": secret, **records}, media("avro")).status == status
            assert caller.call("GET", "/topics/open/partitions/0/records?offset=0", None, media("avro")).status == status
        guest.ok("POST", "/topics/open", {"value_schema": '"long"', **records}, media("avro"))
    finally:
        broker.end()


def test_only_readers_take_a_schema_of_another_context(registry: Registry) -> None:
    staged = registry.register("AVRO", ORDER, ":.stage:staged-value")
    registry.register("AVRO", "boolean", "unrelated")
    plain = registry.rest.ok("GET", f"/schemas/ids/{staged}")
    assert "Another context" in registry.command("produce --topic staged --value-schema latest", LINE, status=1)
    refusal = registry.command(f"produce --topic staged --value-schema id:{staged}", "not JSON", status=1)
    assert plain["subject"] in refusal and ":.stage:" not in refusal
    registry.command("produce --topic staged --value-subject :.stage:staged-value --value-schema latest", LINE)
    assert registry.command("consume --topic staged --from-beginning --decode --max-messages 1").split() == [LINE]
