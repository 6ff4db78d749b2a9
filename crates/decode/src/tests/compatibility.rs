//! Which schema reads which. Each line has two schemas, and between them the verdicts of the left as
//! the reader and of the right as the reader: `ok`, or how the reason begins.

use super::define;
use crate::SchemaType::{Avro, Json, Protobuf};
use crate::*;

/// `frame` has `@` where the schemas of a line stand.
fn check(kind: SchemaType, frame: &str, is_lenient: bool, table: &str) {
    for line in table.lines() {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let [left, right] = [0, 3].map(|cell| define(kind, &frame.replace('@', cells[cell])));
        for (reader, writer, expected) in [
            (&left, &right, cells[1]),
            (&right, &left, cells[2]),
            (&left, &left, "ok"),
            (&right, &right, "ok"),
        ] {
            let reasons = reader.cannot_read(writer, is_lenient, &mut 100_000).unwrap();
            assert!(
                reasons.first().map_or("ok", String::as_str).starts_with(expected),
                "{line}: {reasons:?}"
            );
        }
    }
}

#[test]
fn avro_follows_the_resolution_of_its_specification() {
    let types = r#""long" | ok | TYPE_MISMATCH at /: int cannot read long | "int"
        "double" | ok | TYPE | "float"
        "bytes" | ok | ok | "string"
        ["null","long"] | ok | TYPE | "int"
        ["null","int"] | ok | MISSING_UNION | ["int"]
        {"type":"map","values":"int"} | TYPE | TYPE | {"type":"array","items":"int"}"#;
    check(Avro, "@", false, types);
    let namesakes = r#""a.f","size":1},{"type":"fixed","name":"b.f","size":2 | ok | FIXED | "a.f","size":2
        "a.f","size":1},{"type":"fixed","name":"b.f","size":2 | FIXED_SIZE_MISMATCH at /: 1 | FIXED | "a.f","size":3"#;
    check(Avro, r#"[{"type":"fixed","name":@}]"#, false, namesakes);
    let fixed = r#""name":"a.f" | ok | ok | "name":"b.f"
        "name":"a.g","aliases":["f"] | ok | NAME_MISMATCH | "name":"a.f"
        "name":"g","aliases":[".f"] | ok | NAME_MISMATCH | "name":"f"
        "name":"a.g","aliases":["f",".f"] | NAME_MISMATCH | NAME_MISMATCH | "name":"f"
        "name":"f","size":2 | FIXED_SIZE | FIXED_SIZE | "name":"f"
        "name":"f","scale":1 | TYPE | TYPE | "name":"f","scale":2"#;
    check(Avro, r#"{"type":"fixed","size":4,"logicalType":"decimal",@}"#, false, fixed);
    let symbols = r#"["B","A"] | ok | MISSING_ENUM | ["A"]
        ["B","A"] | ok | ok | ["A"],"default":"A""#;
    check(Avro, r#"{"type":"enum","name":"e","symbols":@}"#, false, symbols);
    let fields = r#" | ok | READER_FIELD_MISSING_DEFAULT_VALUE at r.a | {"name":"a","type":"int"}
        | ok | ok | {"name":"a","type":["null","r"],"default":null}
        {"name":"b","aliases":["a"],"type":"int"} | ok | READER | {"name":"a","type":"int"}
        {"name":"b","aliases":["a"],"type":"int"} | AMBIGUOUS_FIELD_ALIAS at r.b | READER | {"name":"a","type":"int"},{"name":"b","type":"int"}"#;
    check(Avro, r#"{"type":"record","name":"r","fields":[@]}"#, false, fields);
}

#[test]
fn protobuf_goes_by_numbers_and_encodings() {
    let fields = "int32 a = 1; | ok | ok | E b = 1; M c = 2;
        string a = 1; | ok | ok | repeated bytes a = 1;
        optional int32 a = 1; | ok | ok |
        int32 a = 1; | FIELD_SCALAR_KIND_CHANGED at M.a | FIELD_SCALAR | sint32 a = 1;
        int32 a = 1; | FIELD_NUMERIC | ok | repeated int32 a = 1;
        optional int32 a = 1; | FIELD_NUMERIC | FIELD_NUMERIC | repeated int32 a = 1;
        bytes a = 1; | FIELD_KIND | FIELD_KIND | M a = 1;
        N a = 1; | FIELD_NAMED | FIELD_NAMED | M a = 1;
        map<bool, N> a = 1; | ok | ok | map<bool, N> b = 1;
        map<bool, E> a = 1; | FIELD_KIND | FIELD_KIND | map<bool, N> a = 1;
        message O {} | ok | MESSAGE_REMOVED at M.O |
        oneof o { E a = 1; E b = 2; } | ok | ok | E a = 1;
        oneof o { E a = 1; E b = 2; } | ok | ONEOF_FIELD_REMOVED | oneof o { E a = 1; }
        oneof o { E a = 1; E b = 2; } | MULTIPLE | ok | E a = 1; E b = 2;
        oneof o { E a = 1; E b = 2; } | FIELD_MOVED | ONEOF | oneof o { E a = 1; } E b = 2;";
    check(
        Protobuf,
        "syntax='proto3'; message M { @ } message N {} enum E { A = 0; }",
        false,
        fields,
    );
    let files = "package a; | PACKAGE | PACKAGE | package b;
        message M {} | REQUIRED_FIELD_REMOVED | REQUIRED_FIELD_ADDED | message M { required M a = 1; }";
    check(Protobuf, "@", false, files);
    let moved = "google.type.Date d = 1; | ok | ok | Date d = 1;
        google.type.Money m = 1; | FIELD_SCALAR | FIELD_SCALAR | Money m = 1;
        google.type.Decimal d = 1; | FIELD_NAMED | FIELD_NAMED | confluent.type.Decimal d = 1;";
    let frame = "syntax='proto3'; package p; message M { @ }
        message Date { int32 year = 1; } message Money { string units = 2; }";
    check(Protobuf, frame, false, moved);
}

#[test]
fn a_json_schema_may_only_widen() {
    let keywords = r##""type":"number" | ok | TYPE_NARROWED at #/: | "type":"integer"
        "type":["null","string"] | ok | ok | "oneOf":[{"type":"string"},{"type":"null"}]
        "anyOf":[{"type":"string"},{"type":"null"}] | ok | SUM_TYPE | "oneOf":[{"type":"null"}]
        "enum":[1.0,"a"] | ok | ENUM | "const":1
        "type":"string" | ok | CONSTRAINT | "enum":["a"]
        "minimum":1 | ok | CONSTRAINT | "exclusiveMinimum":1
        "multipleOf":0.01 | ok | CONSTRAINT | "multipleOf":0.07
        "maxLength":3 | ok | CONSTRAINT | "allOf":[{"maxLength":3},{"pattern":"a"}]
        "not":{"type":"integer"} | ok | CONSTRAINT | "not":{"type":"number"}
        | ok | TYPE_NARROWED at #/items/0 | "items":[{"type":"null"}]
        | ok | REQUIRED | "dependencies":{"a":["b"]}
        | ok | ADDITIONAL | "additionalProperties":false
        | ok | ok | "properties":{"a":{"default":1}},"required":["a"]
        | ok | PROPERTY_ADDED_TO_OPEN | "properties":{"a":{"type":"null"}}
        "items":{"$ref":"#"} | ok | CONSTRAINT | "items":{"$ref":"#"},"maxItems":2"##;
    check(Json, "{@}", false, keywords);
    let closed = r#"{"a":{"type":"null"}} | ok | PROPERTY_REMOVED | {}
        {"a":{}},"required":["a"] | REQUIRED | ok | {"a":{}}
        {},"patternProperties":{"^a":{}} | ok | ADDITIONAL | {"ab":{}}"#;
    check(Json, r#"{"additionalProperties":false,"properties":@}"#, false, closed);
    let lenient = r#"{"a":{"type":"null"}} | ok | ok | {},"additionalProperties":false
        {"a":{"type":"null"}} | TYPE | ok | {"a":{}}
        {"a":{"type":"null"}},"required":["a"] | REQUIRED | ok | {}"#;
    check(Json, r#"{"properties":@}"#, true, lenient);
}

#[test]
fn checks_share_their_steps_and_formats_do_not_mix() {
    let schema = define(Avro, r#"["null","int"]"#);
    let mut steps = 1_000;
    let checks = std::iter::from_fn(|| schema.cannot_read(&schema, false, &mut steps).ok());
    assert!((1..100).contains(&checks.take(100).count()));
    assert_eq!(schema.cannot_read(&define(Json, "{}"), false, &mut 9).unwrap().len(), 1);
}
