"""Random .proto files and messages, with protoc and Google's library as the judges."""
import base64
import re
from random import Random
from typing import Any

import pytest
from google.protobuf import json_format
from google.protobuf.message import DecodeError

from protoc import compiled, message_class
from registry import Registry, cases, prefix

# For each type, a default as a file has it, and values as JSON has them.
SCALARS: dict[str, tuple[str, list[Any]]] = {
    **{name: ("-0x10", [0, -2**31, 7]) for name in ("int32", "sint32", "sfixed32")},
    **{name: ("-9223372036854775808", [0, str(-2**63)]) for name in ("int64", "sint64", "sfixed64")},
    **{f"{name}{bits}": ("017", [0, str(2**bits - 1)]) for name in ("uint", "fixed") for bits in (32, 64)},
    "float": ("0.1", [0, 0.1, "Infinity"]), "double": ("-inf", [0, 1e-300]), "bool": ("true", [True, False]),
    "string": (r'"ä\n\"//"', ["", "ä\n"]), "bytes": (r'"\0\377\\"', ["", "/wA="]), "State": ("OFF", ["ON", "OFF"])}
IMPORTED: dict[str, list[Any]] = {
    "google.protobuf.Timestamp": ["1969-02-03T04:05:06.700Z"], "google.protobuf.Duration": ["-1.5s"], "google.protobuf.Int64Value": ["0", "5"],
    "google.protobuf.Struct": [{"a": [None, 1.5, "", {}]}], "google.type.Money": [{"currencyCode": "EUR", "units": "3"}]}
HEAD = "".join(f'import "google/protobuf/{name}.proto";' for name in ("wrappers", "timestamp", "duration", "struct", "descriptor")) + """
    import public "google/type/money.proto"; package shop.v1; option java_package = "x.y"; option optimize_for = CODE_SIZE;
    enum State { ON = 0; OFF = -1 [deprecated = true]; reserved 5 to 9, 20 to max; reserved "GONE"; }"""
TAIL = """message Note { optional string text = 1; repeated State states = 2; }
    extend google.protobuf.FieldOptions { optional Note note = 50000; }
    service Desk { rpc Ask(stream Top) returns (Note); }"""


def any_body(dice: Random, is_proto3: bool, depth: int) -> tuple[str, dict[str, Any]]:
    """What stands between the braces of a message, and a value of that message."""
    whole: dict[str, Any] = {}
    lines = [dice.choice(["", 'reserved 900, 910 to 920; reserved "old";', "option deprecated = true;"])]
    for number in dice.sample(range(1, 400), dice.randint(1, 5)):
        name, kind = f"field_{number}", dice.choice([*SCALARS, *IMPORTED])
        value = dice.choice(SCALARS[kind][1] if kind in SCALARS else IMPORTED[kind])
        options = dice.sample(["deprecated = true", f'json_name = "j{number}"', '(note) = { text: "a]" states: [ON, OFF] }'], dice.randrange(2))
        if depth and dice.random() < 0.3:
            kind = f"Inner{number}"
            body, value = any_body(dice, is_proto3, depth - 1)
            if not is_proto3 and dice.random() < 0.3:
                lines.append(f"optional group {kind} = {number} {{ {body} }}")
                whole[kind.lower()] = value
                continue
            lines.append(f"message {kind} {{ {body} }}")
        label = dice.choice(["optional", "repeated", "map", "oneof", "" if is_proto3 else "required"])
        if kind in SCALARS and label == "optional" and not is_proto3:
            options.append(f"default = {SCALARS[kind][0]}")
        if kind in SCALARS and label == "repeated" and kind not in ("string", "bytes"):
            options += dice.choice([[], ["packed = true"], ["packed = false"]])
        tail = f"{name} = {number} {'[' + ', '.join(options) + ']' if options else ''}; // a comment"
        forms = {"map": f"map<{dice.choice(['string', 'sint64'])}, {kind}> {tail}",
                 "oneof": f"oneof choice_{number} {{ {kind} {tail}\n Top top_{number} = {number + 400}; }}"}
        lines.append(forms.get(label, f"{label} {kind} {tail}"))
        whole[name] = {"map": {"-3": value}, "repeated": [value, value]}.get(label, value)
    return "\n".join(lines) + "\n", whole


