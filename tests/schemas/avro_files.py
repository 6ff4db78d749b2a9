"""Random Avro schemas as people and tools write them, some with mistakes; their next versions; and their spellings."""
import json
from random import Random
from typing import Any

PRIMITIVES = ["null", "boolean", "int", "long", "float", "double", "string", "bytes"]
STRINGS = ["", "A", "B", "a\"\\/\n\x1f\x7f", "ä\0", "€😀", "// no /* comment */"]
# Java 17 prints a few doubles, such as 2e23, with other digits than later releases. They are left out.
NUMBERS = [0, -1, 7, 2**31, 16777217, -2**63, 0.0, -0.0, 1.5, 0.1, 100.0, 0.001, 1.25e-4, 1e7, 123456.789, 1e300]
LOGICAL_TYPES: list[dict[str, Any]] = [
    *({"logicalType": name} for name in ["date", "time-millis", "time-micros", "timestamp-nanos", "uuid", "duration", "big-decimal", "other"]),
    *({"scale": 0, "logicalType": "decimal", "precision": precision} for precision in [0, 4, 5, "4"])]
PROMOTED = {"int": "long", "long": "float", "float": "double", "string": "bytes", "bytes": "string"}


class Schemas:
    """Creates the types of one schema. Later types use and repeat the earlier ones."""

    def __init__(self, dice: Random) -> None:
        self.dice = dice
        self.defined: list[tuple[str, dict[str, Any]]] = []

    def chance(self, probability: float) -> bool:
        return self.dice.random() < probability

    def any_json(self, depth: int = 2) -> Any:
        match self.dice.randrange(3 + 2 * bool(depth)):
            case 0: return self.dice.choice(STRINGS)
            case 1: return self.dice.choice(NUMBERS)
            case 2: return self.dice.choice([None, True])
            case 3: return [self.any_json(depth - 1) for _ in range(self.dice.randrange(3))]
            case _: return {key: self.any_json(depth - 1) for key in self.dice.sample(STRINGS, 2)}

    def extras(self) -> dict[str, Any]:
        keys = [key for key in ["doc", "doc", "connect.name", "Z", "size", "items", "default"] if self.chance(0.06)]
        return {key: self.any_json() if self.chance(0.5) else self.dice.choice(STRINGS) for key in keys}

    def any_name(self) -> str:
        return self.dice.choice(["", "", "", "a.", "b.c."]) + (self.dice.choice(["union", "1x"]) if self.chance(0.02) else f"N{self.dice.randrange(16)}")

    def any_type(self, depth: int, namespace: str = "", kind: str = "") -> Any:
        kind = kind or self.dice.choice([*PRIMITIVES, "enum", "fixed", "known", "known", *["record", "array", "map", "union", "union"] * depth])
        match kind:
            case "record" | "enum" | "fixed": return self.named(depth, namespace, kind)
            case "array": return self.extras() | {"type": kind, "items": self.any_type(depth - 1, namespace)}
            case "map": return self.extras() | {"type": kind, "values": self.any_type(depth - 1, namespace)}
            case "union": return union([self.any_type(depth - 1, namespace) for _ in range(3)])
            case "known" if self.defined:
                full, definition = self.dice.choice(self.defined)
                is_copied = definition["type"] != "record" and self.chance(0.3)
                return definition if is_copied else self.dice.choice([full, full.removeprefix(namespace + "."), {"type": full}])
            case "known": return "string"
        return kind if self.chance(0.6) else {"type": kind} | self.extras() | self.dice.choice([{}, *LOGICAL_TYPES])

    def named(self, depth: int, outer: str, kind: str) -> dict[str, Any]:
        schema = self.extras() | {"type": kind, "name": self.any_name()} | self.dice.choice([{}, {}, {"namespace": "a"}, {"namespace": ""}])
        if kind == "record":  # If a record has the simple name of a type without a namespace, Millrace differs on purpose.
            schema["name"] += f"_{len(self.defined)}"
        prefix, dot, name = schema["name"].rpartition(".")
        namespace = prefix if dot else schema.get("namespace", outer)
        self.defined.append((f"{namespace}.{name}".lstrip("."), schema))
        if self.chance(0.2):
            schema["aliases"] = [self.any_name() for _ in range(self.dice.randrange(4))]
        match kind:
            case "enum": schema |= {"symbols": self.dice.sample("ABC", 2)} | self.dice.choice([{}, {}, {}, {"default": "A"}])
            case "fixed": schema |= {"size": self.dice.choice([2, 2, 12, 16])} | self.dice.choice([{}, *LOGICAL_TYPES])
            case _:
                fields = [self.any_field(depth - 1, namespace, name) for name in self.dice.sample("fghij", self.dice.randint(1, 4))]
                if self.chance(0.1):  # A type may be used before its definition.
                    self.dice.shuffle(fields)
                schema |= {"fields": fields, "type": "error" if self.chance(0.05) else kind}
        return schema

    def any_field(self, depth: int, namespace: str, name: str) -> dict[str, Any]:
        field = {key: value for key, value in self.extras().items() if key != "default"} | {"name": name, "type": self.any_type(depth, namespace)}
        if self.chance(0.4):
            field["default"] = self.any_json() if self.chance(0.03) else self.any_default(field["type"])
        if field["type"] in ("float", "double") and self.chance(0.1):
            field["default"] = self.dice.choice(["NaN", "+Infinity", "1e999", "nan"])
        if self.chance(0.1):
            field["order"] = self.dice.choice(["ascending", "Ascending", "DESCENDING", "ignore"])
        if self.chance(0.1):
            field["aliases"] = self.dice.choices("uvwxyz", k=self.dice.randrange(3))
        return field

    def any_default(self, schema: Any) -> Any:
        if isinstance(schema, list):
            return self.any_default(self.dice.choice(schema))
        match schema if isinstance(schema, str) else schema["type"]:
            case "null": return None
            case "boolean": return False
            case "int": return self.dice.choice(NUMBERS[:3])
            case "long": return self.dice.choice(NUMBERS[:6])
            case "float" | "double": return self.dice.choice([*NUMBERS, "0.0", " 1.50f"])
            case "array": return [self.any_default(schema["items"]) for _ in range(self.dice.randrange(3))]
            case "map": return {key: self.any_default(schema["values"]) for key in self.dice.sample(STRINGS, self.dice.randrange(3))}
            case "record" | "error": return {field["name"]: self.any_default(field["type"]) for field in schema["fields"] if "default" not in field or self.chance(0.5)}
        return self.dice.choice(STRINGS)

    def evolved(self, schema: Any) -> Any:
        """A next version, which may or may not read this one."""
        if self.chance(0.08):
            return self.dice.choice([self.any_type(0), union([self.any_type(0), schema]), union([schema, self.namesake(schema)])])
        if isinstance(schema, list):
            return union([self.evolved(branch) for branch in schema if self.chance(0.95)])
        if isinstance(schema, str):
            return self.dice.choice([schema, PROMOTED.get(schema, schema)])
        match schema["type"]:
            case "array": return schema | {"items": self.evolved(schema["items"])}
            case "map": return schema | {"values": self.evolved(schema["values"])}
            case "enum": changes = self.dice.choice([{}, {"symbols": list("CBA")}, {"symbols": list("AB")}, {"symbols": ["A"], "default": "A"}])
            case "fixed": changes = {"size": 3} if self.chance(0.2) else {}
            case "record":
                kept = [self.renamed({"name": field["name"], "type": self.evolved(field["type"])}) for field in schema["fields"] if self.chance(0.9)]
                changes = {"fields": kept + [self.any_field(0, "", "new")] * self.chance(0.2)}
            case _: return schema
        return self.renamed(schema | changes)

    def namesake(self, schema: Any) -> Any:
        """A next version in another namespace, with the same simple name."""
        changed = self.evolved(schema)
        return changed | {"name": "z." + changed["name"].rpartition(".")[2]} if isinstance(changed, dict) and "name" in changed else "null"

    def renamed(self, part: dict[str, Any]) -> dict[str, Any]:
        name = part["name"]
        alias = self.dice.choice([name, name, "." + name.rpartition(".")[2], "g"])
        return part | {"name": self.dice.choice(["", "z."] if name[0] == "N" else [""]) + name + "x", "aliases": [alias]} if self.chance(0.1) else part


def union(branches: list[Any]) -> list[Any]:
    simple = [branch for branch in branches if not isinstance(branch, list)]
    return list({branch if isinstance(branch, str) else branch.get("name", branch["type"]): branch for branch in simple}.values()) or ["null"]


def spelled(dice: Random, value: Any) -> str:
    """A value as a file may have it: with comments and escapes, in any order, and with any spelling of a double."""
    gap = dice.choice([""] * 12 + [" ", "\r\n", "/* a \" * */", "// a }\n"])
    if isinstance(value, dict):
        keys = dice.sample(list(value), len(value))
        return gap + "{" + ",".join(f"{spelled(dice, key)}:{spelled(dice, value[key])}" for key in keys) + gap + "}"
    if isinstance(value, list):
        return gap + "[" + ",".join(spelled(dice, element) for element in value) + "]"
    if isinstance(value, float):
        return gap + dice.choice([repr(value), f"{value:.12E}", f"{value:.8f}"])
    return gap + json.dumps(value, ensure_ascii=dice.random() < 0.5)
