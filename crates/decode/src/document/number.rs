//! Numbers of JSON as decimals, so that 0.07 is a multiple of 0.01, and large integers are exact.

use std::cmp::Ordering;
use std::fmt;

/// The digits that count. Ten times such a number fits an `i128`.
const DIGITS: u32 = 37;

/// `digits` times ten to the power of `exponent`. `digits` does not end with a zero.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub struct Number {
    digits: i128,
    exponent: i64,
}

impl Number {
    pub fn parse(text: &str) -> Option<Number> {
        let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
        let unsigned = mantissa.strip_prefix('-').unwrap_or(mantissa);
        let (whole, fraction) = unsigned.split_once('.').unwrap_or((unsigned, ""));
        // The cast saturates, so an exponent may have any length.
        let exponent = exponent.parse::<f64>().ok().filter(|_| !whole.is_empty())? as i32;
        let mut exponent = i64::from(exponent) - fraction.len() as i64;
        let mut digits = 0;
        for char in whole.chars().chain(fraction.chars()) {
            let digit = i128::from(char.to_digit(10)?);
            if digits < const { 10_i128.pow(DIGITS - 1) } {
                digits = digits * 10 + digit;
            } else {
                exponent += 1;
            }
        }
        if digits == 0 {
            return Some(Number::default());
        }
        while digits % 10 == 0 {
            digits /= 10;
            exponent += 1;
        }
        Some(Number { digits: if text.starts_with('-') { -digits } else { digits }, exponent })
    }

    pub fn is_integer(self) -> bool {
        self.exponent >= 0
    }

    pub fn integer(self) -> Option<i128> {
        self.digits.checked_mul(10_i128.checked_pow(self.exponent.try_into().ok()?)?)
    }

    /// The size of the digits, which is also the most divisions that a test of a multiple takes.
    pub fn bits(self) -> u32 {
        self.digits.abs().checked_ilog2().unwrap_or(0)
    }

    /// `divisor` is positive.
    pub fn is_multiple_of(self, divisor: Number) -> bool {
        // More tens than the divisor has bits cannot remove another factor of it.
        let tens = (self.exponent - divisor.exponent).min(divisor.bits().into());
        let rest = self.digits % divisor.digits;
        let rest = (0..tens).fold(rest, |rest, _| rest * 10 % divisor.digits);
        self.digits == 0 || tens >= 0 && rest == 0
    }

    /// The sign, the magnitude, and the digits filled up to one length.
    fn rank(self) -> (i128, i128, i128) {
        let sign = self.digits.signum();
        let length = self.digits.abs().checked_ilog10().unwrap_or(0) + 1;
        let magnitude = i128::from(self.exponent) + i128::from(length);
        (sign, sign * magnitude, self.digits * 10_i128.pow(DIGITS - length))
    }
}

impl Ord for Number {
    fn cmp(&self, other: &Number) -> Ordering {
        self.rank().cmp(&other.rank())
    }
}

impl PartialOrd for Number {
    fn partial_cmp(&self, other: &Number) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl fmt::Display for Number {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.exponent {
            zeros @ 0..=6 => write!(f, "{}{}", self.digits, &"000000"[..zeros as usize]),
            exponent => write!(f, "{}e{exponent}", self.digits),
        }
    }
}
