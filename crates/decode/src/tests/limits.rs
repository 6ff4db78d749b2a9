//! Records and schemas that would take all of the stack, the memory or the time.

use prost::encoding::encode_varint;
use serde_json::{Value, json};

use super::{ALL, compile, framed};
use crate::limits::*;
use crate::*;

const TOO_DEEP: Result<Decoded, DecodeError> = Err(DecodeError::Bytes("values nest too deeply"));

fn avro(schema: &Value, body: &[u8]) -> Result<Decoded, DecodeError> {
    compile("AVRO", &schema.to_string())?.decode(&framed(body), 10_000)
}

fn protobuf(file: &str, message: &[u8]) -> Result<Decoded, DecodeError> {
    compile("PROTOBUF", file)?.decode(&framed(&[&[0], message].concat()), ALL)
}

/// A union of records, each of which has `width` fields of the next.
fn chain(length: usize, width: usize) -> Value {
    Value::from_iter((0..=length).map(|index| {
        let field = json!({"name": "f", "type": format!("r{}", index + 1)});
        let fields = vec![field; if index < length { width } else { 0 }];
        json!({"type": "record", "name": format!("r{index}"), "fields": fields})
    }))
}

/// A thousand messages within each other, each after `head` and its length.
fn nested(head: &[u8]) -> Vec<u8> {
    (0..1_000).fold(Vec::new(), |inner, _| {
        let mut outer = head.to_vec();
        encode_varint(inner.len() as u64, &mut outer);
        [outer, inner].concat()
    })
}

#[test]
fn avro_that_needs_no_input_ends_at_the_depth_or_the_size() {
    let endless = json!({"type": "record", "name": "r", "fields": [{"name": "f", "type": "r"}]});
    assert_eq!(avro(&endless, &[]), TOO_DEEP);
    assert_eq!(avro(&chain(5_000, 1), &[0]), TOO_DEEP);
    assert!(avro(&chain(80, 2), &[0]).unwrap().truncated);
    let huge = b"\xfe\xff\xff\xff\xff\xff\xff\xff\xff\x01";
    assert!(avro(&json!({"type": "array", "items": "null"}), huge).unwrap().truncated);
    assert!(avro(&json!("string"), huge).is_err());
    assert!(avro(&json!({"type": "fixed", "name": "f", "size": u64::MAX}), &[]).is_err());
    let tiny = json!({"type": "bytes", "logicalType": "decimal", "scale": i64::MAX});
    assert_eq!(avro(&tiny, &[1]).unwrap().text, r#""1E-9223372036854775807""#);
}

#[test]
fn protobuf_ends_at_the_depth_or_the_count_of_fields() {
    assert_eq!(protobuf("message M { repeated M m = 1; }", &nested(b"\x0a")), TOO_DEEP);
    let any = nested(b"\x0a\x14/google.protobuf.Any\x12");
    assert_eq!(protobuf("message M { optional google.protobuf.Any a = 2; }", &any), TOO_DEEP);
    let wrapper = "package google.protobuf; message Struct { optional Struct s = 1; }";
    assert_eq!(protobuf(wrapper, &[]), TOO_DEEP);
    let map = "message M { option map_entry = true; optional bool k = 1; repeated M v = 2; }";
    assert_eq!(protobuf(map, &nested(b"\x12")), TOO_DEEP);
    assert_eq!(raw_protobuf(&[0x0b].repeat(100_000), ALL), TOO_DEEP);
    assert_eq!(guess(&nested(b"\x0a"), ALL).text.matches('{').count(), MAX_DEPTH);
    assert!(raw_protobuf(&[8, 1].repeat(MAX_FIELDS + 1), ALL).is_err());
}

#[test]
fn long_and_deep_schemas_leave_the_stack_alone() {
    let many = |text: &str| text.repeat(100_000 / text.len());
    let deep = many("[") + &many("]");
    assert!(compile("AVRO", &deep).is_err());
    assert_eq!(guess(deep.as_bytes(), 10).format, Format::Json);
    for invalid in [
        many("message M {"),
        many("extend M { optional group G = 1 {"),
        format!("message M {{ {}", many("oneof o { group G = 1 {")),
        format!("package {}a;", many("a.")),
        format!("extend {}a {{ {} }}", many("a. /**/"), many("optional M m = 1;")),
        many("a"),
        ";".repeat(MAX_PROTO_FILE_BYTES + 1),
    ] {
        let error = compile("PROTOBUF", &invalid).err().expect(&invalid[..40]);
        assert!(error.to_string().len() < 2 * MAX_ERROR_BYTES);
    }
    for valid in [
        format!("option (o) = {{ {} {} }};", "a{".repeat(30_000), "}".repeat(30_000)),
        format!("// {}", many("ä")),
        format!("/* {} */", many("*ä")),
        format!("option o = '{}';", many("ä\\n")),
        many(" \n"),
        format!("message M {{ extensions {}1 [{}a=1]; }}", many("1, "), many("a=1,")),
    ] {
        assert_eq!(compile("PROTOBUF", &valid).err(), None);
    }
}

#[test]
fn references_end_also_if_they_form_a_circle_or_go_on() {
    let fetch = |step: i32, schema: &str| {
        let answer = |version: i32| {
            let next = json!({"name": "n", "subject": "s", "version": version + step});
            json!({"schema": schema, "references": [next]}).to_string()
        };
        let mut sources = Sources::new(answer(1).as_bytes())?;
        while let Some(reference) = sources.missing() {
            sources.add(reference.clone(), answer(reference.version).as_bytes())?;
        }
        Ok::<_, DecodeError>(())
    };
    assert_eq!(fetch(0, ""), Ok(()));
    assert!(fetch(1, "").unwrap_err().to_string().ends_with("references"));
    assert!(fetch(1, &" ".repeat(100_000)).unwrap_err().to_string().ends_with("bytes"));
}

/// The parser goes on after an error, which must neither panic nor loop.
#[test]
fn a_proto_file_with_a_wrong_word_is_read_or_refused() {
    let file = "package p ; option o = { a : 1 } ; message M { map < bool , E > m = 1 ; \
                oneof o { group G = 2 { } } reserved 3 to 4 ; extensions 9 to max ; \
                enum E { A = - 1 ; } } service S { rpc f ( M ) returns ( M ) ; }";
    let words = Vec::from_iter(file.split(' '));
    for at in 0..words.len() {
        for wrong in ["", "{", "}", "'", "@", "//", "import", "2147483647", "9223372036854775808"] {
            let damaged = [&words[..at], &[wrong], &words[at + 1..]].concat().join(" ");
            if let Ok(decoded) = protobuf(&damaged, b"\x0a\0\x13\x14") {
                assert!(json(decoded.text.as_bytes(), ALL).is_ok(), "{damaged}");
            }
        }
    }
    assert_eq!(protobuf(file, b"\x13\x14").unwrap().text, r#"{"g":{}}"#);
}
