//! Writes JSON anew, so that its bytes do not depend on the client's library (GATE-20).
//!
//! It works on the text: no tree is built, members keep their order, and no number loses a digit.

use serde_json::value::RawValue;

/// What becomes of numbers with a fraction or an exponent.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Numbers {
    /// For values, in which `1.50` may say more than `1.5`.
    AsWritten,
    /// For keys: the notation of Java's doubles.
    Uniform,
}

/// The JSON without white space, and with only the escapes that are needed.
pub fn compact(json: &RawValue, numbers: Numbers) -> String {
    let mut rest = json.get();
    let mut out = String::with_capacity(rest.len());
    while let Some(first) = rest.bytes().next() {
        let length = match first {
            b'"' => string_length(rest),
            b'-' | b'0'..=b'9' => {
                rest.bytes().take_while(|byte| b"0123456789+-.eE".contains(byte)).count()
            }
            _ => 1,
        };
        let (token, behind) = rest.split_at(length);
        let rewritten = match first {
            b'"' if token.contains('\\') => uniform_string(token),
            b'-' | b'0'..=b'9' if numbers == Numbers::Uniform => uniform_number(token),
            _ => None,
        };
        out.push_str(rewritten.as_deref().unwrap_or_else(|| token.trim_ascii()));
        rest = behind;
    }
    out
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
fn uniform_string(token: &str) -> Option<String> {
    serde_json::to_string(&serde_json::from_str::<String>(token).ok()?).ok()
}

/// `None` for a whole number, and for an exponent beyond 32 bits.
fn uniform_number(token: &str) -> Option<String> {
    token.find(['.', 'e', 'E'])?;
    let (sign, unsigned) = token.split_at(usize::from(token.starts_with('-')));
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let all = [whole, fraction].concat();
    let Some(zeros) = all.find(|digit| digit != '0') else { return Some(format!("{sign}0.0")) };
    let digits = all.trim_matches('0');
    let power = i64::from(exponent.parse::<i32>().ok()?) + whole.len() as i64 - zeros as i64 - 1;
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
            (r#"["M\u00fcller\/", "\u000a\"\\", "\ud83d"]"#, r#"["Müller/","\n\"\\","\ud83d"]"#),
            ("[1.50, 15e-1, 1e2, -0.00, 1e-07, 0.0010]", "[1.5,1.5,100.0,-0.0,1.0E-7,0.001]"),
            ("[12345678901234567890123, 12345678.5]", "[12345678901234567890123,1.23456785E7]"),
        ] {
            assert_eq!(compact(serde_json::from_str(given).unwrap(), Numbers::Uniform), expected);
        }
    }
}
