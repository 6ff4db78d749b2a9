//! Settings of the store and of each log, with Kafka's defaults.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Budget, Host, Random, SecondClock};
use millrace_model::{
    DirectoryId, Durability, Offset, PartitionId, Planted, SchemaChecks, Tier, Timestamp,
};
use millrace_protocol::compression::Compression;

use crate::agenda::NEVER;
use crate::runs::OwnRuns;

pub use millrace_protocol::batch::TimestampType;

/// The settings of one topic that its logs obey; Kafka's names and defaults (class `LogConfig`).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogSettings {
    /// `segment.bytes`: the largest size of a segment.
    pub segment_bytes: u64,
    /// `segment.ms`: the longest time that a segment spans, by the records' timestamps.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: a random time up to this is subtracted from `segment_ms` for each
    /// segment.
    pub segment_jitter_ms: i64,
    /// `index.interval.bytes`: bytes of batches between two index entries.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: a new segment begins when an index has this size.
    pub segment_index_bytes: u64,
    /// `millrace.key.index`: whether segments get an index of their keys.
    pub key_index: bool,
    /// What Produce checks against the schema registry. The log itself does not look at it.
    pub schema_checks: SchemaChecks,
    /// `millrace.durability`: when a batch counts as durable.
    pub durability: Durability,
    /// `max.message.bytes`: the largest batch that a leader accepts.
    pub max_message_bytes: usize,
    /// `max.decompressed.message.bytes`: the largest record of a compressed batch that a leader
    /// accepts, and that compaction and searches by time decompress.
    pub max_decompressed_message_bytes: usize,
    /// `message.timestamp.type`.
    pub timestamp_type: TimestampType,
    /// `message.timestamp.before.max.ms`: how far a timestamp may lie in the past.
    pub timestamp_before_max_ms: i64,
    /// `message.timestamp.after.max.ms`: how far a timestamp may lie in the future.
    pub timestamp_after_max_ms: i64,
    /// `compression.type`, unless it is `producer`: how the broker compresses batches.
    pub compression: Option<TopicCompression>,
    /// `preallocate`: the file of a new segment gets its full size at once.
    pub preallocate: bool,
    /// Whether `cleanup.policy` has `delete`: old segments are deleted by time and size.
    pub delete: bool,
    /// Whether `cleanup.policy` has `compact`: only the newest record of each key is kept.
    pub compact: bool,
    /// Whether other replicas compact the log, so that each record needs a key.
    pub is_compacted_elsewhere: bool,
    /// `retention.ms`: a segment is deleted when all its records are older; a negative value keeps
    /// all.
    pub retention_ms: i64,
    /// When the topic was restored from a backup, or [`Timestamp::NONE`]. For retention by time, no record is older.
    pub restored_at: Timestamp,
    /// `retention.bytes`: the oldest segments beyond this size are deleted; a negative value keeps
    /// all.
    pub retention_bytes: i64,
    /// `min.cleanable.dirty.ratio`, in parts per million.
    pub min_cleanable_ppm: u32,
    /// `min.compaction.lag.ms`: a segment with a younger record is not compacted.
    pub min_compaction_lag_ms: i64,
    /// `max.compaction.lag.ms`: a segment with an older record is compacted, however little is
    /// dirty.
    pub max_compaction_lag_ms: i64,
    /// `delete.retention.ms`: how long tombstones and markers stay after compaction.
    pub delete_retention_ms: i64,
    /// Compaction keeps tombstones and transaction markers beyond `delete.retention.ms`. Set while a
    /// replica is out of sync: it may hold records that they delete or decide.
    pub keeps_expired: bool,
    /// Whether other replicas exist. Retention by time then stops at damage, since they may have younger records there.
    pub is_replicated: bool,
    /// Appends may use half of the directory's reserve of free space. Set for the topics of
    /// coordinators: consumers must be able to commit what they have read.
    pub uses_reserve: bool,
    /// `file.delete.delay.ms`: how long renamed files of deleted segments and logs stay.
    pub file_delete_delay_ms: i64,
    /// The pointer to the partition's tier, if it has one. The limits of retention are then the local
    /// ones, and delete only what the tier has.
    pub tier: Option<Arc<Tier>>,
}

