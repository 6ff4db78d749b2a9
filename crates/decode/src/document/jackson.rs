//! Prints JSON as Java's library Jackson does. Confluent's registry prints Avro and JSON schemas with
//! it, and the printed text decides the id and the GUID of a schema.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::Write;

use super::{Json, Shape};

/// A name and a value of an object.
pub type Member<'a> = (Cow<'a, str>, Json<'a>);

/// The members of an object. A repeated name keeps its first position and gets its last value.
pub fn members(json: Json<'_>, is_sorted: bool) -> Vec<Member<'_>> {
    let mut values: BTreeMap<_, _> = json.by_name();
    let mut members =
        Vec::from_iter(json.members().filter_map(|(key, _)| values.remove_entry(&key.text())));
    if is_sorted {
        members.sort_by(|(left, _), (right, _)| left.encode_utf16().cmp(right.encode_utf16()));
    }
    members
}

/// Separates what follows from the previous element or member, if there is one.
pub fn write_comma(text: &mut String) {
    if !text.ends_with(['{', '[']) {
        text.push(',');
    }
}

/// Begins a member of the object that is open at the end of `text`.
pub fn write_key(name: &str, text: &mut String) {
    write_comma(text);
    write_string(name, text);
    text.push(':');
}

/// Prints a value without spaces. How Jackson prints a number depends on the format of the schema.
pub fn write(json: Json, is_sorted: bool, write_number: fn(Json, &mut String), text: &mut String) {
    match json.shape() {
        Shape::Object => {
            text.push('{');
            for (name, value) in members(json, is_sorted) {
                write_key(&name, text);
                write(value, is_sorted, write_number, text);
            }
            text.push('}');
        }
        Shape::Array => {
            text.push('[');
            for element in json.children() {
                write_comma(text);
                write(element, is_sorted, write_number, text);
            }
            text.push(']');
        }
        Shape::String => write_string(&json.text(), text),
        Shape::Number => write_number(json, text),
        Shape::Null | Shape::Boolean => text.push_str(json.raw()),
    }
}

pub fn write_string(string: &str, text: &mut String) {
    text.push('"');
    for char in string.chars() {
        match char {
            '"' | '\\' => text.extend(['\\', char]),
            '\u{8}' => text.push_str("\\b"),
            '\t' => text.push_str("\\t"),
            '\n' => text.push_str("\\n"),
            '\u{c}' => text.push_str("\\f"),
            '\r' => text.push_str("\\r"),
            ..' ' => write!(text, "\\u{:04X}", u32::from(char)).expect("a string takes any text"),
            _ => text.push(char),
        }
    }
    text.push('"');
}
