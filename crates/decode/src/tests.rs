//! Records of the real libraries, and formats without a schema.

mod avro_texts;
mod compatibility;
mod definitions;
mod limits;
mod protobuf_growth;
mod protobuf_texts;
mod records;
mod round_trip;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use crate::*;

/// `write_vectors.py` writes this file: one schema a line, with its records.
const VECTORS: &str = include_str!("tests/vectors.jsonl");
const ALL: usize = usize::MAX;

fn framed(body: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, 0, 1], body].concat()
}

fn compile(kind: &str, text: &str) -> Result<Schema, DecodeError> {
    Sources::new(json!({"schemaType": kind, "schema": text}).to_string().as_bytes())?.compile()
}

fn define(kind: SchemaType, text: &str) -> Definition {
    Definition::parse(kind, text, &[]).expect(text)
}

fn vectors() -> impl Iterator<Item = (Sources, Value)> {
    VECTORS.lines().map(|line| {
        let case: Value = line.parse().unwrap();
        let mut sources = Sources::new(case["answer"].to_string().as_bytes()).unwrap();
        while let Some(reference) = sources.missing() {
            let answer = case["subjects"][&reference.subject].to_string();
            sources.add(reference, answer.as_bytes()).unwrap();
        }
        (sources, case)
    })
}

fn for_each_vector(check: impl Fn(&Schema, &[u8], &Value)) {
    for (sources, case) in vectors() {
        let schema = sources.compile().unwrap();
        for record in case["records"].as_array().unwrap() {
            check(&schema, &STANDARD.decode(record[0].as_str().unwrap()).unwrap(), &record[1]);
        }
    }
}

#[test]
fn records_say_what_the_real_libraries_read() {
    for_each_vector(|schema, bytes, expected| {
        assert_eq!(schema.decode(bytes, ALL).unwrap().text.parse::<Value>().unwrap(), *expected);
    });
}

#[test]
fn a_truncated_text_is_the_beginning_of_the_whole() {
    let check = |decode: &dyn Fn(usize) -> Decoded| {
        let whole = decode(ALL).text;
        for limit in 0..=whole.len() {
            let Decoded { text, truncated, .. } = decode(limit);
            assert_eq!(text, whole[..whole.floor_char_boundary(limit)]);
            assert_eq!(truncated, limit < whole.len());
        }
    };
    for_each_vector(|schema, bytes, _| check(&|limit| schema.decode(bytes, limit).unwrap()));
    check(&|limit| text("aä😀😀b".as_bytes(), limit));
    check(&|limit| binary(b"abc", limit));
}

#[test]
fn a_damaged_record_gives_an_error_or_valid_json() {
    for_each_vector(|schema, bytes, _| {
        for at in 0..bytes.len() {
            let with = |byte| [&bytes[..at], &[byte], &bytes[at + 1..]].concat();
            for damaged in [bytes[..at].to_vec(), with(0xff), with(bytes[at] ^ 1)] {
                let results = [schema.decode(&damaged, 4096), raw_protobuf(&damaged, 4096)];
                for Decoded { text, truncated, .. } in results.into_iter().flatten() {
                    assert!(truncated || json(text.as_bytes(), ALL).is_ok(), "{text}");
                }
            }
        }
    });
}

