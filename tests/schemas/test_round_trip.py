"""`consume --decode` piped into `produce` changes no record. Google's library judges the JSON of Protobuf."""
import base64, json, math, struct
from collections.abc import Sequence
from random import Random
from typing import Any

from google.protobuf import json_format

from protoc import compiled, message_class
from registry import Registry, cases, prefix
from test_tools import write_bytes


def stored(registry: Registry, topic: str) -> list[bytes | None]:
    return [value if value is None else base64.b64decode(value) for value in registry.read(topic, "binary")]


def filled(registry: Registry, values: Sequence[bytes | None]) -> str:
    """A new topic with these values."""
    topic = f"trip-{next(registry.numbers)}"
    write_bytes(registry, topic, *({"value": value} for value in values))
    return topic


def printed(registry: Registry, topic: str, count: int, options: str = "") -> str:
    return registry.command(f"consume --topic {topic} --from-beginning --max-messages {count} --decode {options}")


def written(registry: Registry, schema_id: int, lines: str, options: str = "") -> list[bytes | None]:
    topic = f"trip-{next(registry.numbers)}"
    registry.command(f"produce --topic {topic} --value-schema id:{schema_id} {options}", lines)
    return stored(registry, topic)


def varint(number: int) -> bytes:
    bits = (number << 1) ^ (number >> 63)
    groups = [bits >> shift & 0x7f for shift in range(0, max(bits.bit_length(), 1), 7)]
    return bytes([group | 0x80 for group in groups[:-1]] + groups[-1:])


def sized(contents: bytes) -> bytes:
    return varint(len(contents)) + contents


def logical(kind: str, name: str, /, **more: object) -> dict[str, object]:
    return {"type": kind, "logicalType": name, **more}


# Few names and few values, so that branches often look alike.
KEYS = ["a", "b", "int", "string", "map", "N1"]
TEXTS = ["", "A", "abcd", "AAA=", "NaN", "12", "0.12", "1970-01-06", "00:00:00.005", "1970-01-01T00:00:00.005Z", "P0M0DT0.000S", 'ä"\n\t😀']
INTS = [varint(number) for number in (0, 5, -1, 2**31 - 1)]
LONGS = [*INTS, varint(2**53 + 1), varint(-2**63)]
FLOATS = [0.0, -0.0, 5.0, 0.1, 1e16, math.nan, -math.inf]
SIMPLE: list[tuple[Any, list[bytes]]] = [
    ("null", [b""]), ("boolean", [b"\0", b"\1"]), ("int", INTS), ("long", LONGS),
    ("float", [struct.pack("<f", number) for number in FLOATS]), ("double", [struct.pack("<d", number) for number in (*FLOATS, 1e300)]),
    *[("string", [sized(text.encode()) for text in TEXTS])] * 3, ("bytes", [sized(raw) for raw in (b"", b"\0\0", base64.b64decode("abcd"), b"\xd7\x6d\xf8")]),
    (logical("int", "date"), INTS), (logical("int", "time-millis"), INTS), (logical("long", "timestamp-millis"), LONGS), (logical("long", "local-timestamp-nanos"), LONGS),
    (logical("bytes", "decimal", precision=9, scale=2), [sized(b"\x0c"), sized(b"\xff\x00")]), (logical("bytes", "big-decimal"), [sized(sized(b"\x0c") + varint(scale)) for scale in (0, 2, -3)]),
    ({"type": "enum", "symbols": ["A", "NaN", "abcd"]}, [varint(index) for index in range(3)]), ({"type": "fixed", "size": 2}, [b"\0\0"]),
    (logical("fixed", "decimal", size=2, precision=4, scale=0), [b"\0\x0c", b"\x04\xd2"]), (logical("fixed", "duration", size=12), [bytes(12)]), (logical("fixed", "uuid", size=16), [bytes(16)])]


