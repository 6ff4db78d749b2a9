//! Records are validated, and written from JSON.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::{define, framed, vectors};
use crate::Notation::{Plain, Standard};
use crate::SchemaType::{Avro, Json, Protobuf};
use crate::*;

fn encode(schema: &Definition, json: &str, notation: Notation) -> Result<Vec<u8>, Misfit> {
    schema.encode(&schema.prefix(1, None)?, json.as_bytes(), notation)
}

fn reason(schema: &Definition, body: &[u8]) -> String {
    schema.validate(None, &framed(body)).map_or_else(|why| why.0, |()| "ok".to_owned())
}

#[test]
fn records_of_the_real_libraries_are_valid_and_survive_json() {
    for (sources, case) in vectors() {
        let schema = Definition::of_sources(&sources).unwrap();
        for record in case["records"].as_array().unwrap() {
            let bytes = STANDARD.decode(record[0].as_str().unwrap()).unwrap();
            assert_eq!(schema.validate(None, &bytes), Ok(()));
            let message = schema.record_name(None, &bytes).filter(|_| schema.kind() == Protobuf);
            for notation in [Plain, Standard] {
                let json = schema.to_json(None, &bytes, notation).unwrap();
                let again =
                    schema.encode(&schema.prefix(1, message).unwrap(), json.as_bytes(), notation);
                assert_eq!(schema.to_json(None, &again.expect(&json), notation).unwrap(), json);
            }
        }
    }
}

#[test]
fn wrong_bytes_are_refused_with_their_field() {
    let fields = json!([
        {"name": "b", "type": "boolean"},
        {"name": "u", "type": ["null", "int", "string", "r", {"type": "array", "items": "null"}]},
    ]);
    let avro = define(Avro, &json!({"type": "record", "name": "r", "fields": fields}).to_string());
    let proto3 = define(
        Protobuf,
        "syntax='proto3'; message M { M m = 1; string s = 2; repeated float f = 3; }",
    );
    let proto2 = define(Protobuf, "message M { optional group G = 1 { required bool b = 2; } }");
    for (schema, body, expected) in [
        (&avro, &b"\x01\x08\x03\0\0"[..], "ok"),
        (&avro, b"\x01\x08\x03\x02\0", "another size"),
        (&avro, b"\x01\x06\x02", "at /u/b:"),
        (&avro, b"\x01\x0a", "index"),
        (&avro, b"\x01\x02\x80\x80\x80\x80\x10", "32 bits"),
        (&avro, b"\x01\x04\x02\xff", "UTF-8"),
        (&avro, b"\x01\0\0", "more follows"),
        (&avro, b"\x01\x08\xfe\xff\xff\xff\xff\x01\0", "steps"),
        (&avro, &[1, 6].repeat(9_000), "deeply"),
        (&proto3, b"\0\x20\x01", "ok"),
        (&proto3, b"\0\x0a\x03\x12\x01\xff", "at /m/s:"),
        (&proto3, b"\0\x10\x01", "another type"),
        (&proto3, b"\0\x1a\x01\0", "at /f:"),
        (&proto3, b"\x02\x02", "index"),
        (&proto3, &[vec![0], vec![0x23; 9_000]].concat(), "deeply"),
        (&proto2, b"\0\x0b\x10\x01\x0c", "ok"),
        (&proto2, b"\0\x0b\x0c", "at /g/b:"),
    ] {
        assert!(reason(schema, body).contains(expected), "{expected}: {}", reason(schema, body));
    }
    assert_eq!(proto3.validate(Some(&[1; 17]), b"\x12\0"), Ok(()));
    assert_eq!(
        [&avro, &proto3].map(|schema| schema.record_name(Some(&[1; 17]), b"")),
        [Some("r"), Some("M")]
    );
}

