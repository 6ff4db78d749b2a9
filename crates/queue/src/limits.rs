//! The limits of queues that no setting changes.

/// Offsets from a window's start to its end. Kafka's records count them in 32 bits.
pub const MAX_SPAN: i64 = 1 << 30;

/// Records by which a fetch may pass `share.partition.max.record.locks` to complete a batch. With
/// the highest limit of locks, a snapshot then stays within [`MAX_SAVED_RANGES`].
pub const MAX_EXTRA_LOCKS: i64 = 10_000;

/// Records of one partition that wait for their retry, and do not count toward `share.partition.max.record.locks`.
pub const MAX_DELAYED_RECORDS: i64 = 10_000;

/// Locked and delayed records together. Each may need two ranges of a snapshot, with the finished records after it.
pub const MAX_UNFINISHED_RECORDS: i64 = MAX_SAVED_RANGES as i64 / 2 - MAX_EXTRA_LOCKS;

/// Ranges of one snapshot. Each takes up to 21 bytes, and a snapshot must fit a batch of 1 MiB.
pub const MAX_SAVED_RANGES: usize = 45_000;

/// Partitions in one session, and in the state of one share group.
pub const MAX_SHARE_PARTITIONS: usize = 50_000;

/// Characters of a member id in ShareFetch and ShareAcknowledge, as in Kafka.
pub const MAX_MEMBER_ID_CHARS: usize = 36;

/// Dead letters of one partition that are written together.
pub const MAX_DEAD_LETTERS_AT_ONCE: usize = 1_000;

/// A batch of dead letters, if its topic allows as much.
pub const MAX_DEAD_LETTER_BATCH_BYTES: usize = 16 << 20;

/// A request about queues between brokers, or its response.
pub const MAX_MESSAGE_BYTES: usize = 64 << 20;

/// Partitions in one request to a state shard. Their snapshots fit [`MAX_MESSAGE_BYTES`].
pub const MAX_STATES_IN_MESSAGE: usize = 64;

/// Unanswered requests about queues from one broker to another. Further ones are retried.
pub const MAX_REQUESTS_IN_FLIGHT: usize = 4_096;
