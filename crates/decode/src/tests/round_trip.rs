//! JSON that is printed and written back keeps its union branches, its message and its values.
//! `tests/schemas/test_round_trip.py` does the same with random schemas and the commands.

use super::{define, framed};
use crate::Notation::{Plain, Standard};
use crate::SchemaType::{Avro, Json, Protobuf};
use crate::*;

/// Writes `given` and prints it again. Returns that JSON, which must give the same bytes, or the error.
fn printed(schema: &Definition, given: &str, style: JsonStyle) -> String {
    let prefix = schema.prefix(1, None).unwrap();
    let encode = |json: &str| schema.encode(&prefix, json.as_bytes(), style.notation);
    let bytes = match encode(given) {
        Ok(bytes) => bytes,
        Err(why) => return why.0,
    };
    let json = schema.to_json(None, &bytes, style).unwrap();
    assert_eq!(encode(&json), Ok(bytes), "{given} is printed as {json}");
    json
}

/// `=` expects the given JSON, and `!WORDS` an error with these words.
fn check(schema: &Definition, style: JsonStyle, given: &str, expected: &str) {
    let found = printed(schema, given, style);
    match expected.strip_prefix('!') {
        Some(words) => {
            assert!(found.starts_with("at /") && found.contains(words), "{given}: {found}")
        }
        None => assert_eq!(found, if expected == "=" { given } else { expected }),
    }
}

fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().map(|line| line.split('|').map(str::trim).collect())
}

