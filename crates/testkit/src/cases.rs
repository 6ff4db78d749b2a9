//! How many cases a random test runs, and from which seeds.
//!
//! `MILLRACE_TEST_SCALE` multiplies the cases of every such test; it is 1 by default.
//! `MILLRACE_TEST_SEED` chooses the seeds; it is 0 by default. `tests/run` hands the same number to
//! proptest, as `PROPTEST_RNG_SEED`.

use std::ops::Range;

/// The number of cases for a test that usually runs `usual`.
///
/// # Panics
/// When a variable is not a number, or the product does not fit.
pub fn count(usual: u32) -> u32 {
    let scale = number("MILLRACE_TEST_SCALE").unwrap_or(1);
    usual.checked_mul(scale).expect("MILLRACE_TEST_SCALE is too large")
}

/// One seed for each case of a test that usually runs `usual`. Two values of `MILLRACE_TEST_SEED`
/// have no seed in common.
///
/// # Panics
/// As [`count`].
pub fn seeds(usual: u32) -> Range<u64> {
    let first = seed();
    first..first + u64::from(count(usual))
}

/// The seed of a test that draws all its cases from one sequence.
///
/// # Panics
/// When `MILLRACE_TEST_SEED` is not a number.
pub fn seed() -> u64 {
    u64::from(number("MILLRACE_TEST_SEED").unwrap_or(0)) << 32
}

/// Whether this run includes the variants of tests, as `tests/run quiet` does with `MILLRACE_TEST_VARIANTS=all`.
pub fn with_variants() -> bool {
    std::env::var("MILLRACE_TEST_VARIANTS").is_ok_and(|value| value == "all")
}

fn number(name: &str) -> Option<u32> {
    let text = std::env::var(name).ok()?;
    let number = text.parse();
    Some(number.unwrap_or_else(|_| panic!("{name} is '{text}'; it must be a number below 2^32")))
}
