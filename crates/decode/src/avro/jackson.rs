//! Reads and prints the values in a schema as Java does with its JSON library Jackson.
//!
//! For example, `1.50` becomes `1.5`, `1e7` becomes `1.0E7`, and `"\u00e4"` becomes `"ä"`.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::fmt::{LowerExp, Write};
use std::str::FromStr;

use super::schema::{Field, Schema, Type};
use crate::document::{Json, Shape};

/// A name and a value of an object.
pub type Member<'a> = (Cow<'a, str>, Json<'a>);

/// Whether a value is a number without a fraction and an exponent. So `1.0` is no integer.
pub fn is_integer(json: Json) -> bool {
    json.is(Shape::Number) && !json.raw().contains(['.', 'e', 'E'])
}

/// The value of an integer within the range of `T`.
pub fn integer<T: FromStr>(json: Json) -> Option<T> {
    is_integer(json).then(|| json.raw().parse().ok())?
}

/// The default of a `float` or `double` field that is written as a string, such as `"0.0"`.
pub fn quoted_default(schema: &Schema, field: &Field) -> Option<f64> {
    let place =
        field.default.filter(|_| matches!(schema.types[field.id], Type::Float | Type::Double));
    parse_double(&schema.json(place?).string()?)
}

/// Java's `Double.parseDouble`, without its hexadecimal notation.
fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|char| char <= ' ');
    if matches!(text.strip_prefix(['+', '-']).unwrap_or(text), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    number
        .ends_with(|char: char| char.is_ascii_digit() || char == '.')
        .then(|| number.parse().ok())?
}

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

pub fn write_value(json: Json, is_sorted: bool, text: &mut String) {
    match json.shape() {
        Shape::Object => {
            text.push('{');
            for (name, value) in members(json, is_sorted) {
                write_key(&name, text);
                write_value(value, is_sorted, text);
            }
            text.push('}');
        }
        Shape::Array => {
            text.push('[');
            for element in json.children() {
                write_comma(text);
                write_value(element, is_sorted, text);
            }
            text.push(']');
        }
        Shape::String => write_string(&json.text(), text),
        Shape::Number if json.raw() == "-0" => text.push('0'),
        Shape::Number if !is_integer(json) => write_double(double(json), text),
        _ => text.push_str(json.raw()),
    }
}

/// The nearest `double` to a number.
pub fn double(json: Json) -> f64 {
    if json.raw() == "-0" { 0.0 } else { json.raw().parse().unwrap_or(f64::NAN) }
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

/// Prints as `Double.toString` does from Java 19 on. What JSON has no number for becomes a string.
pub fn write_double(number: f64, text: &mut String) {
    let size = number.abs();
    if number.is_nan() {
        text.push_str("\"NaN\"");
    } else if number.is_infinite() {
        text.push_str(if number < 0.0 { "\"-Infinity\"" } else { "\"Infinity\"" });
    } else if size == 0.0 || (1e-3..1e7).contains(&size) {
        let digits = number.to_string();
        text.extend([digits.as_str(), if digits.contains('.') { "" } else { ".0" }]);
    } else {
        text.push_str(&scientific(number).replace('e', "E"));
    }
}

/// The `double` that Java reads from its own print of a number as a `float`.
pub fn through_float(number: f64) -> f64 {
    scientific(number as f32).parse().unwrap_or(number)
}

/// The fewest digits that identify a number, but at least two.
fn scientific(number: impl LowerExp) -> String {
    let shortest = format!("{number:e}");
    if shortest.contains('.') { shortest } else { format!("{number:.1e}") }
}
