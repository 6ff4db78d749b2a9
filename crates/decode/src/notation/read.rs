//! Reads the notations that the decoders write. `None` means that a text is not in the notation.

use base64::Engine;
use base64::engine::general_purpose::{STANDARD_NO_PAD, URL_SAFE_NO_PAD};

use super::SECONDS_PER_DAY;
use crate::limits::MAX_DECIMAL_BYTES;

fn digits(text: &str) -> Option<i64> {
    text.parse().ok().filter(|_| text.bytes().all(|byte| byte.is_ascii_digit()))
}

/// The days since 1970. The calendar of the writing side confirms an estimate.
pub fn date(text: &str) -> Option<i64> {
    let years = digits(text.get(..4)?)? - 1970;
    let months = digits(text.get(5..7)?)? - 1;
    let estimate = years * 3_652_425 / 10_000 + months * 304 / 10 + digits(text.get(8..10)?)? - 1;
    let mut near = [0, 1, -1, 2, -2, 3, -3, 4, -4, 5, -5].into_iter().map(|off| estimate + off);
    near.find(|days| super::date(*days).is_some_and(|written| written == text))
}

/// The seconds and nanoseconds since midnight.
pub fn time(text: &str) -> Option<(i64, i64)> {
    let (clock, second) = text.rsplit_once(':')?;
    let (second, nanos) = seconds(second).filter(|(second, _)| *second < 60)?;
    Some((hours_and_minutes(clock)? + second, nanos))
}

fn hours_and_minutes(text: &str) -> Option<i64> {
    let (hour, minute) = text.split_once(':')?;
    let hour = digits(hour).filter(|hour| *hour < 24)?;
    Some(hour * 3_600 + digits(minute).filter(|minute| *minute < 60)? * 60)
}

/// The seconds and nanoseconds of `1.5`.
pub fn seconds(text: &str) -> Option<(i64, i64)> {
    let (whole, fraction) = text.split_once('.').unwrap_or((text, "0"));
    let missing = 9_usize.checked_sub(fraction.len())?;
    Some((digits(whole)?, digits(fraction)? * 10_i64.pow(missing as u32)))
}

/// The seconds and nanoseconds since 1970 of a time without a zone.
pub fn date_time(text: &str) -> Option<(i64, i64)> {
    let (day, clock) = text.split_once(['T', 't', ' '])?;
    let (second, nanos) = time(clock)?;
    Some((date(day)? * SECONDS_PER_DAY + second, nanos))
}

/// The seconds and nanoseconds since 1970 of a time that ends with `Z` or `+01:00`.
pub fn timestamp(text: &str) -> Option<(i64, i64)> {
    let (local, zone) = text.split_at(text.rfind(['Z', 'z', '+', '-'])?);
    let ahead = match zone.split_at(1) {
        ("Z" | "z", "") => 0,
        ("+", span) => hours_and_minutes(span)?,
        ("-", span) => -hours_and_minutes(span)?,
        _ => return None,
    };
    date_time(local).map(|(second, nanos)| (second - ahead, nanos))
}

/// The seconds and nanoseconds of `-1.5s`.
pub fn duration(text: &str) -> Option<(i64, i64)> {
    let (sign, span) = text.strip_prefix('-').map_or((1, text), |span| (-1, span));
    seconds(span.strip_suffix('s')?).map(|(second, nanos)| (sign * second, sign * nanos))
}

/// A decimal as it is stored.
pub struct Decimal {
    /// Big-endian, in two's complement.
    pub unscaled: Vec<u8>,
    pub scale: i64,
    pub precision: usize,
}

/// Reads a decimal with the given scale, or else with its own. It never rounds.
pub fn decimal(text: &str, scale: Option<i64>) -> Option<Decimal> {
    let unsigned = text.strip_prefix('-').unwrap_or(text);
    let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
    let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
    let own = fraction.len() as i64 - i64::from(exponent.parse::<i32>().ok()?);
    let scale = scale.unwrap_or(own);
    let zeros = "0".repeat(u8::try_from(scale.abs_diff(own)).ok()?.into());
    let padded = [&zeros[..], whole, fraction, if scale > own { &zeros[..] } else { "" }].concat();
    let written = padded.strip_suffix(if scale < own { &zeros[..] } else { "" })?;
    let written = (!whole.is_empty()).then(|| written.trim_start_matches('0'))?;
    let sign = if text.starts_with('-') { -1 } else { 1 };
    let mut bytes = [0; MAX_DECIMAL_BYTES + 1];
    for char in written.chars() {
        let mut carry = sign * char.to_digit(10)?.cast_signed();
        for byte in bytes.iter_mut().rev() {
            carry += i32::from(*byte) * 10;
            *byte = carry as u8;
            carry >>= 8;
        }
        if !matches!(bytes[0], 0 | 0xff) {
            return None;
        }
    }
    let spare =
        bytes.windows(2).take_while(|pair| matches!(pair, [0, ..0x80] | [0xff, 0x80..=0xff]));
    Some(Decimal { unscaled: bytes[spare.count()..].to_vec(), scale, precision: written.len() })
}

/// Either alphabet, with or without padding.
pub fn base64(text: &str) -> Option<Vec<u8>> {
    let text = text.trim_end_matches('=');
    STANDARD_NO_PAD.decode(text).or_else(|_| URL_SAFE_NO_PAD.decode(text)).ok()
}

/// Five groups of hexadecimal digits.
pub fn uuid(text: &str) -> Option<u128> {
    let number = u128::from_str_radix(&text.replace('-', ""), 16).ok()?;
    super::uuid(number).eq_ignore_ascii_case(text).then_some(number)
}

/// A number of JSON within the range of `T`, or a string for the three values that JSON lacks.
pub fn float<T: std::str::FromStr + Into<f64> + Copy>(json: &str) -> Option<T> {
    match json {
        "\"NaN\"" | "\"Infinity\"" | "\"-Infinity\"" => json.trim_matches('"').parse().ok(),
        _ => json.parse().ok().filter(|number: &T| (*number).into().is_finite()),
    }
}

/// Whether valid JSON has the escape of half a surrogate pair, which stands for no character.
pub fn has_lone_surrogate(mut json: &str) -> bool {
    let unit = |text: &str| u16::from_str_radix(text.strip_prefix("\\u")?.get(..4)?, 16).ok();
    while let Some(start) = json.find('\\') {
        let escape = &json[start..];
        let length = match unit(escape) {
            Some(0xd800..0xdc00) if matches!(unit(&escape[6..]), Some(0xdc00..0xe000)) => 12,
            Some(0xd800..0xe000) => return true,
            _ => 2,
        };
        json = &escape[length..];
    }
    false
}

/// The path of a Protobuf `FieldMask`: `userName` becomes `user_name`.
pub fn field_path(text: &str) -> String {
    let mut path = String::new();
    for char in text.chars() {
        path.extend(char.is_ascii_uppercase().then_some('_'));
        path.push(char.to_ascii_lowercase());
    }
    path
}
