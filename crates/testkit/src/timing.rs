//! Limits on real time.
//!
//! On a busy machine, any process can stand still for a second. So these limits count only with
//! `MILLRACE_TEST_TIMED=1`, which `tests/run quiet` sets. A test must also wait for the state that it expects.

use std::time::Duration;

/// Checks that `what` took less than `limit`, if this run checks limits on real time.
///
/// # Panics
/// When it took longer in such a run.
#[track_caller]
pub fn expect_below(what: &str, took: Duration, limit: Duration) {
    let is_timed = std::env::var("MILLRACE_TEST_TIMED").is_ok_and(|value| value == "1");
    assert!(took < limit || !is_timed, "{what} took {took:?}; the limit is {limit:?}");
}