def any_avro(dice: Random, depth: int, names: list[str], kind: str = "") -> tuple[Any, list[bytes]]:
    """A schema, and the bytes of some of its values. `names` has the names that are taken."""
    def named(schema: dict[str, Any]) -> dict[str, Any]:
        names.append(f"space{len(names)}.N{dice.randrange(3)}")
        return schema | {"name": names[-1]}

    match kind or dice.choice(["simple"] * 3 + ["record", "record", "map", "array", "union"] * min(depth, 1)):
        case "union":
            drawn = [any_avro(dice, depth - 1, names) for _ in range(dice.randint(2, 5))]
            branches = list({schema if isinstance(schema, str) else schema.get("name", schema["type"]): (schema, values)
                             for schema, values in drawn if not isinstance(schema, list)}.values()) or SIMPLE[:1]
            return [schema for schema, _ in branches], [varint(index) + value for index, (_, values) in enumerate(branches) for value in values]
        case "record":
            parts = {name: any_avro(dice, dice.choice([0, depth - 1]), names) for name in dice.sample(KEYS[:3], dice.randint(0, 2))}
            fields = [{"name": name, "type": schema} | ({"default": None} if schema == "null" else {}) for name, (schema, _) in parts.items()]
            return named({"type": "record", "fields": fields}), [b"".join(dice.choice(values) for _, values in parts.values()) for _ in range(4)]
        case "map" | "array" as kind:
            schema, values = any_avro(dice, depth - 1, names)
            blocks = [[(sized(key.encode()) if kind == "map" else b"") + dice.choice(values) for key in dice.sample(KEYS, count)] for count in (1, 1, 1, 2)]
            return {"type": kind, "values" if kind == "map" else "items": schema}, [b"\0", *(varint(len(block)) + b"".join(block) + b"\0" for block in blocks)]
        case _:
            schema, values = dice.choice(SIMPLE)
            return named(schema) if isinstance(schema, dict) and schema["type"] in ("enum", "fixed") else schema, values


def test_avro_keeps_its_bytes(registry: Registry, dice: Random) -> None:
    for _ in cases(10):
        names: list[str] = []
        unions = [any_avro(dice, dice.randint(1, 4), names, "union") for _ in range(40)]
        schema = {"type": "record", "name": "Top", "fields": [{"name": f"f{index}", "type": union} for index, (union, _) in enumerate(unions)]}
        schema_id = registry.register("AVRO", schema)
        records = [prefix(schema_id) + b"".join(dice.choice(values) for _, values in unions) for _ in range(50)]
        assert written(registry, schema_id, printed(registry, filled(registry, records), len(records))) == records, schema


EVENTS = 'syntax = "proto3"; package p;' + "".join(f'import "google/protobuf/{name}.proto";' for name in "any duration field_mask struct timestamp wrappers".split()) + """
    enum State { NEW = 0; PAID = 1; }
    message Created {
      message Line { string user_name = 1; }
      string user_name = 1; int32 retry_count = 2 [json_name = "tries"]; optional sint64 big_id = 3; uint64 top = 4; bytes raw = 5; bool is_new = 6;
      float ratio = 7; repeated double amounts = 8; State state = 9; repeated State states = 10; map<int64, Line> lines_by_id = 11; map<bool, string> flags = 12;
      oneof payment { string card_number = 13; Line first_line = 14; google.protobuf.NullValue nothing = 15; }
      google.protobuf.FieldMask mask = 16; google.protobuf.Timestamp created_at = 17; google.protobuf.Duration took = 18; google.protobuf.Value extra = 19;
      google.protobuf.Struct labels = 20; google.protobuf.Int64Value count = 21; google.protobuf.BytesValue blob = 22; google.protobuf.Any detail = 23;
    }
    message Cancelled { string user_name = 1; }
    message Paid { string user_name = 1; fixed32 total_cents = 2; }"""
