//! `controller_mutation_rate`: a token bucket with one token for each partition (KIP-599).
//!
//! A client may overdraw its bucket with one topic. Further topics wait until the debt is repaid.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Mutex, TokenBucket};
use tokio::time::Instant;

use super::rate::{Usage, Window, millis, throttle_of};

/// The bucket counts whole tokens, and a quota may be a fraction of a partition a second.
const TOKENS_PER_PARTITION: u64 = 1_000_000_000;

/// A client's quota of created and deleted partitions, at the active controller.
#[derive(Clone)]
pub struct MutationQuota(Arc<Mutex<Mutations>>);

/// The use of one quota. The bucket saves nothing up, and may owe the tokens of one window.
pub(super) struct Mutations {
    window: Window,
    bucket: TokenBucket,
}

impl MutationQuota {
    pub(super) fn new(usage: Arc<Mutex<Mutations>>, partitions_per_second: f64) -> MutationQuota {
        usage.lock().bucket.set_rate((partitions_per_second * TOKENS_PER_PARTITION as f64) as u64);
        MutationQuota(usage)
    }

    /// Takes the tokens for `partitions`. A negative number gives tokens back.
    pub fn charge(&self, partitions: i64, now: Instant) {
        let tokens = partitions.unsigned_abs().saturating_mul(TOKENS_PER_PARTITION);
        let bucket = &mut self.0.lock().bucket;
        if partitions < 0 { bucket.refund(tokens) } else { bucket.spend(tokens, now) }
    }

    /// The milliseconds until the bucket is no longer overdrawn.
    pub fn throttle_time_ms(&self, now: Instant) -> i32 {
        let mut usage = self.0.lock();
        let overdrawn = usage.bucket.debt(now).saturating_sub(usage.window.span());
        millis(throttle_of(overdrawn.as_secs_f64()))
    }
}

impl Usage for Mutations {
    fn new(window: Window, now: Instant) -> Mutations {
        Mutations { window, bucket: TokenBucket::new(0, Duration::ZERO, now) }
    }

    fn is_idle(&mut self, now: Instant) -> bool {
        self.bucket.debt(now).is_zero()
    }

    fn measure(&mut self, now: Instant) -> (f64, Duration) {
        let owed = self.bucket.debt(now).as_secs_f64() * self.bucket.bytes_per_second() as f64;
        (owed / TOKENS_PER_PARTITION as f64, Duration::ZERO)
    }
}