/// How a broker compresses batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TopicCompression {
    /// The codec.
    pub codec: Compression,
    /// `compression.*.level` of that codec; `None` is its default.
    pub level: Option<i32>,
}

impl LogSettings {
    /// Whether retention by size deletes a segment behind which the log has so many bytes.
    pub(crate) fn is_beyond_size(&self, bytes_behind: u64) -> bool {
        self.delete && u64::try_from(self.retention_bytes).is_ok_and(|limit| bytes_behind >= limit)
    }

    /// When retention by time deletes a segment whose newest record has this timestamp.
    pub(crate) fn expiry_of(&self, newest: Timestamp) -> Timestamp {
        if !self.delete || self.retention_ms < 0 {
            return NEVER;
        }
        let from = newest.max(self.restored_at);
        Timestamp(from.get().saturating_add(self.retention_ms).saturating_add(1))
    }

    /// Whether the tier, if there is one, lets retention delete the records before `end`.
    pub(crate) fn may_delete_before(&self, end: Offset) -> bool {
        if Planted::TrimsBeforeCommit.is_here() {
            return true;
        }
        self.tier.as_ref().is_none_or(|tier| end <= tier.end)
    }

    /// When an idle segment that ends at `end` is closed for its upload, if its newest record has this
    /// timestamp.
    pub(crate) fn closing_time(&self, end: Offset, newest: Timestamp) -> Timestamp {
        match &self.tier {
            Some(tier) if tier.end < end && self.is_beyond_size(0) => Timestamp::NONE,
            Some(tier) if tier.end < end => {
                Timestamp(newest.get().saturating_add(self.segment_ms)).min(self.expiry_of(newest))
            }
            _ => NEVER,
        }
    }

    pub(crate) fn file_delete_delay(&self) -> Duration {
        Duration::from_millis(u64::try_from(self.file_delete_delay_ms).unwrap_or(0))
    }

    /// A random time to subtract from `segment.ms`, so that not all logs roll at once.
    pub(crate) fn jitter_ms(&self, random: &Random) -> i64 {
        let most = self.segment_jitter_ms.min(self.max_segment_ms());
        if most > 0 { random.range(0..most.cast_unsigned()).cast_signed() } else { 0 }
    }

    /// The longest time that a segment spans. A compacted log closes segments earlier, so that it
    /// can compact them in time (Kafka method `LogConfig.maxSegmentMs`).
    pub(crate) fn max_segment_ms(&self) -> i64 {
        if self.compact && self.max_compaction_lag_ms > 0 {
            self.segment_ms.min(self.max_compaction_lag_ms)
        } else {
            self.segment_ms
        }
    }
}

/// How logs are compacted (Kafka class `CleanerConfig`).
#[derive(Clone, Debug, PartialEq)]
pub struct CleanerOptions {
    /// `log.cleaner.enable`.
    pub enabled: bool,
    /// `log.cleaner.threads`: number of logs that are compacted at once.
    pub threads: usize,
    /// `log.cleaner.dedupe.buffer.size`: memory for keys, for all threads together.
    pub dedupe_buffer_bytes: u64,
    /// `log.cleaner.io.buffer.load.factor`: how full that memory may become.
    pub load_factor: f64,
    /// `log.cleaner.io.buffer.size`: bytes that one step reads, for all threads together.
    pub io_buffer_bytes: usize,
    /// `log.cleaner.io.max.bytes.per.second`: limit of reads and writes together.
    pub max_bytes_per_second: f64,
    /// `log.cleaner.backoff.ms`: the pause when no log needs compaction.
    pub backoff: Duration,
}

