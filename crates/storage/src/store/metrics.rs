//! Metrics of a store. Only logs that have changed are measured again, so idle logs cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::Histogram;
use millrace_model::limits::{LARGEST_TOPICS_SHOWN, METRICS_IDLE_AFTER};
use millrace_model::{Offset, PartitionId, Timestamp, TopicName};
use tokio::time::Instant;

use super::{OpenDirectory, Store};
use crate::cleaner::CleanerMetrics;
use crate::directory::ScrubStats;
use crate::log::Log;

/// The logs of a store at one moment.
#[derive(Default)]
pub struct StoreMetrics {
    /// The sums over all logs.
    pub total: LogSize,
    /// The topics with the most bytes here, the largest first.
    pub largest_topics: Vec<(u64, TopicName)>,
    /// The logs whose end has moved within [`METRICS_IDLE_AFTER`].
    pub active: Vec<PartitionId>,
    /// The logs with open transactions, and the newest timestamp in the oldest one.
    pub open_transactions: BTreeMap<PartitionId, Timestamp>,
    /// The directories that work.
    pub directories: Vec<DirectoryMetrics>,
    /// The counters of the scrub, which searches for damage.
    pub scrubbed: ScrubStats,
    /// The state of compaction.
    pub cleaner: CleanerMetrics,
}

/// What one log holds, or several together.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogSize {
    /// Bytes of batches.
    pub bytes: u64,
    /// Segments.
    pub segments: u64,
    /// Remembered producer ids.
    pub producers: u64,
    damaged_logs: u64,
}

/// One log directory.
pub struct DirectoryMetrics {
    /// The directory's path.
    pub path: PathBuf,
    /// The size of its file system; 0 before the first measurement.
    pub total_bytes: u64,
    /// The free bytes of the directory's file system.
    pub free_bytes: u64,
    /// For each group commit with a sync, the wait of its first batch.
    pub sync_waits: Arc<Histogram>,
}

/// Each log as it was measured last, and the sums over all logs.
#[derive(Default)]
pub(super) struct Ledger {
    logs: BTreeMap<PartitionId, (LogSize, Offset)>,
    total: LogSize,
    topic_bytes: BTreeMap<TopicName, u64>,
    topics_by_size: BTreeSet<(u64, TopicName)>,
    written_at: BTreeMap<PartitionId, Instant>,
    open_transactions: BTreeMap<PartitionId, Timestamp>,
}

impl Store {
    /// Measures the logs that have changed since the last call. Waits for no disk.
    pub fn metrics(&self) -> StoreMetrics {
        let context = &self.0.context;
        let mut ledger = self.0.ledger.lock();
        let now = context.host.clock.now();
        let changed = std::mem::take(&mut *context.changed_logs.lock());
        for log in changed.into_iter().filter_map(|id| self.log(id)) {
            // Cleared first, so that a change during the measurement lists the log again.
            log.has_changed.store(false, Ordering::SeqCst);
            ledger.measure(&log, now);
        }
        ledger.written_at.retain(|_, at| now - *at < METRICS_IDLE_AFTER);
        let largest = ledger.topics_by_size.iter().rev().take(LARGEST_TOPICS_SHOWN);
        let directory = |OpenDirectory { directory, .. }: &OpenDirectory| DirectoryMetrics {
            path: directory.path.clone(),
            total_bytes: directory.total_bytes.load(Ordering::Acquire),
            free_bytes: directory.free_bytes.load(Ordering::Relaxed),
            sync_waits: directory.sync_waits.clone(),
        };
        let scrubbed = *context.scrubbed.lock();
        StoreMetrics {
            total: ledger.total,
            largest_topics: largest.cloned().collect(),
            active: ledger.written_at.keys().copied().collect(),
            open_transactions: ledger.open_transactions.clone(),
            directories: self.0.working().map(directory).collect(),
            scrubbed: ScrubStats { damaged_logs: ledger.total.damaged_logs, ..scrubbed },
            cleaner: self.0.cleaners.metrics(),
        }
    }

    /// Takes a log that has left the store out of the sums.
    pub(super) fn forget_metrics(&self, log: &Log) {
        let mut ledger = self.0.ledger.lock();
        log.has_changed.store(true, Ordering::SeqCst);
        self.0.context.changed_logs.lock().remove(&log.id());
        self.0.cleaners.forget(log);
        ledger.written_at.remove(&log.id());
        ledger.open_transactions.remove(&log.id());
        if let Some((size, _)) = ledger.logs.remove(&log.id()) {
            ledger.replace(log.topic(), size, LogSize::default());
        }
    }
}

impl Log {
    /// The bytes, segments and producers that the log holds.
    pub fn size(&self) -> LogSize {
        let state = self.state();
        LogSize {
            bytes: state.segments.iter().map(|segment| segment.size).sum(),
            segments: state.segments.len() as u64,
            producers: state.producers.count() as u64,
            damaged_logs: state.damages.first().is_some().into(),
        }
    }
}

impl Ledger {
    fn measure(&mut self, log: &Log, now: Instant) {
        let id = log.id();
        let size = log.size();
        let end = log.bounds().log_end;
        let old = self.logs.insert(id, (size, end));
        if end != old.map_or(log.end_when_opened, |(_, end)| end) {
            self.written_at.insert(id, now);
        }
        match log.oldest_open_transaction() {
            Some(open) => self.open_transactions.insert(id, open.last_timestamp),
            None => self.open_transactions.remove(&id),
        };
        self.replace(log.topic(), old.unwrap_or_default().0, size);
    }

    fn replace(&mut self, topic: &TopicName, old: LogSize, new: LogSize) {
        self.total = LogSize {
            bytes: self.total.bytes - old.bytes + new.bytes,
            segments: self.total.segments - old.segments + new.segments,
            producers: self.total.producers - old.producers + new.producers,
            damaged_logs: self.total.damaged_logs - old.damaged_logs + new.damaged_logs,
        };
        let before = self.topic_bytes.remove(topic).unwrap_or(0);
        self.topics_by_size.remove(&(before, topic.clone()));
        let after = before - old.bytes + new.bytes;
        if after > 0 {
            self.topic_bytes.insert(topic.clone(), after);
            self.topics_by_size.insert((after, topic.clone()));
        }
    }
}
