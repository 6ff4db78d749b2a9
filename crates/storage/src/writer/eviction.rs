//! Evicts written batches from the tails of the logs.

use std::collections::VecDeque;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use millrace_model::Offset;
use tokio::time::Instant;

use super::Writer;
use crate::log::Log;

/// How long batches stay in the tail. Replication and most consumers read them within milliseconds.
const TAIL_AGE: Duration = Duration::from_secs(2);

/// Committed batches may fill one part in so many of the tails' budget. The rest is for batches that
/// the ISR still lacks, so a flood that the followers keep up with takes little memory.
const COMMITTED_TAIL_PARTS: usize = 8;
/// Bytes of committed batches that may stay in any case, if the budget allows it.
const LEAST_COMMITTED_TAIL_BYTES: usize = 16 << 20;

/// Batches that may leave a log's tail.
pub(super) struct Evictable {
    log: Weak<Log>,
    /// The offset that follows the batches.
    end: Offset,
    since: Instant,
}

impl Evictable {
    fn is_committed(&self) -> bool {
        self.log.upgrade().is_none_or(|log| log.state().bounded_high_watermark() >= self.end)
    }
}

impl Writer {
    /// Lets the batches before `end` leave a log's tail: at once if they came from the partition's leader.
    pub(super) fn allow_eviction(&mut self, log: &Arc<Log>, end: Offset, is_followed: bool) {
        if is_followed {
            // Clients read from leaders, and no follower replicates from a follower.
            self.evict_from(log, end);
        } else {
            let since = self.context.host.clock.now();
            self.evictable.push_back(Evictable { log: Arc::downgrade(log), end, since });
        }
    }

    /// Evicts batches from the tails: those beyond the budget, committed ones beyond their part of
    /// it, and those that are old enough.
    pub(super) fn evict(&mut self) {
        let old = self.context.host.clock.now() - TAIL_AGE;
        let used = &self.context.tail_bytes;
        let budget = self.context.options.tail_budget_bytes;
        let committed_budget = LEAST_COMMITTED_TAIL_BYTES.max(budget / COMMITTED_TAIL_PARTS);
        let is_due = |oldest: &mut Evictable| {
            let used = used.load(Ordering::Relaxed);
            oldest.since <= old || used > budget || used > committed_budget && oldest.is_committed()
        };
        while let Some(Evictable { log, end, .. }) = self.evictable.pop_front_if(is_due) {
            if let Some(log) = log.upgrade() {
                self.evict_from(&log, end);
            }
        }
        if self.evictable.is_empty() {
            self.evictable = VecDeque::new();
        }
    }

    fn evict_from(&self, log: &Log, end: Offset) {
        let mut state = log.state();
        let end = end.min(state.written_end);
        self.context.tail_bytes.fetch_sub(state.tail.evict_to(end), Ordering::Relaxed);
    }
}
