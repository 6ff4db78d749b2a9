//! `controller_mutation_rate`: a token bucket with one token for each partition (KIP-599).
//!
//! A client may overdraw its bucket with one topic. Further topics wait until the debt is repaid.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Mutex;
use tokio::time::Instant;

use super::rate::{Usage, Window, millis, throttle_of};

/// A client's quota of created and deleted partitions, at the active controller.
#[derive(Clone)]
pub struct MutationQuota(Arc<Mutex<TokenBucket>>);

/// The tokens of one quota. A full bucket holds those of one window.
pub(super) struct TokenBucket {
    window: Window,
    tokens_per_second: f64,
    /// The tokens that were missing from a full bucket at `updated_at`.
    spent: f64,
    updated_at: Instant,
}

impl MutationQuota {
    pub(super) fn new(bucket: Arc<Mutex<TokenBucket>>, tokens_per_second: f64) -> MutationQuota {
        bucket.lock().tokens_per_second = tokens_per_second;
        MutationQuota(bucket)
    }

    /// Takes a token for each of `partitions`. A negative number gives tokens back.
    pub fn charge(&self, partitions: i64, now: Instant) {
        let mut bucket = self.0.lock();
        bucket.refill(now);
        bucket.spent += partitions as f64;
    }

    /// The milliseconds until the bucket is no longer overdrawn.
    pub fn throttle_time_ms(&self, now: Instant) -> i32 {
        let mut bucket = self.0.lock();
        bucket.refill(now);
        let until_full = bucket.spent / bucket.tokens_per_second;
        millis(throttle_of(until_full - bucket.window.span().as_secs_f64()))
    }
}

impl TokenBucket {
    fn refill(&mut self, now: Instant) {
        let earned = (now - self.updated_at).as_secs_f64() * self.tokens_per_second;
        self.spent = (self.spent - earned).max(0.0);
        self.updated_at = self.updated_at.max(now);
    }
}

impl Usage for TokenBucket {
    fn new(window: Window, now: Instant) -> TokenBucket {
        TokenBucket { window, tokens_per_second: 0.0, spent: 0.0, updated_at: now }
    }

    fn is_idle(&mut self, now: Instant) -> bool {
        self.refill(now);
        self.spent == 0.0
    }

    fn measure(&mut self, now: Instant) -> (f64, Duration) {
        self.refill(now);
        (self.spent, Duration::ZERO)
    }
}
