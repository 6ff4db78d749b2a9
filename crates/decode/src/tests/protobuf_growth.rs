//! Protobuf files whose prints, normal forms and descriptors are much larger than their texts.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::encoding::bytes;

use super::define;
use crate::SchemaType::Protobuf;
use crate::*;

/// Whether the legacy identity is the text itself, as for a file that cannot be linked.
fn is_compared_by_text(text: &str) -> bool {
    define(Protobuf, text).legacy_identity() == text
}

#[test]
fn options_that_repeat_a_long_name_are_compared_by_their_text() {
    let long = "A".repeat(10_000);
    for (declarations, element) in [
        (format!("enum T {{ {long} = 0; }}"), "0,"),
        (format!("enum E {{ {long} = 0; }} message T {{ optional E e = 1; }}"), "{e:0},"),
    ] {
        let file = |count: usize| {
            let extension = "extend google.protobuf.FileOptions { repeated T t = 50000; }";
            format!("{declarations} {extension} option (t) = [{}];", element.repeat(count))
        };
        assert!(!is_compared_by_text(&file(100)));
        assert!(is_compared_by_text(&file(10_000)));
    }
}

#[test]
fn the_options_of_a_descriptor_share_one_limit() {
    let within = |number: u32, inner: Vec<u8>| {
        let mut outer = Vec::new();
        bytes::encode(number, &inner, &mut outer);
        outer
    };
    // Each field has the option `targets` 1,000 times, packed.
    let parse = |fields: usize| {
        let field = [b"\x0a\x01f\x18\x01".to_vec(), within(8, within(19, vec![1; 1_000]))].concat();
        let message = [b"\x0a\x01M".to_vec(), within(2, field).repeat(fields)].concat();
        Definition::parse(Protobuf, &STANDARD.encode(within(4, message)), &[])
    };
    assert!(parse(1).is_ok());
    let error = parse(200).unwrap_err();
    assert!(matches!(&error, SchemaError::TooLarge(why) if why.contains("options")), "{error}");
}

#[test]
fn the_legacy_identity_does_not_repeat_the_name_of_a_oneof() {
    let fields = String::from_iter((1..=100).map(|number| format!("bool f{number} = {number};")));
    let file = format!("message M {{ oneof {} {{ {fields} }} }}", "o".repeat(10_000));
    assert!(define(Protobuf, &file).legacy_identity().len() < 2 * file.len());
    let identity = |first: &str, second: &str| {
        let oneofs = format!("oneof {first} {{ bool x = 1; }} oneof {second} {{ bool y = 2; }}");
        define(Protobuf, &format!("message M {{ {oneofs} }}")).legacy_identity()
    };
    assert_ne!(identity("a", "b"), identity("b", "a"));
    assert_ne!(identity("a", "b"), identity("a", "c"));
}

#[test]
fn a_stored_file_whose_print_exceeds_a_limit_keeps_its_text() {
    let indented = |count: usize| {
        format!("option (x) = {}{}{};", "[".repeat(38), "1,".repeat(count), "]".repeat(38))
    };
    // The print adds a colon and a comma to each entry.
    let punctuated = |count: usize| format!("option (x) = [{}];", "{a{}b{}},".repeat(count));
    for (small, large) in
        [(indented(10_000), indented(20_000)), (punctuated(10_000), punctuated(14_000))]
    {
        let stored = |text: &str| Definition::parse_stored(Protobuf, text, &[]).unwrap();
        assert!(stored(&small).text() == define(Protobuf, &small).text());
        assert!(matches!(Definition::parse(Protobuf, &large, &[]), Err(SchemaError::TooLarge(_))));
        let schema = stored(&large);
        assert!(schema.text() == large);
        assert!(
            schema.normal_form() == large
                || Definition::parse(Protobuf, schema.normal_form(), &[]).is_ok()
        );
    }
}

#[test]
fn a_file_whose_qualified_names_exceed_a_limit_is_not_normalized() {
    let file = |count: usize, last_type: &str| {
        let fields = String::from_iter((2..count).map(|number| format!("M f{number} = {number};")));
        let package = "p".repeat(500);
        format!("syntax = 'proto3'; package {package}; message M {{ {fields} {last_type} z = 1; }}")
    };
    for (count, is_normalized) in [(200, true), (300, false), (5_000, false)] {
        let schema = define(Protobuf, &file(count, "M"));
        assert_eq!(schema.normal_form() != schema.text(), is_normalized, "{count}");
        assert!(Definition::parse(Protobuf, &file(count, "Absent"), &[]).is_err());
    }
}
