//! Tells a slow device from one that is stuck. Pure.
//!
//! Sockets buffer megabytes, so the gateway cannot see how far a device has read. It computes instead
//! when a device at the minimum rate would have read all that was sent.

use std::time::Duration;

use millrace_model::limits::MIN_CLIENT_BYTES_PER_SECOND;
use tokio::time::Instant;

use super::limits::{BUFFERED_BYTES, SLOW_GRACE};

/// When a device at the minimum rate would have read all that was sent to it.
pub struct Pace {
    read_at: Instant,
}

impl Pace {
    /// Nothing was sent.
    pub fn new(now: Instant) -> Pace {
        Pace { read_at: now }
    }

    /// Notes that a write of `bytes` begins. Call it only when the earlier writes are complete.
    pub fn note(&mut self, bytes: usize, now: Instant) {
        self.read_at = self.read_at.clamp(now, now + time_for(BUFFERED_BYTES)) + time_for(bytes);
    }

    /// When a device counts as stuck, if the gateway has waited for it since `since`.
    pub fn deadline(&self, since: Instant) -> Instant {
        self.read_at.max(since) + SLOW_GRACE
    }
}

/// The time that a device at the minimum rate needs for `bytes`.
pub fn time_for(bytes: usize) -> Duration {
    Duration::from_micros(bytes as u64 * 1_000_000 / MIN_CLIENT_BYTES_PER_SECOND as u64)
}
