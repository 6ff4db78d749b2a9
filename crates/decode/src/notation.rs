//! Times and decimals as people write them. `None` means that a value has no such notation; the
//! caller then shows it as it is stored.

pub mod read;

use std::ops::Range;

use millrace_model::Timestamp;

use crate::limits::MAX_DECIMAL_BYTES;

pub const NANOS_PER_SECOND: i64 = 1_000_000_000;
const SECONDS_PER_DAY: i64 = 86_400;

/// The years 1 to 9999, in seconds since 1970.
const CALENDAR: Range<i64> = -62_135_596_800..253_402_300_800;

/// `2026-12-21T06:30:00.250`, without a zone.
pub fn date_time(seconds: i64, nanos: i64) -> Option<String> {
    let utc = CALENDAR.contains(&seconds).then(|| Timestamp(seconds * 1_000).to_utc())?;
    Some(format!("{}{}", utc.trim_end_matches('Z'), fraction(nanos)?))
}

/// `2026-12-21`, from the days since 1970.
pub fn date(days: i64) -> Option<String> {
    Some(date_time(days.checked_mul(SECONDS_PER_DAY)?, 0)?.split_once('T')?.0.to_owned())
}

/// `06:30:00.250`, from the time since midnight.
pub fn time(seconds: i64, nanos: i64) -> Option<String> {
    let whole = date_time(seconds, nanos).filter(|_| (0..SECONDS_PER_DAY).contains(&seconds))?;
    Some(whole.split_once('T')?.1.to_owned())
}

/// `-1.500s`, from two numbers with the same sign.
pub fn duration(seconds: i64, nanos: i64) -> Option<String> {
    let fraction =
        fraction(nanos.checked_abs()?).filter(|_| seconds.signum() * nanos.signum() >= 0)?;
    let sign = if seconds < 0 || nanos < 0 { "-" } else { "" };
    Some(format!("{sign}{}{fraction}s", seconds.unsigned_abs()))
}

/// Nothing, or a point and three, six or nine digits.
fn fraction(nanos: i64) -> Option<String> {
    let text = (0..NANOS_PER_SECOND).contains(&nanos).then(|| format!(".{nanos:09}"))?;
    Some(text.trim_end_matches("000").trim_end_matches('.').to_owned())
}

/// `-12.50`, from a big-endian number in two's complement and the count of digits after the point.
pub fn decimal(unscaled: &[u8], scale: i64) -> Option<String> {
    let is_negative = *unscaled.first().filter(|_| unscaled.len() <= MAX_DECIMAL_BYTES)? >= 0x80;
    let mut digits = vec![0];
    for byte in unscaled {
        multiply_add(&mut digits, 256, u32::from(if is_negative { !byte } else { *byte }));
    }
    multiply_add(&mut digits, 1, is_negative.into());
    let digits =
        String::from_iter(digits.iter().rev().filter_map(|digit| char::from_digit(*digit, 10)));
    let sign = if is_negative { "-" } else { "" };
    Some(match u8::try_from(scale).map(usize::from) {
        Ok(0) => format!("{sign}{digits}"),
        Ok(scale) => {
            let padded = format!("{digits:0>width$}", width = scale + 1);
            let (whole, fraction) = padded.split_at(padded.len() - scale);
            format!("{sign}{whole}.{fraction}")
        }
        Err(_) => format!("{sign}{digits}E{:+}", scale.checked_neg()?),
    })
}

/// Multiplies a number, whose decimal digits begin with the lowest, and adds `carry`.
fn multiply_add(digits: &mut Vec<u32>, factor: u32, mut carry: u32) {
    for digit in digits.iter_mut() {
        carry += *digit * factor;
        *digit = carry % 10;
        carry /= 10;
    }
    while carry > 0 {
        digits.push(carry % 10);
        carry /= 10;
    }
}

/// Five groups of hexadecimal digits.
pub fn uuid(number: u128) -> String {
    let hex = format!("{number:032x}");
    [&hex[..8], &hex[8..12], &hex[12..16], &hex[16..20], &hex[20..]].join("-")
}

/// `userName`, from the path `user_name` of a Protobuf `FieldMask`.
pub fn field_path(path: &str) -> Option<String> {
    let mut text = String::new();
    let mut chars = path.chars();
    while let Some(char) = chars.next() {
        text.push(if char == '_' { chars.next()?.to_ascii_uppercase() } else { char });
    }
    let is_name = |char: char| char.is_ascii_alphanumeric() || char == '.';
    (!text.is_empty() && text.chars().all(is_name) && read::field_path(&text) == path)
        .then_some(text)
}
