//! The limits of the schema registry. Those of one schema are in `decode`.

use std::time::Duration;

/// The bytes of all versions and settings. A node with little memory takes less.
pub const MAX_REGISTRY_BYTES: usize = 256 << 20;

/// The registry's bytes are at most this part of the budget `coordinators`, in which they count twice.
pub const PART_OF_BUDGET: usize = 4;

/// What a version or a setting counts beside its text: its record's other fields, and its place in the indexes.
pub const ENTRY_BYTES: usize = 400;

/// The body of a call. JSON's escapes make a schema longer.
pub const MAX_BODY_BYTES: usize = 4 << 20;

/// The path of a call with its query.
pub const MAX_PATH_BYTES: usize = 8 << 10;

/// The `max.message.bytes` of the topic. The records of one change are one batch.
pub const MAX_BATCH_BYTES: usize = 8 << 20;

/// The `segment.bytes` of the topic. A load reads all NOOP records of the newest segment.
pub const SEGMENT_BYTES: usize = 16 << 20;

/// A list in an answer. Escaped once more, it must fit a message between brokers.
pub const MAX_LIST_BYTES: usize = 16 << 20;

/// A subject with its context, or the name of a reference. A topic and a record's name fit.
pub const MAX_NAME_BYTES: usize = 1024;

/// The `metadata` of a schema, and its `ruleSet`.
pub const MAX_ANNOTATION_BYTES: usize = 64 << 10;

/// Parsing so many bytes of an earlier version counts as one step of a compatibility check.
pub const PARSED_BYTES_IN_STEP: usize = 4;

/// The fewest ids that are left out after an unclean election or a restore, since the lost records may have had them.
pub const IDS_SKIPPED_AFTER_LOSS: i32 = 10_000;

/// The clock chooses how many more are left out, up to this part of the ids that remain.
pub const PART_OF_IDS_SKIPPED: i64 = 16;

/// Each of a broker's two caches: of answers by id, and of parsed schemas.
pub const MAX_CACHE_BYTES: usize = 16 << 20;

/// The fetched schemas that the check of one batch keeps, since the cache may drop them between two records.
pub const MAX_KEPT_BYTES: usize = 16 << 20;

/// A cache is at most this part of the budget `coordinators`.
pub const CACHE_PART_OF_BUDGET: usize = 16;

/// A broker asks again for what it has cached this long.
pub const CACHE_AGE: Duration = Duration::from_secs(10);

/// How long it then waits for the leader, before it keeps what it has.
pub const REFRESH_WAIT: Duration = Duration::from_millis(200);

/// How long a call waits for a leader and its answer.
pub const LEADER_WAIT: Duration = Duration::from_secs(5);

/// The first pause between two attempts to reach the leader.
pub const FIRST_PAUSE: Duration = Duration::from_millis(5);

/// The longest such pause.
pub const LONGEST_PAUSE: Duration = Duration::from_millis(100);

/// The least time between two NOOP records, so that a flood of misses writes little.
pub const NOOP_INTERVAL: Duration = Duration::from_millis(10);

/// The threads for each kind of work: calls that parse schemas, other calls, and parsing for validation.
pub const MAX_THREADS: usize = 2;

/// A thread that serves sockets checks so many bytes of records before other tasks run. A larger batch goes
/// to another thread.
pub const INLINE_CHECK_BYTES: usize = 256 << 10;

/// The decompressed records of a batch that is checked. They are in memory at once.
pub const MAX_CHECKED_BATCH_BYTES: usize = 32 << 20;

/// The problems that a survey lists one by one.
pub const MAX_LISTED_PROBLEMS: usize = 100_000;

/// The versions of Millrace 0.4.0 that `doctor` is told about.
pub const MAX_LISTED_CONFLICTS: usize = 1_000;

/// A look-up parses its schema once for each context with a subject of that name, until it has parsed so many bytes.
pub const SEARCHED_CONTEXT_BYTES: usize = 1 << 20;

/// A schema counts at least so many of those bytes.
pub const LEAST_SCHEMA_BYTES: usize = 8 << 10;

/// A check that has taken this long on a thread that serves sockets goes on on another thread.
pub const INLINE_CHECK_TIME: Duration = Duration::from_millis(2);

/// There it ends after this long, and the batch counts as too large.
pub const MAX_CHECK_TIME: Duration = Duration::from_secs(5);

/// The bytes that are checked between two looks at the clock. A record counts at least [`LEAST_RECORD_BYTES`].
pub const BYTES_BETWEEN_LOOKS: usize = 16 << 10;

/// The check of even a tiny record may take as many steps as that of so many bytes.
pub const LEAST_RECORD_BYTES: usize = 256;

/// A byte whose content is checked as JSON counts so many times, since its steps take longer.
pub const JSON_BYTE_WEIGHT: usize = 8;

/// The check of one key or value cannot pause. If it counts more bytes, no thread that serves sockets begins it.
pub const INLINE_CONTENT_BYTES: usize = 64 << 10;

/// A batch waits at least this long for the registry. A producer's timeout is meant for replicas, and may be 0.
pub const LEAST_PRODUCE_WAIT: Duration = Duration::from_millis(500);
