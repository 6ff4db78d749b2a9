//! Reads and prints the numbers in an Avro schema as Java does: `1.50` becomes `1.5`, and `1e7` becomes `1.0E7`.

use std::fmt::LowerExp;
use std::str::FromStr;

use super::schema::{Field, Schema, Type};
use crate::document::{Json, Shape, jackson};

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
pub fn parse_double(text: &str) -> Option<f64> {
    let text = text.trim_matches(|char| char <= ' ');
    if matches!(text.strip_prefix(['+', '-']).unwrap_or(text), "NaN" | "Infinity") {
        return text.parse().ok();
    }
    let number = text.strip_suffix(['f', 'F', 'd', 'D']).unwrap_or(text);
    number
        .ends_with(|char: char| char.is_ascii_digit() || char == '.')
        .then(|| number.parse().ok())?
}

/// Prints a default or the value of a property.
pub fn write_value(json: Json, is_sorted: bool, text: &mut String) {
    let write_number = |number: Json, text: &mut String| match number.raw() {
        "-0" => text.push('0'),
        digits if is_integer(number) => text.push_str(digits),
        _ => write_double(double(number), text),
    };
    jackson::write(json, is_sorted, write_number, text);
}

/// The nearest `double` to a number.
pub fn double(json: Json) -> f64 {
    if json.raw() == "-0" { 0.0 } else { json.raw().parse().unwrap_or(f64::NAN) }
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