INDEXES = {"Created": b"\0", "Created.Line": b"\4\0\0", "Cancelled": b"\2\2", "Paid": b"\2\4"}
URL = "type.googleapis.com/"
FIELDS: dict[str, list[Any]] = {
    "user_name": ["", 'ä"\n😀'], "retry_count": [0, -2**31], "big_id": [0, -2**63], "top": [2**64 - 1], "raw": ["+/8="], "is_new": [True], "total_cents": [7],
    "ratio": [0.5, "NaN", "-Infinity"], "amounts": [[0.1, -0.0, 1e300]], "state": ["PAID", 9], "states": [["NEW", -4]], "lines_by_id": [{"-3": {}}], "flags": [{"false": ""}],
    "card_number": [""], "first_line": [{"user_name": "a"}], "nothing": [None], "mask": ["", "userName,firstLine.userName"], "created_at": ["0001-01-01T00:00:00.000001Z"],
    "took": ["-0.5s"], "extra": [None, "NaN", [1.5, {}]], "labels": [{}, {"@type": "p.Paid"}], "count": [0], "blob": [""],
    "detail": [{}, {"@type": URL + "p.Paid", "total_cents": 1}, {"@type": URL + "google.protobuf.FieldMask", "value": "userName"}]}


def any_event(dice: Random, kind: Any) -> Any:
    message = kind()
    for field in kind.DESCRIPTOR.fields:
        if dice.random() < 0.5:
            json_format.ParseDict({field.name: dice.choice(FIELDS[field.name])}, message, descriptor_pool=kind.DESCRIPTOR.file.pool)
    return message


def test_protobuf_keeps_its_bytes_and_has_the_json_of_googles_library(registry: Registry, dice: Random) -> None:
    descriptors = compiled({"events": EVENTS})
    kinds = {name: message_class(descriptors, f"p.{name}") for name in INDEXES}
    schema_id = registry.register("PROTOBUF", EVENTS)
    for _ in cases(3):
        names = dice.choices(list(INDEXES), [5, 1, 1, 1], k=100)
        messages = [any_event(dice, kinds[name]) for name in names]
        records = [prefix(schema_id) + INDEXES[name] + message.SerializeToString() for name, message in zip(names, messages)]
        topic = filled(registry, records)

        def expected(**options: bool) -> list[Any]:
            return [json_format.MessageToDict(message, descriptor_pool=message.DESCRIPTOR.file.pool, **options) for message in messages]
        assert registry.read(topic, "protobuf") == expected(always_print_fields_with_no_presence=True)
        for option, wanted in (("", expected(preserving_proto_field_name=True)), ("--json-names", expected())):
            lines = printed(registry, topic, len(records), f"--name-messages {option}")
            assert [json.loads(line) for line in lines.splitlines()] == [{"@type": f"{URL}p.{name}"} | value for name, value in zip(names, wanted)]
            assert written(registry, schema_id, lines) == records
        # Only a `Paid` with its total is not in doubt. It has no name, and does not fit the first message.
        lines = printed(registry, topic, len(records))
        kept = [(line, record) for line, record in zip(lines.splitlines(), records) if "total_cents" not in json.loads(line)]
        assert written(registry, schema_id, "\n".join(line for line, _ in kept)) == [record for _, record in kept]
    refusal = registry.command(f"produce --topic checked --value-schema id:{schema_id}", '{"total_cents":7}\n', status=1)
    assert "several messages" in refusal and "--name-messages" in refusal


