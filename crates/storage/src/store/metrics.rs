//! Metrics of a store. Only logs that have changed are measured again, so idle logs cost nothing.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::Histogram;
use millrace_model::limits::METRICS_IDLE_AFTER;
use millrace_model::{Offset, PartitionId, Timestamp};
use tokio::time::Instant;

use super::{OpenDirectory, Store, StoreInner};
use crate::cleaner::CleanerMetrics;
use crate::directory::ScrubStats;
use crate::log::Log;

/// If no scrape comes, so many changed logs are measured without one.
const MAX_CHANGED_LOGS: usize = 50_000;

/// The logs of a store at one moment.
#[derive(Default)]
pub struct StoreMetrics {
    /// The sums over all logs, awake or dormant.
    pub total: LogSize,
    /// The number of dormant logs.
    pub dormant: usize,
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
    /// The sums over the logs that are awake.
    total: LogSize,
    written_at: BTreeMap<PartitionId, Instant>,
    open_transactions: BTreeMap<PartitionId, Timestamp>,
}

impl Store {
    /// Measures the logs that have changed since the last call. Waits for no disk.
    pub fn metrics(&self) -> StoreMetrics {
        let context = &self.0.context;
        let mut ledger = self.0.ledger.lock();
        let now = context.host.clock.now();
        self.0.measure_changed(&mut ledger, now);
        let mut total = ledger.total;
        let mut dormant = 0;
        for open in &self.0.directories {
            let sums = open.directory.table.lock().sums();
            total.bytes += sums.bytes;
            total.segments += sums.segments;
            dormant += sums.logs;
        }
        ledger.written_at.retain(|_, at| now - *at < METRICS_IDLE_AFTER);
        let directory = |OpenDirectory { directory, .. }: &OpenDirectory| DirectoryMetrics {
            path: directory.path.clone(),
            total_bytes: directory.total_bytes.load(Ordering::Acquire),
            free_bytes: directory.free_bytes.load(Ordering::Relaxed),
            sync_waits: directory.sync_waits.clone(),
        };
        let scrubbed = *context.scrubbed.lock();
        StoreMetrics {
            total,
            dormant,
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
        ledger.forget_awake(log.id());
    }
}

impl StoreInner {
    fn measure_changed(&self, ledger: &mut Ledger, now: Instant) {
        let changed = std::mem::take(&mut *self.context.changed_logs.lock());
        for id in changed {
            let log = self.logs.read().get(&id).cloned();
            if let Some(log) = log {
                // Cleared first, so that a change during the measurement lists the log again.
                log.has_changed.store(false, Ordering::SeqCst);
                ledger.measure(&log, now);
            } else {
                ledger.forget_awake(id);
            }
        }
    }

    /// Keeps the list of changed logs short on a broker that is never scraped.
    pub(super) fn bound_changed_logs(&self) {
        if self.context.changed_logs.lock().len() > MAX_CHANGED_LOGS {
            self.measure_changed(&mut self.ledger.lock(), self.context.host.clock.now());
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
            damaged_logs: state.damaged_from().is_some().into(),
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
        self.replace(old.unwrap_or_default().0, size);
    }

    fn forget_awake(&mut self, id: PartitionId) {
        self.written_at.remove(&id);
        self.open_transactions.remove(&id);
        if let Some((size, _)) = self.logs.remove(&id) {
            self.replace(size, LogSize::default());
        }
    }

    fn replace(&mut self, old: LogSize, new: LogSize) {
        self.total = LogSize {
            bytes: self.total.bytes - old.bytes + new.bytes,
            segments: self.total.segments - old.segments + new.segments,
            producers: self.total.producers - old.producers + new.producers,
            damaged_logs: self.total.damaged_logs - old.damaged_logs + new.damaged_logs,
        };
    }
}
