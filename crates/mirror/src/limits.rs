//! The limits and times of a mirror.

use std::ops::RangeInclusive;
use std::time::Duration;

pub use millrace_command_support::mirror_notes::FAILOVER_GAP;
use millrace_host::Backoff;
use millrace_host::http::HttpLimits;

/// The fetched bytes that a process holds. Each is also in a converted batch and in a request, so the
/// buffers take three times as much. That leaves a quarter of 256 MiB for comparisons.
pub const FETCHED_BYTES: usize = 64 << 20;
/// The bytes of one fetch. One lane then copies 40 MB/s at most if a round trip takes 100 ms. Larger
/// buffers cost both clusters and the process more page faults.
pub const FETCH_BYTES: i32 = 4 << 20;
/// The part of one partition that follows, so that a burst leaves room for other partitions.
pub const FOLLOWING_BYTES: i32 = 1 << 20;
/// The connections to each source broker for partitions that are behind.
pub const LANES_BEHIND: u64 = 4;
/// A partition that lacks more offsets begins in a lane for those that are behind.
pub const NEAR_OFFSETS: i64 = 1_000;
/// The bytes of one fetch of a comparison. A larger batch comes whole.
pub const COMPARED_BYTES: i32 = 64 << 10;
/// How many empty batches a comparison passes on its way back to a record.
pub const MAX_EMPTY_BATCHES: usize = 1_000;
/// How long a broker may hold the fetch of a comparison, while it loads records from its tier.
pub const READ_WAIT_MS: i32 = 250;
/// How often such a fetch is repeated while a quota leaves its answer empty.
pub const THROTTLED_READS: usize = 100;
/// The longest pause between two of them.
pub const MAX_THROTTLE: Duration = Duration::from_secs(1);
/// Comparisons, creations or groups that are under way at one time.
pub const CONCURRENCY: usize = 16;
/// The groups whose positions are noted by one write.
pub const GROUPS_AT_ONCE: usize = 64;
/// The positions of one commit, which becomes one batch. Each may have 4 KiB of metadata.
pub const POSITIONS_PER_COMMIT: usize = 200;
/// The positions that stay noted for a group and partition, since a commit may arrive late.
pub const NOTED_POSITIONS: usize = 4;
/// The topics whose settings one round compares.
pub const SETTINGS_PER_ROUND: usize = 200;
/// One job adds replicas to at most this many topics.
pub const GROWING_TOPICS: usize = 1_000;
/// The bytes of one fetch in the search for erased records or for schema ids.
pub const SEARCHED_BYTES: i32 = 1 << 20;
/// The keys that this search holds at one time, at about 30 bytes each.
pub const SUSPECTED_KEYS: usize = 500_000;
/// How long a command searches for erased records itself before it leaves that to a process, and how long one of
/// its looks checks schema ids.
pub const COMMAND_SEARCH: Duration = Duration::from_secs(10);
/// The topics that are left out and that the notes name.
pub const NOTED_LEFT_OUT: usize = 100;
/// The size at which the notes of one write begin another batch.
pub const NOTE_BATCH_BYTES: usize = 512 << 10;
/// How often a write of notes is decided anew because another process was quicker.
pub const NOTE_ATTEMPTS: usize = 20;
/// A name of a mirror leaves room for the prefix of its topic.
pub const MAX_NAME_BYTES: usize = 200;
/// The records that `return` sends before it checks their offsets.
pub const RETURNED_AT_ONCE: usize = 20_000;
/// `describe` says that a transaction may hang if it has written nothing for this long.
pub const LONG_TRANSACTION_MS: i64 = 60_000;

/// A transaction that has written nothing for Kafka's default `transaction.max.timeout.ms` fails a dry run.
pub const HANGING_TRANSACTION_MS: i64 = 900_000;
/// A topic that has received a record at the source within this time counts as still written to.
pub const BUSY_MS: i64 = 600_000;
/// `check` warns of a compacted topic whose `delete.retention.ms` is shorter.
pub const SHORT_TOMBSTONES_MS: i64 = 3_600_000;
/// The names of topics or groups that one sentence lists.
pub const NAMES_IN_A_SENTENCE: usize = 10;
/// The pending findings that a waiting command prints in one line.
pub const PENDING_IN_A_LINE: usize = 5;
/// The groups that the note of their times names as behind. With more, all groups count as behind.
pub const NOTED_GROUPS_BEHIND: usize = 2_000;
/// The manager inspects the mirror for the console once in so many rounds.
pub const ROUNDS_PER_INSPECTION: u32 = 3;

/// The default of `interval.ms`.
pub const INTERVAL_MS: u64 = 5_000;
/// The values of `interval.ms`.
pub const INTERVALS_MS: RangeInclusive<u64> = 100..=60_000;
/// The default of `request.timeout.ms` for both clusters.
pub const REQUEST_TIMEOUT_MS: u64 = 10_000;
/// A fetch of a lane is large, and may take so many request timeouts.
pub const FETCH_TIMEOUTS: u32 = 3;
/// The pause after a failure, and the least time between two look-ups of a topic.
pub const PAUSE: Duration = Duration::from_millis(50);
/// The pauses of a command that waits.
pub const POLLING: Backoff = Backoff::gentle(PAUSE, Duration::from_millis(250));
/// How long a dry run waits for pending findings to pass, such as those of a change of leader.
pub const DRY_RUN_GRACE: Duration = Duration::from_secs(5);
/// How often a command says what it waits for.
pub const TELL_EVERY: Duration = Duration::from_secs(2);
/// How long a process that ends tries to hand its partitions over.
pub const FAREWELL: Duration = Duration::from_secs(2);

/// The port of `--metrics`.
pub const HTTP: HttpLimits = HttpLimits {
    connections: 32,
    head_bytes: Some(16 << 10),
    head_timeout: Some(Duration::from_secs(10)),
    connection_age: Some(Duration::from_secs(60)),
    closing_timeout: Some(Duration::from_secs(10)),
};

/// The times that follow from `interval.ms`.
#[derive(Clone, Copy, Debug)]
pub struct Times {
    /// Between two rounds of the manager.
    pub round: Duration,
    /// Between two signs of life. A partition that is behind for longer no longer follows.
    pub beat: Duration,
    /// A process without a sign of life for this long loses its partitions.
    pub session: Duration,
    /// How long the source may hold a fetch. Lanes look at all their partitions as often.
    pub fetch_wait: Duration,
    /// The note of an idle partition is written anew after this time, and expires after twice as long.
    pub idle_note: Duration,
    /// Positions are committed again after this time, so that they do not expire.
    pub renewal: Duration,
}

impl Times {
    /// The times for this `interval.ms`.
    pub fn of(round: Duration) -> Times {
        Times {
            round,
            beat: round / 2,
            session: round * 2,
            fetch_wait: round / 10,
            idle_note: round * 12,
            renewal: round * 120,
        }
    }
}
