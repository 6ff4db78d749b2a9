//! Tells a slow caller from one that has stalled: each byte that it moves earns it time.

use std::time::Duration;

use millrace_model::limits::MIN_CLIENT_BYTES_PER_SECOND;
use tokio::time::Instant;

/// Postpones `deadline` by the time that `bytes` take at the minimum rate, but not beyond `latest`.
/// Without that bound, a caller could move much at once and then stall for hours.
pub fn postponed(deadline: Instant, bytes: usize, latest: Instant) -> Instant {
    let earned = Duration::from_secs_f64(bytes as f64 / MIN_CLIENT_BYTES_PER_SECOND as f64);
    (deadline + earned).min(latest)
}