impl Default for CleanerOptions {
    fn default() -> Self {
        CleanerOptions {
            enabled: true,
            threads: 1,
            dedupe_buffer_bytes: 128 << 20,
            load_factor: 0.9,
            io_buffer_bytes: 512 << 10,
            max_bytes_per_second: f64::MAX,
            backoff: Duration::from_secs(15),
        }
    }
}

impl Default for LogSettings {
    fn default() -> Self {
        LogSettings {
            key_index: false,
            schema_checks: SchemaChecks::default(),
            segment_bytes: 1 << 30,
            segment_ms: 604_800_000,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            durability: Durability::Fsync,
            max_message_bytes: 1_048_588,
            max_decompressed_message_bytes: 2_147_483_639,
            timestamp_type: TimestampType::CreateTime,
            timestamp_before_max_ms: i64::MAX,
            timestamp_after_max_ms: 3_600_000,
            compression: None,
            preallocate: false,
            delete: true,
            compact: false,
            is_compacted_elsewhere: false,
            retention_ms: 604_800_000,
            restored_at: Timestamp::NONE,
            retention_bytes: -1,
            min_cleanable_ppm: 500_000,
            min_compaction_lag_ms: 0,
            max_compaction_lag_ms: i64::MAX,
            keeps_expired: false,
            is_replicated: false,
            uses_reserve: false,
            delete_retention_ms: 86_400_000,
            file_delete_delay_ms: 60_000,
            tier: None,
        }
    }
}

/// One of `log.dirs`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirectory {
    /// The directory's path.
    pub path: PathBuf,
    /// `directory.id` of its `meta.properties`.
    pub id: DirectoryId,
}

/// The events of a store. Its threads call these methods, so they must return quickly and must not
/// block.
pub trait StoreEvents: Send + Sync + 'static {
    /// A group commit moved the `durable_end` of these logs.
    fn durable(&self, progress: &[(PartitionId, Offset)]);
    /// The log start of these logs moved by retention, or became durable.
    fn start_moved(&self, _logs: &[PartitionId]) {}
    /// A log has moved to another directory.
    fn relocated(&self, _id: PartitionId, _directory: DirectoryId) {}
    /// The [`crate::DirectoryHealth`] of a directory changed. A failure calls `offline` instead.
    fn condition_changed(&self) {}
    /// New damage was found in a log; see [`crate::Log::damaged_from`].
    fn damaged(&self, _log: PartitionId) {}
    /// These dormant logs need retention, compaction or repair, so the owner should wake them. The
    /// call is repeated at each retention check until it has.
    fn wake_wanted(&self, _logs: &[PartitionId]) {}
    /// A directory failed. It is not read or written any more.
    fn offline(&self, directory: DirectoryId, why: &str);
}

