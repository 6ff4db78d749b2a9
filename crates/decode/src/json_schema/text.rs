//! The text of a JSON Schema as Confluent's registry reads and prints it, with the library Jackson.
//! The printed text decides the id and the GUID of a schema, so each byte must be the same.

use crate::document::{Json, Style, jackson};

/// The words for numbers that JSON lacks, and the strings that Jackson prints for them.
const NON_FINITE: [(&str, &str); 6] = [
    ("NaN", "\"NaN\""),
    ("Infinity", "\"Infinity\""),
    ("+Infinity", "\"Infinity\""),
    ("+INF", "\"Infinity\""),
    ("-Infinity", "\"-Infinity\""),
    ("-INF", "\"-Infinity\""),
];

/// Turns what Jackson reads into standard JSON: quotes the words above, and drops the text after the schema.
pub fn standard_json(text: &str) -> String {
    let mut result = String::with_capacity(text.len());
    let mut depth = 0_usize;
    let mut rest = text;
    while let Some(first) = rest.chars().next() {
        let is_word = |char: char| char.is_alphanumeric() || matches!(char, '+' | '-');
        let length = match first {
            '"' => string_length(rest),
            _ if is_word(first) => rest.find(|char| !is_word(char)).unwrap_or(rest.len()),
            _ => first.len_utf8(),
        };
        let (token, after) = rest.split_at(length);
        let non_finite = NON_FINITE.iter().find(|(word, _)| *word == token);
        result.push_str(non_finite.map_or(token, |(_, string)| string));
        rest = after;
        match first {
            '{' | '[' => depth += 1,
            '}' | ']' => depth = depth.saturating_sub(1),
            _ => {}
        }
        if depth == 0 && !first.is_whitespace() {
            break;
        }
    }
    result
}

/// The bytes of the string at the start of `text`, with its quotes.
fn string_length(text: &str) -> usize {
    let mut is_escaped = true;
    let end = text.bytes().position(|byte| {
        let is_end = byte == b'"' && !is_escaped;
        is_escaped = byte == b'\\' && !is_escaped;
        is_end
    });
    end.map_or(text.len(), |end| end + 1)
}

/// The schema without spaces. A repeated name keeps its first position and its last value.
pub fn print(json: Json, style: Style) -> String {
    let mut text = String::new();
    let write_number = |number: Json, text: &mut String| {
        let written = number.raw();
        text.push_str(big_decimal(written).as_deref().unwrap_or(written));
    };
    jackson::write(json, style != Style::Compact, write_number, &mut text);
    text
}

/// A number as Java's `BigDecimal` prints it, such as `1E+2` for `1e2`. `None` if the exponent is too large for Java.
fn big_decimal(number: &str) -> Option<String> {
    let (mantissa, exponent) = number.split_once(['e', 'E']).unwrap_or((number, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all_digits = [whole, fraction].concat();
    let digits = all_digits.trim_start_matches(['-', '0']);
    let sign = if number.starts_with('-') && !digits.is_empty() { "-" } else { "" };
    let digits = if digits.is_empty() { "0" } else { digits };
    let scale = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let magnitude = digits.len() as i64 - 1 - scale;
    let (digits, decimals, suffix) = match usize::try_from(scale) {
        Ok(decimals) if magnitude >= -6 => {
            let zeros = "0".repeat((decimals + 1).saturating_sub(digits.len()));
            (zeros + digits, decimals, String::new())
        }
        _ => (digits.to_owned(), digits.len() - 1, format!("E{magnitude:+}")),
    };
    let (whole, fraction) = digits.split_at(digits.len() - decimals);
    let point = if fraction.is_empty() { "" } else { "." };
    Some([sign, whole, point, fraction, &suffix].concat())
}
