//! What a registry accepts, stores and refuses.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::json;

use super::{define, framed};
use crate::SchemaType::{Avro, Json, Protobuf};
use crate::limits::*;
use crate::*;

/// Each line has a schema, and after `=>` a part of its error.
fn check_refused(kind: SchemaType, table: &str) {
    for (text, expected) in table.lines().map(|line| line.trim().split_once(" => ").unwrap()) {
        let error = Definition::parse(kind, text, &[]).expect_err(text);
        assert!(
            matches!(&error, SchemaError::Invalid(why) if why.contains(expected)),
            "{text}: {error}"
        );
    }
}

#[test]
fn invalid_avro_is_refused_with_its_place() {
    check_refused(
        Avro,
        r#"{"type":"int",} => line 1, column 15: expected a name
        string => column 1: expected a value
        "strin" => at /: the type strin is not defined
        {"type":{"type":"int"}} => at /type: expected the name
        {"type":"array"} => "items" is missing
        ["int",["null"]] => at /1: a union cannot
        ["int",{"type":"int","logicalType":"date"}] => at /1: the union has int twice
        {"type":"fixed","name":"f","size":-1} => at /size:
        {"type":"fixed","name":"1f","size":1} => at /name: the name "1f"
        {"type":"fixed","name":"int","size":1} => int is a primitive type
        {"type":"enum","name":"e","symbols":["A","A"]} => at /symbols/1: A occurs twice
        {"type":"enum","name":"e","symbols":["A"],"default":"B"} => none of the symbols
        [{"type":"map","values":{"type":"fixed","name":"f","size":2}},{"type":"fixed","name":"f","size":1}] => at /1: f is defined already
        [{"type":"map","values":".f"},{"type":"fixed","name":"f","size":1}] => at /0/values: Java cannot
        {"type":"record","name":"r","fields":[{"name":"a","type":["double"],"default":"0.0"}]} => /0/default
        {"type":"fixed","name":"f","size":1.0} => at /size:
        {"type":"fixed","name":"f","size":1,"aliases":["a.b-c"]} => at /aliases/0
        {"type":"map","values":"int","x":[9223372036854775808]} => at /x/0: the integer
        "int" /* after the end */ => column 7: expected the end
        /* open "int" => column 1: expected a value
        {"type":"record","name":"r","fields":[{"name":"a-b","type":"int"}]} => /fields/0/name
        {"type":"record","name":"r","fields":[{"name":"a","type":"int","default":1.5}]} => /0/default"#,
    );
}

#[test]
fn invalid_protobuf_is_refused_with_its_place() {
    check_refused(
        Protobuf,
        "message M { optional int32 a = ; } => at line 1, column 32
        message M { optional N a = 1; } => in M: the type N is not defined
        message M { optional bool a = 1; optional bool b = 1; } => in M: two fields have the number 1
        message M { optional bool a = 0; } => in M: the field number 0
        message M { optional bool a = 536870912; } => in M: the field number 536870912
        message M { bool a = 1; } => column 13: expected optional
        message M { map<float, M> m = 1; } => the key of a map
        message M { repeated map<bool, M> m = 1; } => cannot have a label
        message M { option map_entry = true; } message N { repeated M m = 1; } => needs a key
        message M {} enum M {} => declares M twice
        extend M { optional bool b = 1; } => the type M is not defined
        service S { rpc F(M) returns (M); } => the type M is not defined
        syntax = 'proto3'; message M { required bool b = 1; } => no required fields
        package p; syntax = 'proto3'; => the first statement
        /**/ edition = '2031'; => the edition is not supported
        edition = '2023'; message M { optional bool b = 1; } => features.field_presence
        edition = '2023'; message M { group G = 1 {} } => features.message_encoding
        message M {} /* open => comment
        option o = 'open; => the string has no end
        message Mä {} => column 10
        nonsense => neither",
    );
}

#[test]
fn an_invalid_json_schema_is_refused_with_its_place() {
    check_refused(
        Json,
        r##"[] => at /: expected a schema
        {"properties":{"a/b":{"type":"text"}}} => at /properties/a~1b/type
        {"required":true} => at /required
        {"minLength":"1"} => at /minLength
        {"anyOf":{}} => an array of schemas
        {"$ref":"#/$defs/a","$defs":{"a":{"type":"text"}}} => at /$defs/a/type
        {"maximum":Infinity} => a number
        {"pattern":"(a"} => at /pattern
        {"items":{"$ref":"#/definitions/a"}} => at /items/$ref
        {"$ref":"other.json"} => nothing is fetched"##,
    );
}

#[test]
fn spellings_share_a_normal_form() {
    let check = |kind, one: &str, other: &str, different: &str| {
        let normal = define(kind, one).normal_form().to_owned();
        assert_eq!(define(kind, &format!("\u{feff}\r\n{other}\r\n")).normal_form(), normal);
        assert_eq!(define(kind, &normal).normal_form(), normal);
        assert_ne!(define(kind, different).normal_form(), normal);
    };
    let stored = concat!(
        r#"{"type":"record","name":"R","namespace":"a","fields":[{"name":"f","#,
        r#""type":["double","R"],"doc":"ä","default":0}],"y":1,"x":2,"aliases":["S"]}"#
    );
    let other = r#"{"x":2, "y":1, "aliases":["a.S"], "name":"a.R", "type":"record", "fields":[
        {"default":0.0, "doc":"\u00e4", "type":[{"type":"double"},"a.R"], "name":"f"}]}"#;
    check(Avro, stored, other, &stored.replace('ä', "b"));
    assert_eq!(define(Avro, stored).text(), stored);
    assert_eq!(define(Avro, r#"{ "type": "string" }"#).text(), r#""string""#);
    check(Json, r#"{"type":"null","title":"a"}"#, r#"{ "title":"a", "type":"null" }"#, "{}");
    let file =
        "syntax='proto3'; package p; message A { map<bool, B> m = 1; B b = 2; } message B {}";
    let written_out = "syntax = \"proto3\"; // a comment\r\n package p; message A { .p.B b = 2;
        repeated MEntry m = 1; message MEntry { option map_entry = true; bool key = 1; p.B value = 2; }
        } message B {}";
    check(Protobuf, file, written_out, &file.replace("2;", "2 [deprecated = true];"));
    check(
        Protobuf,
        "message A{} message B{}",
        "message A{};message B{}",
        "message B{} message A{}",
    );
}

#[test]
fn a_damaged_descriptor_is_refused_or_gives_a_valid_file() {
    let file = "package p; message M { map<bool, E> m = 1; oneof o { group G = 2 {} } reserved 3;
        extensions 9 to max; enum E { A = 0; } } extend M { optional M.E e = 9 [default = A]; }";
    let bytes = STANDARD.decode(define(Protobuf, file).serialized().unwrap()).unwrap();
    for at in 0..bytes.len() {
        for flipped in [1, 8] {
            let mut damaged = bytes.clone();
            damaged[at] ^= flipped;
            if let Ok(read) = Definition::parse(Protobuf, &STANDARD.encode(damaged), &[]) {
                assert_eq!(define(Protobuf, read.normal_form()).normal_form(), read.normal_form());
            }
        }
    }
}

#[test]
fn references_are_found_by_name() {
    let check = |kind, text: &str, given: &[(&str, &str)], good: &str, bad: &str| {
        let references = Vec::from_iter(given.iter().map(|(name, text)| Referenced { name, text }));
        assert!(Definition::parse(kind, text, &references[..given.len() - 1]).is_err());
        let schema = Definition::parse(kind, text, &references.repeat(200)).unwrap();
        let encode =
            |json: &str| schema.encode(&schema.prefix(1, None)?, json.as_bytes(), Notation::Plain);
        assert_eq!(schema.to_json(None, &encode(good).unwrap(), Notation::Plain).unwrap(), good);
        assert!(encode(bad).is_err());
    };
    let state = r#"{"type":"enum","name":"a.E","symbols":["A"]}"#;
    check(Avro, r#"["null","a.E"]"#, &[("a.E", state)], r#""A""#, r#""B""#);
    let files =
        [("a", "import public 'b';"), ("b", "import public 'c';"), ("c", "enum E { A = 1; }")];
    check(Protobuf, "import 'a'; message M { optional E e = 1; }", &files, r#"{"e":"A"}"#, "[]");
    let parts = [("c.json", r#"{"maximum":3}"#), ("x/b.json", r#"{"a b":[{"$ref":"../c.json"}]}"#)];
    let own = r#"{"$id":"https://example.com/own","items":{"$ref":"x/b.json#/a%20b/0"}}"#;
    check(Json, own, &parts, "[3]", "[4]");
}

#[test]
fn what_laxer_registries_have_stored_is_read() {
    for (kind, text, body) in [
        (Avro, r#"{"type":"enum","name":"a-b","symbols":["1"]}"#, &[0][..]),
        (Protobuf, "message M { optional bool b = 1; optional Absent a = 2; }", &[0, 8, 1]),
        (Protobuf, "edition = '2031'; message M { bool b = 1; }", &[0, 8, 1]),
        (Json, r#"{"properties":{"a":{"required":true}}}"#, b"{}"),
    ] {
        assert!(Definition::parse(kind, text, &[]).is_err());
        let stored = Definition::parse_stored(kind, text, &[]).unwrap();
        assert_eq!(stored.validate(None, &framed(body)), Ok(()));
        assert_eq!(stored.serialized().is_some(), text.starts_with("message"));
    }
}

#[test]
fn a_schema_beyond_a_limit_is_too_large() {
    let numbers = String::from_iter((2..1_000).map(|number| format!("{number},")));
    let endless = json!({"type": "record", "name": "r", "fields": [{"name": "f", "type": "r", "default": {}}]});
    for (kind, text) in [
        (Avro, " ".repeat(MAX_SCHEMA_BYTES + 1)),
        (Avro, "[".repeat(100_000)),
        (Avro, endless.to_string()),
        (Avro, json!({"type": "fixed", "name": "f".repeat(512), "size": 1, "aliases": vec!["a"; 20_000]}).to_string()),
        (Json, json!({"anyOf": vec![true; MAX_SUBSCHEMAS]}).to_string()),
        (Protobuf, format!("message M {{ optional bool b = 1 [(o) = {{ {}", "a<".repeat(9_000))),
        (Protobuf, format!("option (o){} = 1;", ".a".repeat(9_000))),
        (Protobuf, format!("message M {{ extensions {numbers}1 [a = 1]; }}")),
        (Protobuf, format!("message M {{ reserved {numbers}1; }}")),
        (Protobuf, format!("option o = '{}';", "a".repeat(MAX_PROTO_FILE_BYTES))),
    ] {
        let outcome = Definition::parse(kind, &text, &[]);
        assert!(matches!(outcome, Err(SchemaError::TooLarge(_))), "{}: {outcome:?}", &text[..30]);
    }
}

#[test]
fn schemas_at_the_limits_leave_stack_and_time_alone() {
    let nested =
        |open: &str, inner: &str, depth| [&open.repeat(depth), inner, &"}".repeat(depth)].concat();
    let option = "import 'google/protobuf/descriptor.proto'; message M { optional M m = 1; }
        extend google.protobuf.FileOptions { optional M m = 5000; } option (m) = {";
    for (kind, text) in [
        (Avro, nested(r#"{"type":"array","items":"#, r#""int""#, MAX_JSON_DEPTH)),
        (Json, nested(r#"{"items":"#, "true", MAX_JSON_DEPTH)),
        (Protobuf, nested("message M {", "", MAX_NAME_PARTS)),
        (Protobuf, format!("{option} {} }};", nested("m {", "", MAX_PROTO_DEPTH - 1))),
        (Protobuf, format!("/* {0} */ option go_package = '{0}';", "ä".repeat(60_000))),
    ] {
        let schema = define(kind, &text);
        assert_eq!(schema.cannot_read(&schema, false, &mut 100_000), Ok(Vec::new()));
    }
    let imports =
        |count| String::from_iter((0..count).rev().map(|name| format!("import public '{name}';")));
    let files = Vec::from_iter((0..40).map(|number| (number.to_string(), imports(number))));
    let references = Vec::from_iter(files.iter().map(|(name, text)| Referenced { name, text }));
    assert!(Definition::parse(Protobuf, &imports(40), &references).is_ok());
}
