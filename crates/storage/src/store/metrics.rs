//! Metrics of a store. Only logs that have changed are measured again, so idle logs cost nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::Histogram;
use millrace_model::limits::{LARGEST_TOPICS_SHOWN, METRICS_IDLE_AFTER};
use millrace_model::{Offset, PartitionId, Timestamp, TopicName};
use tokio::time::Instant;

use super::{OpenDirectory, Store, StoreInner};
use crate::cleaner::CleanerMetrics;
use crate::directory::{Directory, ScrubStats};
use crate::log::Log;

/// So many dormant logs count for the sizes of their topics whatever their size. Further ones count
/// only from [`LARGE_LOG_BYTES`] on, so that small ones cost no memory here.
const MAX_SMALL_DORMANT_LOGS: usize = 10_000;
const LARGE_LOG_BYTES: u64 = 16 << 20;

/// If no scrape comes, so many changed logs are measured without one.
const MAX_CHANGED_LOGS: usize = 50_000;

/// The logs of a store at one moment.
#[derive(Default)]
pub struct StoreMetrics {
    /// The sums over all logs, awake or dormant.
    pub total: LogSize,
    /// The number of dormant logs.
    pub dormant: usize,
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
    logs: BTreeMap<PartitionId, (LogSize, Offset, TopicName)>,
    /// The dormant logs that count for their topics, with their bytes.
    dormant: BTreeMap<PartitionId, (u64, TopicName)>,
    /// The sums over the logs that are awake.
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
        let largest = ledger.topics_by_size.iter().rev().take(LARGEST_TOPICS_SHOWN);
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
        ledger.forget_awake(log.id());
        ledger.forget_dormant(log.id());
    }
}

impl StoreInner {
    fn measure_changed(&self, ledger: &mut Ledger, now: Instant) {
        let changed = std::mem::take(&mut *self.context.changed_logs.lock());
        for id in changed {
            ledger.forget_dormant(id);
            let log = self.logs.read().get(&id).cloned();
            if let Some(log) = log {
                // Cleared first, so that a change during the measurement lists the log again.
                log.has_changed.store(false, Ordering::SeqCst);
                ledger.measure(&log, now);
                continue;
            }
            ledger.forget_awake(id);
            if let Some((_, row)) = self.row_of(id).filter(|(_, row)| row.is_asleep())
                && counts_for_topic(row.size_bytes, ledger.dormant.len())
            {
                ledger.resize_topic(&row.topic, 0, row.size_bytes);
                ledger.dormant.insert(id, (row.size_bytes, row.topic));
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

fn counts_for_topic(size_bytes: u64, counted: usize) -> bool {
    size_bytes >= LARGE_LOG_BYTES || (size_bytes > 0 && counted < MAX_SMALL_DORMANT_LOGS)
}

/// Has the first scrape count the dormant logs that a start has found.
pub(super) fn list_dormant(directory: &Directory) {
    let mut ids = Vec::new();
    for (id, row) in directory.table.lock().behind(None) {
        if counts_for_topic(row.size_bytes, ids.len()) {
            ids.push(id);
        }
    }
    directory.context.changed_logs.lock().extend(ids);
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
        let old = self
            .logs
            .insert(id, (size, end, log.topic().clone()))
            .map(|(size, end, _)| (size, end));
        if end != old.map_or(log.end_when_opened, |(_, end)| end) {
            self.written_at.insert(id, now);
        }
        match log.oldest_open_transaction() {
            Some(open) => self.open_transactions.insert(id, open.last_timestamp),
            None => self.open_transactions.remove(&id),
        };
        self.replace(log.topic(), old.unwrap_or_default().0, size);
    }

    fn forget_awake(&mut self, id: PartitionId) {
        self.written_at.remove(&id);
        self.open_transactions.remove(&id);
        if let Some((size, _, topic)) = self.logs.remove(&id) {
            self.replace(&topic, size, LogSize::default());
        }
    }

    fn forget_dormant(&mut self, id: PartitionId) {
        if let Some((bytes, topic)) = self.dormant.remove(&id) {
            self.resize_topic(&topic, bytes, 0);
        }
    }

    fn replace(&mut self, topic: &TopicName, old: LogSize, new: LogSize) {
        self.total = LogSize {
            bytes: self.total.bytes - old.bytes + new.bytes,
            segments: self.total.segments - old.segments + new.segments,
            producers: self.total.producers - old.producers + new.producers,
            damaged_logs: self.total.damaged_logs - old.damaged_logs + new.damaged_logs,
        };
        self.resize_topic(topic, old.bytes, new.bytes);
    }

    fn resize_topic(&mut self, topic: &TopicName, old_bytes: u64, new_bytes: u64) {
        let before = self.topic_bytes.remove(topic).unwrap_or(0);
        self.topics_by_size.remove(&(before, topic.clone()));
        let after = before - old_bytes + new_bytes;
        if after > 0 {
            self.topic_bytes.insert(topic.clone(), after);
            self.topics_by_size.insert((after, topic.clone()));
        }
    }
}
