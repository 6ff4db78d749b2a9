"""Prints vectors.jsonl. Confluent's serializers write each record; fastavro or protobuf reads it.

pip install 'confluent-kafka[avro,protobuf]' grpcio-tools
python write_vectors.py > vectors.jsonl
"""

import base64
import importlib
import json
import subprocess
import sys
import tempfile
from datetime import UTC, date, datetime, time
from decimal import Decimal
from pathlib import Path
from typing import Any
from uuid import UUID

from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext
from google.protobuf import json_format, text_format

CONTEXT = SerializationContext("topic", MessageField.VALUE)
ADDRESS = {"type": "record", "name": "geo.Address", "fields": [{"name": "city", "type": "string"}]}
WELL_KNOWN = ["any", "duration", "empty", "field_mask", "struct", "timestamp", "wrappers"]
FILES = {
    "shop_base": """syntax = "proto2"; package shop.base;
        enum State { option allow_alias = true; NEW = 0; PAID = 1; SETTLED = 1; }
        message Line { optional string sku = 1; repeated sint32 sizes = 2; optional State state = 3;
          repeated group Note = 4 { optional int32 page = 1; } extensions 100 to 199; }
        extend Line { optional bool gift = 100; }""",
    "shop_order": 'syntax = "proto3"; package shop.order; import "shop_base.proto";'
    + "".join(f'import "google/protobuf/{name}.proto";' for name in WELL_KNOWN)
    + """message Scalars { double a = 1; float b = 2; int32 c = 3; int64 d = 4; uint32 e = 5;
          uint64 f = 6; sint32 g = 7; sint64 h = 8; fixed32 i = 9; fixed64 j = 10;
          sfixed32 k = 11; sfixed64 l = 12; bool m = 13; string n = 14; bytes o = 15;
          optional int32 zero_is_set = 16; repeated double p = 17; repeated fixed32 q = 18; }
        message Order { message Scalars { bool inner = 1; } message Part { Scalars near = 1; }
          enum Size { S = 0; M = 1; } base.Line line = 1; repeated Size sizes = 2;
          map<string, Part> parts = 3; map<sint64, string> names = 4; map<bool, Size> flags = 5;
          oneof pay { string card = 6; .shop.order.Scalars far = 7; } }
        message Known { repeated google.protobuf.Timestamp at = 1;
          repeated google.protobuf.Duration took = 2; repeated google.protobuf.Any any = 3;
          google.protobuf.Struct json = 4; google.protobuf.Int64Value count = 5;
          google.protobuf.StringValue label = 6; google.protobuf.FieldMask mask = 7;
          google.protobuf.Empty nothing = 8; }""",
}
SCALARS = r"""a: 1e300 b: 0.1 c: -1 d: -9223372036854775808 e: 4294967295 f: 18446744073709551615
    g: -2147483648 h: -5 i: 4294967295 j: 18446744073709551615 k: -7 l: -8 m: true
    n: "ä\"\\\n\001😀[" o: "\377\000" zero_is_set: 0 p: [nan, inf, -inf, 2] q: [1, 2]"""
ORDER = """line { sku: "a" sizes: [-1, 1] state: SETTLED Note { page: 1 } Note {}
    [shop.base.gift]: true } sizes: [M, S, 9] parts { key: "p" value { near { inner: true } } }
    names { key: -3 value: "x" } flags { key: false value: S } far { c: 1 }"""
KNOWN = """at {} at { seconds: -62135596800 nanos: 1000 } at { seconds: 1709210096 nanos: 120000000 }
    took { nanos: -5 } took { seconds: 90 } any {} count {} label { value: "l" } nothing {}
    any { [type.googleapis.com/shop.base.Line] { sku: "b" } } mask { paths: ["a.b", "c"] }
    any { [type.googleapis.com/google.protobuf.Duration] { seconds: -1 } }
    json { fields { key: "k" value { list_value { values { null_value: NULL_VALUE }
    values { number_value: 1.5 } values { struct_value {} } values { bool_value: false } } } } }"""


def notation(value: object) -> str:
    """The text for a value that JSON lacks."""
    if isinstance(value, bytes):
        return base64.b64encode(value).decode()
    if isinstance(value, datetime | time):
        in_millis = value.microsecond and value.microsecond % 1000 == 0
        text = value.isoformat(timespec="milliseconds" if in_millis else "auto")
        return text.replace("+00:00", "Z")
    return str(value)


def emit(kind: str, schema: str, subjects: dict[str, str], records: list[Any]) -> None:
    references = [{"name": name, "subject": name, "version": 1} for name in subjects]
    answer = {"schema": schema, "references": references}
    if kind != "AVRO":
        answer["schemaType"] = kind
    answers = {name: {"schema": text} for name, text in subjects.items()}
    print(json.dumps({"answer": answer, "subjects": answers, "records": records}, default=notation))