/// What a [`crate::Store`] needs.
#[derive(Clone)]
pub struct StoreOptions {
    /// The `log.dirs` to use; at least one.
    pub directories: Vec<LogDirectory>,
    /// The `log.dirs` that failed before the store is opened, and why.
    pub unusable: Vec<(PathBuf, String)>,
    /// Disk, tasks, clock and random numbers.
    pub host: Host,
    /// Receives the events of the store.
    pub events: Arc<dyn StoreEvents>,
    /// The runs of this node. A log or a table that names another run is foreign.
    pub runs: OwnRuns,
    /// Records expire only as far as this clock confirms the time. By default the store needs none.
    pub second_clock: SecondClock,
    /// Bytes of the newest batches that stay in memory, for all logs together. Batches that are not
    /// written yet stay in any case.
    pub tail_budget_bytes: usize,
    /// Bytes of the newest replicated batches that stay in the page cache, for each directory.
    pub followed_cache_bytes: u64,
    /// Consumers fetch from followers, so large replicated writes go through the page cache too.
    pub followers_serve_reads: bool,
    /// `millrace.log.journal.bytes`: the most bytes of a directory's journal; 0 turns it off.
    pub journal_bytes: u64,
    /// `millrace.key.index.cache.bytes`: memory for the filters of key indexes, for all logs together.
    pub key_cache_bytes: usize,
    /// Files of segments that stay open while they are not used, for all logs together.
    pub max_open_files: usize,
    /// The most files that are opened to be synced together.
    pub max_dirty_files: usize,
    /// Counts the producers of all logs. While it is nearly used up, they expire sooner.
    pub producer_memory: Arc<Budget>,
    /// `num.recovery.threads.per.data.dir`.
    /// `None` chooses by the number of logs.
    pub recovery_threads: Option<usize>,
    /// `num.replica.alter.log.dirs.threads`: number of logs that are copied to other directories at
    /// once; `None` is the number of directories.
    pub max_concurrent_moves: Option<usize>,
    /// `millrace.log.makers`: threads that make and open the folders of logs; `None` is the number
    /// of directories.
    pub makers: Option<usize>,
    /// `millrace.log.overlap.bytes`: while so many bytes wait to be written or are being synced in a
    /// directory, a second thread syncs and the writer goes on. With `None` the writer always syncs.
    pub overlap_bytes: Option<usize>,
    /// Settings of a log found on disk, until [`crate::Log::reconfigure`] is called for it.
    pub default_settings: LogSettings,
    /// `producer.id.expiration.ms`: an idempotent producer is forgotten when it has not written for
    /// this long.
    pub producer_expiration: Duration,
    /// `log.flush.offset.checkpoint.interval.ms`.
    pub recovery_checkpoint_interval: Duration,
    /// `replica.high.watermark.checkpoint.interval.ms`.
    pub high_watermark_checkpoint_interval: Duration,
    /// `log.retention.check.interval.ms`.
    pub retention_check_interval: Duration,
    /// `millrace.disk.reserve.bytes`: appends are refused while less space is free; `None` is a
    /// share of the file system.
    pub reserve_bytes: Option<u64>,
    /// `log.initial.task.delay.ms`: retention and the scrub begin this long after the start.
    pub initial_task_delay: Duration,
    /// How logs are compacted, until [`crate::Store::set_cleaner`] changes it.
    pub cleaner: CleanerOptions,
    /// `millrace.scrub.bytes.per.second`: bytes of closed segments that the scrub reads; 0 turns it
    /// off. [`crate::Store::set_scrub_rate`] changes it.
    pub scrub_bytes_per_second: u64,
    /// `millrace.scrub.interval.ms`: the shortest time between the starts of two scrub passes.
    pub scrub_interval: Duration,
}

impl StoreOptions {
    /// Options with Kafka's defaults where it has any.
    pub fn new(
        directories: Vec<LogDirectory>,
        host: Host,
        events: Arc<dyn StoreEvents>,
    ) -> StoreOptions {
        StoreOptions {
            directories,
            unusable: Vec::new(),
            host,
            events,
            runs: OwnRuns::default(),
            second_clock: SecondClock::default(),
            tail_budget_bytes: 64 << 20,
            followed_cache_bytes: 128 << 20,
            followers_serve_reads: false,
            journal_bytes: 256 << 20,
            key_cache_bytes: 64 << 20,
            max_open_files: 4096,
            max_dirty_files: millrace_model::limits::MAX_DIRTY_FILES,
            producer_memory: Budget::unlimited(),
            recovery_threads: None,
            max_concurrent_moves: None,
            makers: None,
            overlap_bytes: None,
            default_settings: LogSettings::default(),
            producer_expiration: Duration::from_secs(86_400),
            recovery_checkpoint_interval: Duration::from_secs(60),
            high_watermark_checkpoint_interval: Duration::from_secs(5),
            retention_check_interval: Duration::from_secs(300),
            reserve_bytes: None,
            initial_task_delay: Duration::from_secs(30),
            cleaner: CleanerOptions::default(),
            scrub_bytes_per_second: 8 << 20,
            scrub_interval: Duration::from_secs(86_400),
        }
    }
}
