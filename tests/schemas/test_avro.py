"""Random Avro records, with fastavro as the judge. test_avro_java.py judges schemas."""
import io, json
from random import Random
from typing import Any

import fastavro

from registry import Registry, cases, prefix

SAMPLES: dict[str, list[Any]] = {
    "null": [None], "boolean": [True, False], "int": [0, -2**31, 2**31 - 1], "long": [-1, -2**63, 2**53 + 1],
    "float": [0.5, -3.0], "double": [0.1, 1e300], "string": ["", 'ä"\n😀'], "bytes": [b"", "\0é".encode()]}


def name_of(schema: Any) -> str:
    return schema if isinstance(schema, str) else str(schema.get("name", schema["type"]))


def union(branches: list[Any]) -> list[Any]:
    return list({name_of(branch): branch for branch in branches if not isinstance(branch, list)}.values()) or ["null"]


def any_type(dice: Random, depth: int, kind: str = "") -> Any:
    name = f"{dice.choice('ab')}.N{dice.getrandbits(40)}"
    match kind or dice.choice([*SAMPLES, "enum", "fixed", *["record", "array", "map", "union", "union"] * depth]):
        case "record": return {"type": "record", "name": name, "fields": [any_field(dice, depth - 1) for _ in range(dice.randint(1, 3))]}
        case "enum": return {"type": "enum", "name": name, "symbols": dice.sample("ABC", 2)}
        case "fixed": return {"type": "fixed", "name": name, "size": 2}
        case "array": return {"type": "array", "items": any_type(dice, depth - 1)}
        case "map": return {"type": "map", "values": any_type(dice, depth - 1)}
        case "union": return union([any_type(dice, depth - 1) for _ in range(3)])
        case primitive: return primitive


def any_field(dice: Random, depth: int) -> dict[str, Any]:
    field = {"name": f"f{dice.getrandbits(40)}", "type": any_type(dice, depth)}
    return field | {"type": union(["null", field["type"]]), "default": None} if dice.random() < 0.3 else field


def any_value(dice: Random, schema: Any) -> tuple[Any, Any]:
    """A value as fastavro takes it, and in the JSON encoding of the specification."""
    if isinstance(schema, list):
        branch = dice.choice(schema)
        value, text = any_value(dice, branch)
        return (name_of(branch), value), None if branch == "null" else {name_of(branch): text}
    if isinstance(schema, str) or schema["type"] in ("enum", "fixed"):
        value = dice.choice(SAMPLES[schema] if isinstance(schema, str) else schema.get("symbols", [b"\xff\0"]))
        return value, value.decode("latin-1") if isinstance(value, bytes) else value
    inner = {field["name"]: field["type"] for field in schema.get("fields", [])} or dict.fromkeys("kä"[:dice.randrange(3)], schema.get("items", schema.get("values")))
    pairs = {name: any_value(dice, part) for name, part in inner.items()}
    value, text = ({name: pair[side] for name, pair in pairs.items()} for side in (0, 1))
    return (list(value.values()), list(text.values())) if schema["type"] == "array" else (value, text)


def written(schema: Any, value: Any) -> bytes:
    out = io.BytesIO()
    fastavro.schemaless_writer(out, schema, value)
    return out.getvalue()


def test_json_becomes_the_bytes_of_fastavro_and_only_those_are_valid(registry: Registry, dice: Random) -> None:
    for _ in cases(25):
        schema = any_type(dice, 3, "record")
        schema_id = registry.register("AVRO", schema)
        canonical = fastavro.schema.to_parsing_canonical_form
        assert canonical(json.loads(registry.stored(schema_id))) == canonical(schema)
        values = [any_value(dice, schema) for _ in range(5)]
        expected = [(prefix(schema_id) + written(schema, value), text) for value, text in values]
        assert registry.convert(schema_id, "avro", [text for _, text in values]) == expected, schema
        assert not registry.accepts(dice.choice([expected[0][0][:-1], expected[0][0] + b"\0"])), schema
