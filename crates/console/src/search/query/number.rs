//! Compares decimal numbers by their digits, so that none is rounded.

use std::cmp::Ordering;

/// The number `sign × 0.DIGITS × 10^magnitude`.
pub struct Number<'a> {
    /// -1, 0 or 1.
    sign: i8,
    magnitude: i64,
    /// Begins and ends with a digit other than 0. A point among the digits has no meaning.
    digits: &'a str,
}

impl<'a> Number<'a> {
    /// Reads a number of JSON. It may also have a plus, leading zeros, or digits on one side of its
    /// point only.
    pub fn parse(text: &'a str) -> Option<Number<'a>> {
        let unsigned = text.strip_prefix(['-', '+']).unwrap_or(text);
        let (mantissa, exponent) = unsigned.split_once(['e', 'E']).unwrap_or((unsigned, "0"));
        let exponent = i64::from(exponent.parse::<i32>().ok()?);
        let (whole, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));
        let mut all = whole.bytes().chain(fraction.bytes()).peekable();
        if all.peek().is_none() || !all.clone().all(|digit| digit.is_ascii_digit()) {
            return None;
        }
        let leading_zeros = all.take_while(|digit| *digit == b'0').count();
        let digits = mantissa.trim_matches(['0', '.']);
        if digits.is_empty() {
            return Some(Number { sign: 0, magnitude: 0, digits });
        }
        let sign = if text.starts_with('-') { -1 } else { 1 };
        Some(Number {
            sign,
            magnitude: exponent + whole.len() as i64 - leading_zeros as i64,
            digits,
        })
    }

    /// The order of the values: `1.10` is equal to `11e-1`.
    pub fn compare(&self, other: &Number<'_>) -> Ordering {
        let by_digits = || self.significant().cmp(other.significant());
        let by_size = self.magnitude.cmp(&other.magnitude).then_with(by_digits);
        self.sign.cmp(&other.sign).then(if self.sign < 0 { by_size.reverse() } else { by_size })
    }

    fn significant(&self) -> impl Iterator<Item = u8> {
        self.digits.bytes().filter(u8::is_ascii_digit)
    }
}
