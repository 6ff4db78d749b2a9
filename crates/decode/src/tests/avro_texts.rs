//! The stored text, the normal form and the identities of Avro schemas.

use serde_json::{Value, json};

use super::define;
use crate::SchemaType::Avro;
use crate::*;

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","namespace":"a","fields":[{fields}]}}"#)
}

/// A record with one field, which has these attributes after its name.
fn with_field(attributes: &str) -> String {
    record(&format!(r#"{{"name":"f",{attributes}}}"#))
}

/// The cells of each line, with the one before in place of `=`.
fn rows(table: &str) -> impl Iterator<Item = Vec<&str>> {
    table.lines().map(|line| {
        let mut cells = Vec::new();
        for cell in line.split(" | ").map(str::trim) {
            cells.push(if cell == "=" { cells[cells.len() - 1] } else { cell });
        }
        cells
    })
}

#[test]
fn a_field_is_stored_and_normalized_as_by_confluent() {
    let table = r#""type":"double","default":1.50 | "type":"double","default":1.5 | =
        "type":"double","default":" 1e7d" | "type":"double","default":1.0E7 | =
        "type":"double","default":5e-324 | "type":"double","default":4.9E-324 | =
        "type":"float","default":16777217 | = | "type":"float","default":1.6777216E7
        "type":"bytes","default":"\u001f\u0100" | "type":"bytes","default":"\u001FĀ" | "type":"bytes","default":"\u001F?"
        "type":["double","null"],"default":"NaN" | = | "type":["double","null"]
        "type":["null","int"],"default":1 | = | "type":["null","int"]
        "doc":null,/* a */"order":"IGNORE","type":{"type":"int","doc":""} | "type":"int","order":"ignore" | =
        "type":"int","y":1,"x":{"b":1,"a":-0},"y":2 | "type":"int","y":2,"x":{"b":1,"a":0} | "type":"int","x":{"a":0,"b":1},"y":2
        "type":{"type":"int","a":1,"logicalType":"date"} | = | "type":{"type":"int","logicalType":"date","a":1}
        "type":{"type":"long","logicalType":"date","a":1} | = | "type":{"type":"long","a":1,"logicalType":"date"}
        "type":{"type":"fixed","name":"F","namespace":"","size":1} | = | "type":{"type":"fixed","name":"F","size":1}
        "type":{"type":"error","name":"E","doc":"","fields":[],"aliases":["Y","X"]} | = | "type":{"type":"record","name":"E","fields":[],"aliases":["X","Y"]}"#;
    for row in rows(table) {
        let schema = define(Avro, &with_field(row[0]));
        assert_eq!([schema.text(), schema.normal_form()], [with_field(row[1]), with_field(row[2])]);
    }
}

#[test]
fn two_fields_are_the_same_now_and_in_release_0_4() {
    let table = r#""type":"double","default":1.5 | "type":"double","default":1.50 | true | false
        "type":"double","default":0 | "type":"double","default":0.0 | false | true
        "type":"int" | "type":{"type":"int","doc":"a"} | true | false
        "type":"int" | "type":{"type":"int"},"order":"ascending","aliases":[] | true | true
        "type":"int","aliases":["a","b"],"x":1,"y":2 | "y":2,"x":1,"aliases":["b","a"],"type":"int" | true | true
        "type":["R"] | "type":[{"type":"a.R"}] | true | true
        "type":"int","doc":"a" | "type":"int","doc":"b" | false | false
        "type":"int","aliases":["a"] | "type":"int" | false | false
        "type":["null","int"],"default":1 | "type":["null","int"] | false | false"#;
    for row in rows(table) {
        let [left, right] = [0, 1].map(|cell| define(Avro, &with_field(row[cell])));
        let is_same = [Definition::identity, Definition::legacy_identity]
            .map(|identity| (identity(&left) == identity(&right)).to_string());
        assert_eq!(is_same, row[2..], "{row:?}");
    }
}

#[test]
fn a_schema_with_references_is_the_schema_that_is_written_out() {
    let inner = r#"{"type":"enum","name":"E","symbols":["A"]}"#;
    let part =
        format!(r#"{{"type":"record","name":"P","fields":[{{"name":"e","type":{inner}}}]}}"#);
    let both = |part: &str, inner: &str| {
        record(&format!(r#"{{"name":"p","type":{part}}},{{"name":"e","type":{inner}}}"#))
    };
    let with_reference = |text: &str, part: &str| {
        let part = part.replace(r#""P""#, r#""a.P""#);
        Definition::parse(Avro, text, &[Referenced { name: "a.P", text: &part }])
    };
    let written_out = define(Avro, &both(&part, r#""E""#));
    let schema = with_reference(&both(r#""P""#, r#""E""#), &part).unwrap();
    // Only the top of a reference stays a name.
    assert_eq!(schema.text(), both(r#""P""#, inner));
    assert_eq!(schema.identity(), written_out.identity());
    assert_eq!(with_reference(schema.text(), &part).unwrap().identity(), written_out.identity());
    let other = part.replace(r#""A""#, r#""B""#);
    let changed = with_reference(&both(r#""P""#, r#""E""#), &other).unwrap();
    assert_ne!(changed.identity(), written_out.identity());
    assert!(with_reference(schema.text(), &other).is_err());
}

#[test]
fn a_schema_stays_as_written_if_its_print_could_not_be_read() {
    let link = |index: usize| {
        let fields = [json!({"name": "f", "type": ["null", format!("r{}", index + 1)]})];
        json!({"type": "record", "name": format!("r{index}"), "fields": fields[..usize::from(index < 5_000)]})
    };
    let chain = Value::from_iter((0..=5_000).map(link)).to_string();
    let fixed = |size: u8| {
        format!(r#"{{"name":"f{size}","type":{{"size":{size},"type":"fixed","name":"F"}}}}"#)
    };
    let conflict = record(&[fixed(1), fixed(2)].join(","));
    let growing = format!(r#"{{"x":[{}1],"type":"int"}}"#, "1e6,".repeat(200_000));
    for text in [chain, conflict, growing] {
        let schema = Definition::parse_stored(Avro, &text, &[]).unwrap();
        assert!(schema.text() == text && schema.normal_form() == text, "{}", &text[..30]);
        assert!(schema.identity().len() < 3 * text.len());
    }
}

#[test]
fn a_loose_default_is_written_or_named_in_the_error() {
    let encode = |attributes: &str, json: &str| {
        let schema = define(Avro, define(Avro, &with_field(attributes)).text());
        let bytes = schema.encode(&schema.prefix(1, None)?, json.as_bytes(), Notation::Plain)?;
        schema.to_json(None, &bytes, Notation::Plain)
    };
    assert_eq!(encode(r#""type":"double","default":"2.5""#, "{}").unwrap(), r#"{"f":2.5}"#);
    let no_symbol = r#""type":{"type":"enum","name":"E","symbols":["A"]},"default":"B""#;
    assert_eq!(encode(no_symbol, r#"{"f":"A"}"#).unwrap(), r#"{"f":"A"}"#);
    let too_short = r#""type":{"type":"fixed","name":"F","size":2},"default":"a""#;
    for attributes in [no_symbol, too_short] {
        let error = encode(attributes, "{}").unwrap_err().0;
        assert!(error.starts_with("at /: the field f is missing, and its default"), "{error}");
    }
}