#[test]
fn a_branch_is_named_exactly_where_it_is_in_doubt() {
    let record = |name: &str, more: &str| {
        format!(
            r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"int"}}{more}]}}"#
        )
    };
    let table = r#"["null","string"] | {"string":"a"} | "a"
        ["null","string"] | null | {"null":null}
        {"type":"array","items":["null","string","long","double","boolean"]} | [null,"a",5,5.0,true] | =
        ["int","long"] | 5 | !fits both int and long
        ["int","long"] | {"long":5} | =
        ["int","long"] | {"long":5000000000} | 5000000000
        ["float","double"] | {"float":0.5} | =
        ["long","string"] | 5.0 | 5
        ["string","double"] | "NaN" | !fits both string and double
        ["string","double"] | {"double":"NaN"} | =
        ["string","bytes"] | "abcd" | !fits both string and bytes
        ["string","bytes"] | "a b" | =
        ["string",ENUM] | {"E":"A"} | =
        ["string",ENUM] | "B" | =
        ["string",{"type":"int","logicalType":"date"}] | {"int":0} | {"int":"1970-01-01"}
        [CREATED,CANCELLED] | {"id":1} | !fits both a.Created and a.Cancelled
        [CREATED,CANCELLED] | {"Cancelled":{"id":1}} | {"a.Cancelled":{"id":1}}
        [CREATED,NAMESAKE] | {"Created":{"id":1}} | !fits both a.Created and b.Created
        [CREATED,PAID] | {"id":1,"cents":2} | =
        [CREATED,PAID] | {"id":1} | !fits both a.Created and a.Paid
        [CREATED,MAP] | {"map":{"id":1}} | =
        [CREATED,MAP] | {"other":1} | =
        ["int",MAP] | {"int":1} | 1
        ["int",MAP] | {"map":{"int":1}} | =
        {"type":"map","values":["int","long"]} | {"k":1} | !at /k: the value is ambiguous
        "string" | "\ud83d\ude00\\udcff" | "😀\\udcff"
        {"type":"fixed","name":"d","size":12,"logicalType":"duration"} | "P1M2DT0.0005S" | !expected a duration"#
        .replace("CREATED", &record("a.Created", ""))
        .replace("CANCELLED", &record("a.Cancelled", ""))
        .replace("NAMESAKE", &record("b.Created", ""))
        .replace("PAID", &record("a.Paid", r#",{"name":"cents","type":"int","default":0}"#))
        .replace("ENUM", r#"{"type":"enum","name":"E","symbols":["A"]}"#)
        .replace("MAP", r#"{"type":"map","values":"int"}"#);
    for cells in rows(&table) {
        check(&define(Avro, cells[0]), Plain.into(), cells[1], cells[2]);
    }
    check(&define(Avro, r#"["int","long"]"#), Standard.into(), "5", r#"{"int":5}"#);
}

#[test]
fn deep_unions_of_similar_records_stay_within_the_steps() {
    let schema = r#"{"type":"record","name":"A","fields":[{"name":"next","type":["null","A",
        {"type":"record","name":"B","fields":[{"name":"next","type":["null","A","B"]},{"name":"b","type":"int"}]}]}]}"#;
    let json = format!("{}null{}}}", r#"{"next":"#.repeat(45), r#","b":1}"#.repeat(44));
    check(&define(Avro, schema), Plain.into(), &json, "=");
}

const FILE: &str = "syntax = 'proto3'; package p; import 'confluent/type/decimal.proto';
    import 'google/protobuf/field_mask.proto'; import 'google/protobuf/struct.proto';
    message Created { string user_name = 1; google.protobuf.FieldMask mask = 2;
      confluent.type.Decimal price = 3; optional google.protobuf.NullValue nothing = 4;
      google.protobuf.Value any_value = 5; repeated int32 tries = 6 [json_name = 'TRIES']; }
    message Cancelled { string user_name = 1; } message Paid { int32 cents = 1; }";

#[test]
fn protobuf_keeps_its_message_and_its_values() {
    let schema = define(Protobuf, FILE);
    let table = r#"{"userName":"a"} | {"user_name":"a"}
        {"userName":"a","user_name":"b"} | !given twice
        {"@type":"p.Created","user_name":"a"} | {"user_name":"a"}
        {"@type":"p.Cancelled","user_name":"a"} | {"@type":"type.googleapis.com/p.Cancelled","user_name":"a"}
        {"@type":"p.Absent"} | !no such field
        {"9":1} | !unknown field
        {"mask":"userName,a.b_c"} | {"mask":"userName,a.bC"}
        {"mask":{"paths":["user_name"]}} | {"mask":"userName"}
        {"mask":{"paths":["userName","a,b"]}} | =
        {"nothing":"NULL_VALUE"} | {"nothing":null}
        {"price":"0.00"} | =
        {"price":{"decimal":"12.50","precision":4}} | {"price":"12.50"}
        {"price":{"value":"BOI=","precision":10,"scale":2}} | {"price":{"decimal":"12.50","precision":10}}
        {"price":{"value":"AAE="}} | ="#;
    for cells in rows(table) {
        check(&schema, Plain.into(), cells[0], cells[1]);
    }
    let crossed = "syntax = 'proto3'; message M { int32 a = 1 [json_name = 'b']; int32 b = 2 [json_name = 'c']; }";
    let with_json_names = JsonStyle { has_json_names: true, ..Plain.into() };
    check(&define(Protobuf, crossed), with_json_names, r#"{"a":1,"b":2}"#, r#"{"a":1,"c":2}"#);
    let of_proxy = JsonStyle { has_json_names: true, ..Standard.into() };
    let expected = r#"{"userName":"","price":{"value":"BQ==","precision":1,"scale":0},"TRIES":[]}"#;
    check(&schema, of_proxy, r#"{"price":5}"#, expected);
    assert_eq!(
        schema.to_json(None, &framed(b"\x02\x04\x08\x07"), Plain).unwrap(),
        r#"{"cents":7}"#
    );
}

#[test]
fn what_json_cannot_hold_is_refused_and_not_changed() {
    let protobuf = define(Protobuf, FILE);
    let avro = define(Avro, r#"{"type":"array","items":"string"}"#);
    for (schema, body, expected) in [
        (&avro, &b"\x02\x04a\xff\0"[..], "at /0: the string is not valid Unicode"),
        (&protobuf, b"\0\x0a\x01\xff", "at /user_name: the string is not valid Unicode"),
        (&protobuf, b"\0\x2a\x09\x11\0\0\0\0\0\0\xf8\x7f", "NaN"),
        (&protobuf, b"\0\x2a\x02\x48\x01", "unknown field"),
    ] {
        let json = schema.to_json(None, &framed(body), Plain);
        let again =
            json.and_then(|json| schema.encode(&schema.prefix(1, None)?, json.as_bytes(), Plain));
        assert!(again.unwrap_err().0.contains(expected), "{expected}");
        assert!(schema.to_json(None, &framed(body), Standard).is_ok(), "{expected}");
    }
    check(&define(Json, "{}"), Plain.into(), r#"["\ud83d"]"#, "=");
}