def avro(schema: object, values: list[Any]) -> None:
    registry = SchemaRegistryClient.new_client({"url": "mock://"})
    text = json.dumps(schema)
    subjects = {"geo.Address": json.dumps(ADDRESS)} if "geo.Address" in text else {}
    for name, referred in subjects.items():
        registry.register_schema(name, Schema(referred, "AVRO"))
    references = [SchemaReference(name, name, 1) for name in subjects]
    write = AvroSerializer(registry, Schema(text, "AVRO", references))
    read = AvroDeserializer(registry)
    records = [write(value, CONTEXT) for value in values]
    emit("AVRO", text, subjects, [(record, read(record, CONTEXT)) for record in records])


def avro_record(columns: list[tuple[Any, Any, Any]]) -> None:
    """Two records, from a type and two values for each field."""
    fields = [{"name": f"f{at}", "type": column[0]} for at, column in enumerate(columns)]
    values = [{f"f{at}": column[row] for at, column in enumerate(columns)} for row in (1, 2)]
    avro({"type": "record", "name": "Row", "namespace": "shop", "fields": fields}, values)


def logical(kind: str, name: str, /, **more: object) -> dict[str, object]:
    return {"type": kind, "logicalType": name, **more}


def all_avro() -> None:
    avro({"type": "string"}, ["key"])
    avro({"type": "bytes"}, [b"\x00\xff"])
    link = {"type": "record", "name": "Link", "fields": [{"name": "to", "type": ["null", "Link"]}]}
    avro_record([
        ("boolean", True, False),
        ("int", -(2**31), 0),
        ("long", -(2**63), 2**63 - 1),
        ("float", 1.5, -0.25),
        ("double", 1e300, 0.1),
        ("string", 'ä"\\\n\x01😀{', ""),
        ("bytes", b"\xff\x00", b""),
        ({"type": "fixed", "name": "Two", "size": 2}, b"ab", b"\0\0"),
        ({"type": "enum", "name": "Size", "symbols": ["S", "M"]}, "M", "S"),
        ({"type": "array", "items": "shop.Size"}, ["S", "M"], []),
        ({"type": "map", "values": ["null", "long", "Two"]}, {"a": None, '"': 1, "c": b"xy"}, {}),
        (link, {"to": {"to": {"to": None}}}, {"to": None}),
        (["null", "geo.Address"], {"city": "Köln"}, None),
    ])
    moments = datetime(2024, 2, 29, 12, 34, 56, 789012), datetime(1969, 12, 31, 23, 59, 59, 500000)
    utc = moments[0].replace(tzinfo=UTC), moments[1].replace(tzinfo=UTC)
    money = logical("fixed", "decimal", name="Money", size=8, precision=18, scale=2)
    avro_record([
        (logical("int", "date"), date(9999, 12, 31), date(1, 1, 1)),
        (logical("int", "time-millis"), time(23, 59, 59, 999000), time()),
        (logical("long", "time-micros"), time(1, 2, 3, 4), time(12)),
        (logical("long", "timestamp-millis"), *utc),
        (logical("long", "timestamp-micros"), *utc),
        (logical("long", "local-timestamp-millis"), *moments),
        (logical("long", "local-timestamp-micros"), *moments),
        (logical("string", "uuid"), UUID(int=2**127 + 5), UUID(int=0)),
        (logical("bytes", "decimal", precision=60), Decimal(-(10**50)), Decimal(128)),
        (money, Decimal("-0.05"), Decimal("1234.50")),
        (logical("long", "no-such-type"), 1, 2),
    ])


def protobuf_record(kind: Any, first: str, *later: str) -> tuple[bytes, Any]:
    """A message with further ones appended, which a parser merges into it."""
    registry = SchemaRegistryClient.new_client({"url": "mock://"})
    message = text_format.Parse(first, kind())
    record = ProtobufSerializer(kind, registry)(message, CONTEXT)
    appended = b"".join(text_format.Parse(text, kind()).SerializeToString() for text in later)
    message.MergeFromString(appended)
    return record + appended, json_format.MessageToDict(message, preserving_proto_field_name=True)


def all_protobuf(folder: str) -> None:
    for name, text in FILES.items():
        Path(folder, f"{name}.proto").write_text(text)
        protoc = [sys.executable, "-m", "grpc_tools.protoc", "-I.", "--python_out=."]
        subprocess.run([*protoc, f"{name}.proto"], cwd=folder, check=True)
    sys.path.append(folder)
    order = importlib.import_module("shop_order_pb2")
    changes = 'line { sku: "c" sizes: 3 } names { key: -3 value: "y" } card: "d"', "far { e: 2 }"
    records = [
        protobuf_record(order.Scalars, ""),
        protobuf_record(order.Scalars, SCALARS),
        protobuf_record(order.Order, ORDER),
        protobuf_record(order.Order, ORDER, *changes),
        protobuf_record(order.Order.Part, "near { inner: true }"),
        protobuf_record(order.Known, KNOWN),
    ]
    emit("PROTOBUF", FILES["shop_order"], {"shop_base.proto": FILES["shop_base"]}, records)


if __name__ == "__main__":
    all_avro()
    with tempfile.TemporaryDirectory() as temporary:
        all_protobuf(temporary)
