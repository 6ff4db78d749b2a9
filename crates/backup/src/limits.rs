//! The limits of backups and restores.

use std::time::Duration;

/// Partitions, groups or files that are worked on at once. Each holds about two files in memory.
pub const CONCURRENCY: usize = 8;

/// A file of batches is closed once it has this size. One PUT carries it.
pub const FILE_BYTES: usize = 8 << 20;

/// The batches of one Fetch or Produce request, unless a single batch is larger.
pub const REQUEST_BYTES: usize = 1 << 20;

/// The most bytes that a run copies before it notes its progress.
pub const MAX_UNNOTED_BYTES: u64 = 1 << 30;

/// The most files that a run copies before it notes its progress.
pub const MAX_UNNOTED_FILES: usize = 1000;

/// The largest offset. A restore writes an empty batch for every 2^31 offsets before the log start.
pub const MAX_OFFSET: i64 = 1 << 48;

/// For how long a call is repeated while a bucket is unavailable.
pub const STORE_PATIENCE: Duration = Duration::from_secs(180);

/// For how long no byte may move in a request to a bucket. A proxy may buffer a whole file.
pub const STORE_STALL_MS: u32 = 120_000;

/// For how long a leader may hold a fetch whose records it must first get from its tier.
pub const FETCH_WAIT_MS: i32 = 500;

/// The pause before a request is repeated.
pub const RETRY_BACKOFF: Duration = Duration::from_millis(100);

/// The ACLs of one request; Kafka's controller takes no more.
pub const ACLS_PER_REQUEST: usize = 10_000;

/// How often the copy of a partition begins again because the log lost its next batch.
pub const MAX_RESTARTS: usize = 5;

/// How often the copy of a compacted log goes on to what was written meanwhile. Each round is
/// shorter, and compaction never uses the records of the active segment.
pub const MAX_CATCH_UPS: usize = 5;

/// The bytes of earlier files that a backup reads again to find rot, beside those with a new stamp.
pub const REREAD_BYTES: u64 = 128 << 20;

/// For how many days pruning spares the snapshots before a deletion, unless an option says otherwise.
pub const KEEP_LOST_DAYS: u32 = 30;

/// The topics that a message about lost or expiring records names.
pub const MAX_NAMED_TOPICS: usize = 5;

/// The gaps of one partition that a manifest notes. A topic that was compacted once has millions.
pub const MAX_NOTED_GAPS: usize = 64;

/// The risks of one kind that the refusal of a restore names.
pub const MAX_NAMED_RISKS: usize = 20;