def nested_names(message: Any) -> list[str]:
    """The name of a descriptor's message, and those of the messages inside it in the order of their indexes."""
    return [message.name, *(name for inner in message.nested_type for name in nested_names(inner))]


@pytest.mark.parametrize("syntax", ["proto2", "proto3"])
def test_protoc_reads_what_is_printed_and_messages_have_its_bytes(registry: Registry, dice: Random, syntax: str) -> None:
    for _ in cases(10):
        body, value = any_body(dice, syntax == "proto3", 2)
        text = f'syntax = "{syntax}"; {HEAD} message Top {{ {body} }} {TAIL}'
        descriptors = compiled({"default": text})
        top = message_class(descriptors, "shop.v1.Top")
        message = json_format.ParseDict(value, top())
        record = message.SerializeToString()

        schema_id = registry.register("PROTOBUF", text)
        respelled = "/* A licence. */\r\n" + text.replace("\n", "\r\n\t").replace("a comment", "another")
        assert registry.register("PROTOBUF", respelled, f"respelled-{schema_id}") == schema_id, text
        served = compiled({"default": registry.stored(schema_id)})
        serialized = compiled({"default": text})
        serialized.file[-1].ParseFromString(base64.b64decode(registry.stored(schema_id, "?format=serialized")))
        for fetched in (served, serialized):
            read = message_class(fetched, "shop.v1.Top").FromString(record)
            assert json_format.MessageToDict(read) == json_format.MessageToDict(message), text

        # Python's serializer sends the descriptor and counts its messages. Java counts those of the served text.
        file = descriptors.file[-1]
        sent_id = registry.register("PROTOBUF", base64.b64encode(file.SerializeToString()).decode())
        declared = re.findall(r"^ *message (\w+)", registry.stored(sent_id), re.MULTILINE)
        assert declared == [name for outer in file.message_type for name in nested_names(outer)], text

        # The print of a descriptor has an ordinary message in place of a group, as in Confluent's registry.
        for used_id in [schema_id] if "group" in body else [schema_id, sent_id]:
            head = prefix(used_id) + b"\0"
            [converted] = registry.convert(used_id, "protobuf", [json_format.MessageToDict(message)])
            assert converted and converted[0] == head + record and json_format.ParseDict(converted[1], top()) == message, text
            cut = record[:dice.randint(0, len(record))]
            try:
                is_valid = top.FromString(cut).IsInitialized()
            except DecodeError:
                is_valid = False
            assert registry.accepts(head + cut) == is_valid, (text, cut)


def test_the_built_in_imports_have_the_types_of_googles_files(registry: Registry) -> None:
    common = "calendar_period color date datetime dayofweek decimal expr fraction interval latlng money month phone_number postal_address quaternion timeofday"
    known = "any api descriptor duration empty field_mask source_context struct timestamp type wrappers"
    imports = "".join(f'import public "google/{folder}/{name}.proto";' for folder, names in (("type", common), ("protobuf", known)) for name in names.split())
    files = [file for file in compiled({"all": f'syntax = "proto3"; {imports}'}).file if file.package.startswith("google.")]
    types = [f"{file.package}.{declared.name}" for file in files for declared in (*file.message_type, *file.enum_type)]
    fields = "".join(f"{kind} f{number} = {number};" for number, kind in enumerate([*types, "confluent.type.Variant"], 1))
    assert registry.register("PROTOBUF", f'syntax = "proto3"; {imports} import "confluent/type/variant.proto"; message All {{ {fields} }}')
