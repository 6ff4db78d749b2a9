//! Writes JSON anew, so that its bytes do not depend on the client's library (GATE-20).
//!
//! It works on the text: no tree is built, and members keep their order.

use std::ops::Range;

use serde_json::value::RawValue;

/// Why [`compact`] refuses a key.
pub const REPEATED_MEMBER: &str = "has two members of the same name";

/// The part of a record that the JSON becomes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Role {
    /// It gets the bytes that Jackson writes in Confluent's proxy.
    Key,
    /// Its numbers stay as they are written, and its strings get the fewest escapes.
    Value,
}

/// The names of the members of all open objects, as places in the output.
#[derive(Default)]
struct Members {
    names: Vec<Range<usize>>,
    /// For each open object, where its part of `names` begins.
    objects: Vec<usize>,
    last_string: Range<usize>,
}

/// The JSON without white space, in one notation. `None` for a key that repeats a member.
pub fn compact(json: &RawValue, role: Role) -> Option<String> {
    let mut rest = json.get();
    let mut out = String::with_capacity(rest.len());
    let mut members = Members::default();
    while let Some(first) = rest.bytes().next() {
        let length = match first {
            b'"' => string_length(rest),
            b'-' | b'0'..=b'9' => {
                rest.bytes().take_while(|byte| b"0123456789+-.eE".contains(byte)).count()
            }
            _ => 1,
        };
        let (token, behind) = rest.split_at(length);
        let rewritten = match (first, role) {
            (b'"', Role::Key) => key_string(token),
            (b'"', Role::Value) if token.contains('\\') => value_string(token),
            (b'-' | b'0'..=b'9', Role::Key) => key_number(token),
            _ => None,
        };
        let start = out.len();
        out.push_str(rewritten.as_deref().unwrap_or_else(|| token.trim_ascii()));
        if role == Role::Key && !members.note_token(&out, start) {
            return None;
        }
        rest = behind;
    }
    Some(out)
}

impl Members {
    /// Notes the last token of `out`. Returns false if it closes an object that repeats a name.
    fn note_token(&mut self, out: &str, start: usize) -> bool {
        match out.as_bytes().get(start) {
            Some(b'{') => self.objects.push(self.names.len()),
            Some(b'"') => self.last_string = start..out.len(),
            Some(b':') => self.names.push(self.last_string.clone()),
            Some(b'}') => {
                let first = self.objects.pop().unwrap_or_default();
                let mut names = Vec::from_iter(self.names.drain(first..).map(|name| &out[name]));
                names.sort_unstable();
                return names.windows(2).all(|pair| pair[0] != pair[1]);
            }
            _ => {}
        }
        true
    }
}

/// The length of the string with which `text` begins, with its quotes.
fn string_length(text: &str) -> usize {
    let mut place = 1;
    loop {
        match text.as_bytes().get(place) {
            Some(b'"') => return place + 1,
            Some(b'\\') => place += 2,
            Some(_) => place += 1,
            None => return text.len(),
        }
    }
}

/// `None` for a string with half a surrogate pair, which UTF-8 cannot hold.
fn value_string(token: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<String>(token).ok()?).ok()
}

/// A string as Jackson writes it.
fn key_string(token: &str) -> Option<String> {
    let mut out = String::with_capacity(token.len());
    let mut rest = token;
    loop {
        let (plain, escaped) = rest.split_once('\\').unwrap_or((rest, ""));
        plain.encode_utf16().for_each(|unit| push_unit(&mut out, unit));
        if escaped.is_empty() {
            return Some(out);
        }
        let (escape, behind) =
            escaped.split_at_checked(if escaped.starts_with('u') { 5 } else { 1 })?;
        match escape.strip_prefix('u') {
            Some("0022") => out.push_str("\\\""),
            Some(digits) => push_unit(&mut out, u16::from_str_radix(digits, 16).ok()?),
            None if escape == "/" => out.push('/'),
            None => out.extend(["\\", escape]),
        }
        rest = behind;
    }
}

/// Adds a unit of UTF-16. Control characters, backslashes and surrogates are escaped.
fn push_unit(out: &mut String, unit: u16) {
    match char::from_u32(unit.into()) {
        Some('\u{8}') => out.push_str("\\b"),
        Some('\t') => out.push_str("\\t"),
        Some('\n') => out.push_str("\\n"),
        Some('\u{c}') => out.push_str("\\f"),
        Some('\r') => out.push_str("\\r"),
        Some('\\') => out.push_str("\\\\"),
        Some(plain) if plain >= ' ' => out.push(plain),
        _ => out.extend(["\\u", format!("{unit:04X}").as_str()]),
    }
}

/// A number as Jackson writes it. `None` for a whole number that stays as it is.
fn key_number(token: &str) -> Option<String> {
    if token == "-0" {
        return Some("0".to_owned());
    }
    token.find(['.', 'e', 'E'])?;
    let (sign, unsigned) = token.split_at(usize::from(token.starts_with('-')));
    let number: f64 = unsigned.parse().ok()?;
    if number.is_infinite() {
        return Some(format!("\"{sign}Infinity\""));
    }
    // Java's `Double.toString` takes the fewest digits that name the number, but at least two.
    let shortest = format!("{number:e}");
    let text = if shortest.contains('.') { shortest } else { format!("{number:.1e}") };
    let (mantissa, exponent) = text.split_once('e')?;
    let digits = mantissa.trim_end_matches('0').replace('.', "");
    let power: i32 = exponent.parse().ok()?;
    let with_point = |before: usize| {
        let (left, right) = digits.split_at(before.min(digits.len()));
        format!("{sign}{left:0<before$}.{right:0<1}")
    };
    Some(match power {
        -3..0 => format!("{sign}0.{}{digits}", "0".repeat((-power - 1) as usize)),
        0..7 => with_point(power as usize + 1),
        _ => format!("{}E{power}", with_point(1)),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn equal_json_gives_equal_bytes() {
        for (given, expected) in [
            ("{\n \"b\" : [true, null ],\t\"a\": \" \" }", r#"{"b":[true,null],"a":" "}"#),
            (r#"["M\u00fcller\/", "\u000a\"\\", "\ud83d"]"#, r#"["Müller/","\n\"\\","\uD83D"]"#),
            ("[1.50, 15e-1, 1e2, -0.00, 1e-07, 0.0010]", "[1.5,1.5,100.0,-0.0,1.0E-7,0.001]"),
            ("[12345678901234567890123, 12345678.5]", "[12345678901234567890123,1.23456785E7]"),
        ] {
            assert_eq!(compact(serde_json::from_str(given).unwrap(), Role::Key).unwrap(), expected);
        }
    }
}