#[test]
fn the_format_is_guessed() {
    let large = r#"{"b": 12345678901234567890123, "a": 1.0}"#;
    for (bytes, format, text) in [
        (large.as_bytes(), Format::Json, large),
        (b"", Format::Text, ""),
        (b"42", Format::Text, "42"),
        (b"[INFO] up\n", Format::Text, "[INFO] up\n"),
        (b"hi", Format::Text, "hi"),
        (b"\0\0\0\x2a", Format::Binary, "00 00 00 2a"),
        (b"\n\x09printable", Format::Protobuf, r#"{"1":"printable"}"#),
        (
            b"\x08\x01\x12\x03\x08\x96\x01\x08\x02\x1d\0\0\x80\x3f\x22\x01\xff",
            Format::Protobuf,
            r#"{"1":[1,2],"2":{"1":150},"3":"0x3f800000","4":"/w=="}"#,
        ),
    ] {
        assert_eq!(guess(bytes, ALL), Decoded { format, text: text.to_owned(), truncated: false });
    }
    assert_eq!(raw_protobuf(&framed(b"\x04\x02\x00\x08\x07"), ALL).unwrap().text, r#"{"1":7}"#);
    assert_eq!([schema_id(&framed(b"")), schema_id(&[0; 8])], [Some(1), None]);
}

#[test]
fn integers_and_uuids_are_guessed_only_if_they_look_the_part() {
    let id = 0x123e4567_e89b_42d3_a456_426614174000_u128;
    let written = "123e4567-e89b-42d3-a456-426614174000";
    let check = |bytes: &[u8], likely: Option<&str>, possible: Option<&str>| {
        let text = |decoded: Option<Decoded>| decoded.map(|decoded| decoded.text);
        assert_eq!(text(likely_fixed(bytes, ALL)).as_deref(), likely, "{bytes:?}");
        assert_eq!(text(possible_fixed(bytes, ALL)).as_deref(), possible, "{bytes:?}");
    };
    check(&42_i16.to_be_bytes(), Some("42"), Some("42"));
    check(&(-42_i32).to_be_bytes(), Some("-42"), Some("-42"));
    check(&0_i64.to_be_bytes(), Some("0"), Some("0"));
    check(&i64::MIN.to_be_bytes(), None, Some("-9223372036854775808"));
    check(&1.0_f32.to_be_bytes(), None, Some("1065353216"));
    check(&id.to_be_bytes(), Some(written), Some(written));
    check(&[0; 16], None, Some("00000000-0000-0000-0000-000000000000"));
    for other in [&b""[..], b"\0\0\x2a", b"Lima", b"sixteen letters!", written.as_bytes()] {
        check(other, None, None);
    }
    assert_eq!(integer(b"Lima", ALL).unwrap().text, "1281977697");
    assert_eq!(uuid(written.to_uppercase().as_bytes(), ALL).unwrap().text, written);
    assert!(uuid(written.replace('-', "0").as_bytes(), ALL).is_err());
}

#[test]
fn the_records_of_internal_topics_are_shown() {
    let groups = coordinator::Coordinator::of_topic("__consumer_offsets").unwrap();
    let key = b"\0\x01\0\x01g\0\x01t\0\0\0\x02";
    let value = b"\0\x03\0\0\0\0\0\0\0\x2a\0\0\0\x05\0\0\0\0\0\0\0\0\0\x07";
    assert_eq!(
        groups.show_key(key, ALL).unwrap().text,
        r#"{"type":"OffsetCommit","group":"g","topic":"t","partition":2}"#
    );
    assert_eq!(
        groups.show_value(key, value, ALL).unwrap().text,
        r#"{"version":3,"offset":42,"leaderEpoch":5,"metadata":"","commitTimestamp":7}"#
    );
    assert!(groups.show_value(key, value, 10).unwrap().truncated);
    assert!(groups.show_value(key, &value[..9], ALL).is_err());
    assert!(groups.show_key(b"\x7f\0", ALL).is_err());
    let transactions = coordinator::Coordinator::of_topic("__transaction_state").unwrap();
    assert_eq!(
        transactions.show_key(b"\0\0\0\x01x", ALL).unwrap().text,
        r#"{"type":"TransactionLog","transactionalId":"x"}"#
    );
}

/// These cases follow the specifications, because the libraries for Python cannot write them.
#[test]
fn rare_encodings_and_values_without_a_notation_are_shown() {
    let check = |kind, schema: &str, body: &[u8], expected: &str| {
        let decoded = compile(kind, schema).unwrap().decode(&framed(body), ALL);
        assert_eq!(decoded.unwrap().text, expected);
    };
    let logical = |kind: &str, name: &str, body: &[u8], expected| {
        let schema = json!({"type": kind, "logicalType": name, "name": "f", "size": body.len()});
        check("AVRO", &schema.to_string(), body, expected);
    };
    logical("long", "timestamp-nanos", &[1], r#""1969-12-31T23:59:59.999999999Z""#);
    logical("int", "time-millis", &[1], "-1");
    logical("bytes", "big-decimal", &[2, 0x80, 5], r#""-128E+3""#);
    logical("bytes", "decimal", &[2, 5], r#""517""#);
    logical("bytes", "decimal", &[1, 0x86, 0xa0], r#""100000""#);
    logical("fixed", "duration", &[1, 0, 0, 0, 2, 0, 0, 0, 3, 0, 0, 0], r#""P1M2DT0.003S""#);
    logical("fixed", "uuid", &[10; 16], r#""0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a""#);
    check("AVRO", r#"{"type":"array","items":"int"}"#, &[3, 4, 2, 4, 2, 6, 0], "[1,2,3]");
    check("JSON", "{}", b"[1]", "[1]");

    let edition = "\u{feff}// it's\r\nedition = '2023'; import 'a.proto'; import 'b.proto';
        message M { string s = 1 [default = '\\']//', (o) = { list: [1] }]; }";
    check("PROTOBUF", edition, b"\0\x0a\x01a", r#"{"s":"a"}"#);
    let file = r#"syntax = "proto3"; import "absent.proto"; message M {
        confluent.type.Decimal price = 1; Absent other = 2; google.protobuf.Timestamp at = 3;
        map<int32, int32> short = 4; repeated E long = 5;
        message E { option map_entry = true; string key = 1; bool value = 2; }
        message N { bool flag = 1; } }"#;
    check("PROTOBUF", file, b"\0\x0a\x05\x0a\x01\x05\x18\x02", r#"{"price":"0.05"}"#);
    check("PROTOBUF", file, b"\0\x12\x02\x08\x01\x08\x03", r#"{"1":3,"other":{"1":1}}"#);
    check(
        "PROTOBUF",
        file,
        b"\0\x1a\x06\x10\xff\xff\xff\xff\x07",
        r#"{"at":{"nanos":2147483647}}"#,
    );
    check("PROTOBUF", file, b"\0\x2a\0", r#"{"long":{"":false}}"#);
    check("PROTOBUF", file, b"\x04\0\x02\x08\x01", r#"{"flag":true}"#);
}

#[test]
fn a_header_of_the_record_names_schema_and_message() {
    let file = r#"syntax = "proto3"; message First { int32 a = 1; }
        message Second { google.type.DateTime at = 1; google.type.DayOfWeek day = 2; }"#;
    let schema = compile("PROTOBUF", file).unwrap();
    let shown = |header: &[u8], body: &[u8]| {
        schema.decode_with_header(Some(header), body, ALL).unwrap().text
    };
    let first = [&[1][..], &[10; 16]].concat();
    let second = [&first[..], &[2, 2]].concat();
    assert_eq!(shown(&first, b"\x08\x07"), r#"{"a":7}"#);
    assert_eq!(shown(&second, b"\x0a\x02\x20\x09\x10\x05"), r#"{"at":{"hours":9},"day":"FRIDAY"}"#);
    assert_eq!(shown(b"\x01short", &framed(b"\0\x08\x07")), r#"{"a":7}"#);
    let id = |header: &[u8]| SchemaId::of(Some(header), &framed(b"")).unwrap().to_string();
    assert_eq!(id(&second), "0a0a0a0a-0a0a-0a0a-0a0a-0a0a0a0a0a0a");
    assert_eq!([id(&[0, 0, 0, 0, 9]), id(b"\x01short")], ["9", "1"]);
}

#[test]
fn a_reference_is_in_the_context_of_its_parent() {
    for (parent, named, expected) in
        [("t", "a", "a"), (":.x:t", "a", ":.x:a"), (":.x:t", ":.y:a", ":.y:a")]
    {
        let references = json!([{"name": "A", "subject": named, "version": 1}]);
        let answer = json!({"schema": "", "subject": parent, "references": references});
        let sources = Sources::new(answer.to_string().as_bytes()).unwrap();
        assert_eq!(sources.missing().unwrap().subject, expected);
    }
}
