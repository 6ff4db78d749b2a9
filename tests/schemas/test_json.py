"""Random JSON Schemas and values, with Python's jsonschema as the judge."""
import json
from collections.abc import Callable
from random import Random
from typing import Any

import jsonschema, pytest

from registry import Registry, cases, prefix

DRAFTS = {4: jsonschema.Draft4Validator, 6: jsonschema.Draft6Validator, 7: jsonschema.Draft7Validator,
          2019: jsonschema.Draft201909Validator, 2020: jsonschema.Draft202012Validator}
NAMES = ["a", "b", "ab", "ä/"]
CLOSED = {"unevaluatedItems": False, "unevaluatedProperties": False}
NUMBERS = [-1, 0, 1, 1.0, 1.5, 2, 6, 2**40 + 1]
PATTERNS = ["^a", "b$", "^.$", r"^[a-c]{2}|\d"]
# jsonschema joins the patterns of properties into one, in which a flag may not stand alone.
PATTERNS += ["(?i:^[AÄ])", "^(?!ab)(?=.*b)", "(?<![ax])[b1]"]
NESTING = ("not", "items", "additionalProperties", "if", "then", "else", "contains", "propertyNames", "unevaluatedItems", "unevaluatedProperties")
TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]


def any_value(dice: Random, depth: int = 2) -> Any:
    match dice.randrange(6 if depth else 3):
        case 0: return dice.choice([None, True, False])
        case 1: return dice.choice(NUMBERS)
        case 2: return dice.choice([*NAMES, "", "😀", "x1b"])
        case 3: return [any_value(dice, depth - 1) for _ in range(dice.randrange(4))]
        case _: return {name: any_value(dice, depth - 1) for name in dice.sample(NAMES, dice.randrange(4))}


def any_schema(dice: Random, draft: int, depth: int, without: tuple[str, ...] = ()) -> dict[str, Any]:
    def inner() -> Any:
        return dice.random() < 0.5 if draft > 4 and dice.random() < 0.15 else any_schema(dice, draft, depth - 1, without)

    bound = dice.choice(["minimum", "maximum"])
    exclusive = "exclusive" + bound.title()
    makers: list[Callable[[], dict[str, Any]]] = [
        lambda: {"type": dice.sample(TYPES, dice.randint(1, 5))},
        lambda: dice.choice([{"enum": [any_value(dice, 1) for _ in range(5)]}, {"const": any_value(dice, 0)}]),
        lambda: {bound: 1, exclusive: dice.random() < 0.5} if draft == 4 else {dice.choice([bound, exclusive]): dice.choice(NUMBERS)},
        lambda: {bound[:3] + dice.choice(["Length", "Items", "Properties"]): dice.randrange(3)},
        lambda: {"multipleOf": dice.choice([0.5, 2, 3])}, lambda: {"pattern": dice.choice(PATTERNS)},
        lambda: {"uniqueItems": True}, lambda: {"required": dice.sample(NAMES, 1)},
        lambda: {dice.choice(["dependencies", "dependentRequired"]): {"a": ["b"]}}]
    if depth:
        makers += 2 * [
            lambda: {"properties": {name: inner() for name in dice.sample(NAMES, 2)}},
            lambda: {"patternProperties": {dice.choice(PATTERNS): inner()}, "additionalProperties": inner()},
            lambda: {dice.choice(["additionalProperties", "propertyNames", "not"]): inner()},
            lambda: {"items": dice.choice([{"$ref": "#"}, any_schema(dice, draft, depth - 1, without)])},
            lambda: {"prefixItems": [inner()], "items": inner()} if draft == 2020 else {"items": [inner()], "additionalItems": inner()},
            lambda: {"contains": inner(), bound[:3] + "Contains": dice.randrange(3)},
            lambda: {dice.choice(["allOf", "anyOf", "oneOf"]): [inner(), inner()]},
            lambda: {"if": inner(), "then": inner(), "else": inner()},
            lambda: {dice.choice(["dependencies", "dependentSchemas"]): {"b": inner()}},
            lambda: {"$ref": "#/definitions/shared"}]
    # For draft 2019-09, jsonschema departs from the specification in what counts as evaluated.
    if depth and draft == 2020:
        makers += 4 * [lambda: {dice.choice(["unevaluatedItems", "unevaluatedProperties"]): dice.choice([False, inner()])}]
    return {key: value for make in dice.sample(makers, dice.randint(1, 3)) for key, value in make().items() if key not in without}


def any_document(dice: Random, draft: int) -> dict[str, Any]:
    head = {"$schema": DRAFTS[draft].META_SCHEMA["$schema"], "definitions": {"shared": any_schema(dice, draft, 0)}}
    return head | any_schema(dice, draft, 2)


@pytest.mark.parametrize("draft, closed", [*((draft, False) for draft in DRAFTS), (2020, True)])
def test_validation_agrees_with_jsonschema(registry: Registry, dice: Random, draft: int, closed: bool) -> None:
    verdicts = []
    for _ in cases(15):
        schema = any_document(dice, draft) | (CLOSED if closed else {})
        schema_id = registry.register("JSON", schema)
        # To the proxy, null is a record without a value.
        values = [value for _ in range(40) if (value := any_value(dice)) is not None]
        for value, converted in zip(values, registry.convert(schema_id, "jsonschema", values), strict=True):
            verdicts.append(DRAFTS[draft](schema).is_valid(value))
            assert (converted is not None) == verdicts[-1], json.dumps([schema, value])
            assert converted is None or converted[1] == value
        value = any_value(dice)
        assert registry.accepts(prefix(schema_id) + json.dumps(value).encode()) == DRAFTS[draft](schema).is_valid(value), (schema, value)
    assert 0.05 < sum(verdicts) / len(verdicts) < 0.95


def evolved(dice: Random, draft: int, schema: dict[str, Any]) -> dict[str, Any]:
    changed = {key: value for key, value in schema.items() if key in ("$schema", "definitions") or dice.random() < 0.8}
    for key, value in changed.items():
        if key in NESTING and isinstance(value, dict):
            changed[key] = evolved(dice, draft, value)
        elif key in ("properties", "patternProperties", "dependentSchemas", "definitions"):
            changed[key] = {name: evolved(dice, draft, part) if isinstance(part, dict) else part for name, part in value.items()}
        elif key in ("anyOf", "allOf", "oneOf"):
            changed[key] = [evolved(dice, draft, part) if isinstance(part, dict) else part for part in reversed(value)]
    return changed | (any_schema(dice, draft, 1, ("$ref",)) if dice.random() < 0.2 else {})


@pytest.mark.parametrize("draft, closed", [(7, False), (2020, False), (2020, True)])
def test_old_values_stay_valid_where_schemas_are_called_compatible(registry: Registry, dice: Random, draft: int, closed: bool) -> None:
    verdicts = []
    values = [any_value(dice) for _ in range(100)]
    for _ in cases(30):
        writer = any_document(dice, draft) | (CLOSED if closed else {})
        readers = [writer | {"title": "the same"}, *(evolved(dice, draft, writer) for _ in range(5))]
        old = list(filter(DRAFTS[draft](writer).is_valid, values))
        found = registry.can_read("JSON", readers, writer)
        assert found[0], writer
        for reader, is_compatible in zip(readers[1:], found[1:]):
            verdicts.append(is_compatible)
            assert not is_compatible or all(map(DRAFTS[draft](reader).is_valid, old)), json.dumps([reader, writer])
    assert 0.1 < sum(verdicts) / len(verdicts) < 0.9
