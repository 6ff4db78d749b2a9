//! The limits of backups and restores.

use std::time::Duration;

/// Partitions, groups or files that are worked on at once. Each holds about two files in memory.
pub const CONCURRENCY: usize = 8;

/// A file of batches is closed once it has this size. One PUT carries it.
pub const FILE_BYTES: usize = 8 << 20;

/// The batches of one Fetch or Produce request, unless a single batch is larger.
pub const REQUEST_BYTES: usize = 1 << 20;

/// The largest object that is written or read. A manifest of this size names millions of files.
pub const MAX_OBJECT_BYTES: usize = 1 << 30;

/// The most objects in a listing.
pub const MAX_OBJECTS: usize = 20_000_000;

/// The largest offset. A restore writes an empty batch for every 2^31 offsets before the log start.
pub const MAX_OFFSET: i64 = 1 << 48;

/// The time for one request to an S3 store.
pub const S3_TIMEOUT: Duration = Duration::from_secs(300);

/// How often a request to an S3 store is repeated. The pause doubles each time.
pub const S3_RETRIES: u32 = 7;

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

/// The topics that a message about a loss names.
pub const MAX_NAMED_TOPICS: usize = 5;

/// The gaps of one partition that a manifest notes. A topic that was compacted once has millions.
pub const MAX_NOTED_GAPS: usize = 64;