def test_a_tombstone_and_an_encoded_null_stay_apart(registry: Registry) -> None:
    avro, json_schema = registry.register("AVRO", ["null", "int"]), registry.register("JSON", {})
    for schema, null in ((f"--value-schema id:{avro}", prefix(avro) + b"\0"), (f"--value-schema id:{json_schema}", prefix(json_schema) + b"null"), ("", b"null")):
        topic, copy = filled(registry, [None, null]), f"trip-{next(registry.numbers)}"
        produce = f"produce --topic {copy} {schema}"
        for marker in ("", "--property null.marker=NULL"):
            assert "line 1 is ambiguous" in registry.command(f"{produce} {marker}", printed(registry, topic, 1), status=1)
        if null.endswith(b"null"):
            assert "like a missing value" in registry.command(f"consume --topic {topic} --from-beginning --max-messages 2 --decode", status=1)
            registry.command(f"{produce} --property null.marker=NULL --null-is-data", printed(registry, topic, 2, "--property null.literal=NULL"))
        else:
            registry.command(f"{produce} --property null.marker=null", printed(registry, topic, 2))
        assert stored(registry, copy) == [None, null]


EDITION = """package e; option features.field_presence = IMPLICIT; option features.message_encoding = DELIMITED;
    message M {
      reserved old;
      int32 implicit = 1; int32 explicit = 2 [features.field_presence = EXPLICIT]; int32 needed = 3 [features.field_presence = LEGACY_REQUIRED];
      repeated int32 packed = 4; repeated int32 expanded = 5 [features.repeated_field_encoding = EXPANDED];
      Part delimited = 6; Part prefixed = 7 [features.message_encoding = LENGTH_PREFIXED]; map<string, Part> parts = 8 [features.utf8_validation = NONE];
      VISIBLE message Part { string text = 1; }
      VISIBLE enum Closed { option features.enum_type = CLOSED; ONE = 1; }
    }"""


def test_an_edition_keeps_its_features_as_text_and_as_descriptor(registry: Registry) -> None:
    part = {"text": "a"}
    value = {"implicit": 0, "explicit": 0, "needed": 0, "packed": [1, 2], "expanded": [1, 2], "delimited": part, "prefixed": part, "parts": {"k": part}}
    for year, visibility in ((2023, ""), (2024, "export")):
        text = f'edition = "{year}"; {EDITION.replace("VISIBLE", visibility)}'
        descriptors = compiled({"default": text})
        expected = json_format.ParseDict(value, message_class(descriptors, "e.M")()).SerializeToString()
        for sent in (text, base64.b64encode(descriptors.file[0].SerializeToString()).decode()):
            schema_id = registry.register("PROTOBUF", sent, f"edition-{next(registry.numbers)}")
            served = type(descriptors)()
            served.file.add().ParseFromString(base64.b64decode(registry.stored(schema_id, "?format=serialized")))
            assert (served.file[0].syntax, served.file[0].edition) == ("editions", descriptors.file[0].edition)
            assert json_format.ParseDict(value, message_class(served, "e.M")()).SerializeToString() == expected
            records = [prefix(schema_id) + b"\0" + expected]
            assert written(registry, schema_id, json.dumps(value)) == records
            assert written(registry, schema_id, printed(registry, filled(registry, records), 1)) == records
            if sent == text:
                assert compiled({"default": registry.stored(schema_id)}).file[0] == descriptors.file[0]


def test_keys_keep_their_branch_and_an_ambiguous_key_is_not_guessed(registry: Registry) -> None:
    registry.register("AVRO", ["int", "long", "string"], "branches-key")
    produce = "produce --topic branches --key-schema latest"
    lines = '{"int":5}\ta\n{"long":5}\tb\n"5"\tc\n'
    registry.command(produce, lines)
    assert printed(registry, "branches", 3, "--property print.key=true") == lines
    assert registry.command('get --topic branches --key {"long":5}') == "b\n"
    assert "fits both int and long" in registry.command(produce, "5\td\n", status=1)
    assert "fits both int and long" in registry.command("get --topic branches --key 5", status=2)
    assert "fits both int and long" in registry.command("erase --topic branches --key 5 --yes", status=1)
    assert "Found 1 record" in registry.command('erase --topic branches --key {"long":5} --yes')
    assert printed(registry, "branches", 2) == "a\nc\n"