#[test]
fn json_is_validated_exactly_or_refused() {
    let table = r##""multipleOf":0.01 | 0.07 | ok
        "maximum":9007199254740992 | 9007199254740993 | maximum
        "minimum":-1e400 | -2e400 | minimum
        "type":"integer" | 1.5e99999999999999999999 | ok
        "maxLength":1 | "\ud83d\ude00" | ok
        "const":{"a":1,"ä":"/"} | {"\u00e4":"\/","a":1.0} | ok
        "uniqueItems":true | [10,true,1e1] | at /2:
        "properties":{"a":{"items":false}} | {"a":[1],"a":[]} | at /a/0:
        "required":["a","b"] | {"a":1,"a":2} | b is missing
        "pattern":"^\\d$" | "٣" | pattern
        "pattern":"^[\\w-.]+\\/{x}.{1,4000}$" | "a-b./{x}ä" | ok
        "pattern":"^(?:[^])[(?]$" | "\n?" | ok
        "pattern":"(?i)^ä[a-c\\d]+$" | "ÄB1" | ok
        "pattern":"(?i:a)b" | "AB" | expected the pattern
        "pattern":"^[.-\\w][+-\\d]{2}[+--][--/][\\p{Lu}-z]\\0\\€$" | "a-1,.-\u0000€" | ok
        "pattern":"[^--/]" | "." | expected the pattern
        "pattern":"(?x)a" | "a" | cannot check
        "pattern":"^[\\p{L} ]{1,100}\\p{Script=Greek}$" | "Zoë 李λ" | ok
        "pattern":"^\\p{Lu}" | "é" | expected the pattern
        "not":{"pattern":"(a)\\1"} | "b" | cannot check
        "pattern":"(a{1000}){1000}" | "b" | cannot check
        "$schema":"2020-12","unevaluatedProperties":false,"anyOf":[{},{"properties":{"a":{}}}] | {"a":1} | ok
        "$schema":"2020-12","unevaluatedProperties":false,"if":{"properties":{"a":{}},"required":["b"]} | {"a":1} | at /a:
        "$schema":"2020-12","properties":{"a":{}},"allOf":[{"unevaluatedProperties":false}] | {"a":1} | at /a:
        "$schema":"2019-09","unevaluatedProperties":false,"allOf":[{"unevaluatedProperties":true}] | {"a":1} | ok
        "$schema":"2020-12","unevaluatedItems":false,"prefixItems":[{}],"contains":{"const":2} | [1,2,3] | at /2:
        "$schema":"2019-09","unevaluatedItems":false,"items":[{}],"contains":{"const":2} | [1,2,3] | at /1:
        "$ref":"#" | 1 | deeply
        | {"a":01} | column 7
        | "\x" | escape
        | [1,] | a value
        | 1 1 | the end"##;
    for line in table.lines() {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let found = reason(&define(Json, &format!("{{{}}}", cells[0])), cells[1].as_bytes());
        assert!(found.contains(cells[2]), "{line}: {found}");
    }
    let slow = define(Json, r#"{"pattern":"a.{900}c"}"#);
    assert!(reason(&slow, json!("a".repeat(2_000)).to_string().as_bytes()).contains("steps"));
    let titled = Value::from_iter((0..900).map(|code| json!({"const": code % 899, "title": "t"})));
    let titled = define(Json, &json!({"items": {"oneOf": titled}}).to_string());
    assert_eq!(reason(&titled, b"[7,800,9.0]"), "ok");
    assert!(
        reason(&titled, b"[0]").contains("several") && reason(&titled, b"[-1]").contains("no alt")
    );
    assert!(encode(&define(Json, r#"{"pattern":"(a)\\1"}"#), r#""a""#, Plain).is_ok());
    let levels =
        (1..60).map(|next| json!({"allOf": vec![json!({"$ref": format!("#/x/{next}")}); 2]}));
    let doubling = json!({"$ref": "#/x/0", "x": Value::from_iter(levels.chain([json!({})]))});
    assert!(reason(&define(Json, &doubling.to_string()), b"1").contains("steps"));
}

#[test]
fn a_constant_chooses_among_many_alternatives_within_the_steps() {
    let event =
        |kind| json!({"properties": {"id": {"pattern": "^[a-f]{72}$"}, "type": {"const": kind}}});
    let events = define(Json, &json!({"oneOf": Value::from_iter((0..200).map(event))}).to_string());
    assert_eq!(
        reason(&events, json!({"id": "a".repeat(72), "type": 7}).to_string().as_bytes()),
        "ok"
    );
}

#[test]
fn patterns_that_would_take_long_to_compile_are_named_as_unchecked() {
    let unchecked = |pattern: String| {
        define(Json, &json!({"not": {"pattern": pattern}}).to_string()).unchecked()
    };
    for class in [r"[\s\S]", r"[a\W]", r"\p{Any}", r"[a-\u{10ffff}]"] {
        assert_eq!(unchecked(format!("(?i){class}")), None);
        assert_eq!(unchecked(class.repeat(20)), None);
        assert!(unchecked(format!("(?i:{})", class.repeat(20))).unwrap().starts_with("at #/not:"));
    }
}

/// Each line has a type, the JSON that is given, and a part of the JSON that is read or of the error.
#[test]
fn json_becomes_avro_without_loss() {
    let table = r#""int" | 2147483648 | at /f: expected int
        "float" | 1e40 | expected float
        "double" | "0.5" | expected double
        {"type":"record","name":"s","fields":[{"name":"g","type":"float","default":"0.5"}]} | {} | {"g":0.5}
        ["float","long"] | 9007199254740993 | :9007199254740993}
        ["null","string"] | {"string":"a"} | {"f":"a"}
        ["null","r"] | {"f":{}} | at /f/f: the field f is missing
        ["null","r"] | {"f":null,"g":1} | at /f/g: the schema has no such field
        ["bytes","r"],"default":"ÿ" | {} | {"f":{"f":"/w=="}}
        {"type":"int",@"date"} | "2023-02-29" | expected a date
        {"type":"long",@"timestamp-millis"} | "1970-01-01T00:30:00.5+01:00" | T23:30:00.500Z
        {"type":"long",@"timestamp-millis"} | "1970-01-01T00:00:00.0005Z" | expected a time
        {"type":"bytes",@"decimal","scale":2,"precision":3} | -1.280 | "-1.28"
        {"type":"bytes",@"decimal","scale":2,"precision":3} | 1.281 | expected a decimal
        {"type":"bytes",@"decimal","scale":2,"precision":3} | 10 | expected a decimal
        {"type":"bytes",@"big-decimal"} | "128E+3" | "128E+3"
        {"type":"fixed","name":"d","size":12,@"duration"} | "P1M2DT0.003S" | :"P1M2DT0.003S""#;
    for line in table.replace('@', "\"logicalType\":").lines() {
        let cells = Vec::from_iter(line.split('|').map(str::trim));
        let frame = r#"{"type":"record","name":"r","fields":[{"name":"f","type":@}]}"#;
        let schema = define(Avro, &frame.replace('@', cells[0]));
        let bytes = encode(&schema, &format!("{{\"f\":{}}}", cells[1]), Plain);
        let found =
            bytes.map_or_else(|why| why.0, |bytes| schema.to_json(None, &bytes, Plain).unwrap());
        assert!(found.contains(cells[2]), "{line}: {found}");
    }
    for days in (-719_162..2_932_897).step_by(499) {
        assert_eq!(notation::read::date(&notation::date(days).unwrap()), Some(days));
    }
}

#[test]
fn json_becomes_the_protobuf_that_libraries_write() {
    let file = "syntax = 'proto3'; package p; message M { int32 a_b = 1; optional int32 c = 2;
        repeated sint64 d = 3; oneof o { bool x = 4; bool y = 5; } message N {} }";
    let schema = define(Protobuf, file);
    let bytes = encode(&schema, r#"{"d":["-1",1],"c":0,"aB":0,"x":null}"#, Plain);
    assert_eq!(bytes, Ok(framed(b"\0\x10\0\x1a\x02\x01\x02")));
    for (json, expected) in
        [(r#"{"x":true,"y":true}"#, "oneof"), (r#"{"e":1}"#, "/e"), (r#"{"d":[0.5]}"#, "/d/0")]
    {
        assert!(encode(&schema, json, Plain).unwrap_err().0.contains(expected));
    }
    assert_eq!(schema.prefix(1, Some("M.N")), Ok(framed(&[4, 0, 0])));
    assert!(schema.prefix(1, Some("O")).is_err());
}
