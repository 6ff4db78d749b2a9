//! The sizes and times by which a node keeps to its budgets. `docs/reference/budgets.md` has the rules.

/// One principal leaves this part of each budget to the others.
pub const OTHERS_KEEP_ONE_IN: usize = 8;

/// A request, a wait or an answer of up to this size needs no room in a budget, so a client with small
/// requests is served whatever others hold. It is also the memory that a node plans for each guaranteed connection.
pub const OWN_BYTES: usize = 16 * 1024;

/// The same as [`OWN_BYTES`] for a connection beyond the guaranteed ones.
pub const BORROWED_OWN_BYTES: usize = 1024;

/// What such a connection borrows from the pool.
pub const BORROWED_CONNECTION_BYTES: usize = 8 * 1024;

/// What a connection with TLS takes in addition.
pub const TLS_CONNECTION_BYTES: usize = 8 * 1024;

/// The last part in so many of a budget is kept for clients that the node already serves.
pub const RESERVED_ONE_IN: usize = 8;

/// An answer of up to this size is built also while the budget for answers is used up.
pub const LEAST_ANSWER_BYTES: usize = 1024 * 1024;

/// What a fetch takes for each of its partitions while it reads or waits.
pub const FETCHED_PARTITION_BYTES: usize = 300;

/// What a fetch session or a share session takes for each partition, and a connection for each
/// partition of an idempotent producer.
pub const SESSION_PARTITION_BYTES: usize = 400;

/// What an element of a request takes once it is decoded, with its part of the answer.
pub const DECODED_ELEMENT_BYTES: usize = 128;

/// What a coordinator takes for a record that is in force, beside twice the record's bytes.
pub const COORDINATOR_RECORD_BYTES: usize = 200;

/// What a group takes beside its records.
pub const GROUP_BYTES: usize = 700;

/// What a group with members takes in addition, or the state of a queue beside its records.
pub const ACTIVE_GROUP_BYTES: usize = 2400;

/// What a group takes for each topic in which it has offsets, beside the topic's name.
pub const OFFSETS_TOPIC_BYTES: usize = 200;

/// What a committed offset without metadata takes.
pub const OFFSET_BYTES: usize = 110;

/// What a transactional id takes beside its name and the partitions of its open transaction.
pub const TRANSACTIONAL_ID_BYTES: usize = 280;

/// While memory is short, a transactional id is forgotten if its last transaction ended this long ago. Until then its
/// producer may still repeat a request.
pub const SHORT_TRANSACTIONAL_ID_EXPIRATION_MS: i64 = 300_000;

/// Once the coordinators' budget is used up, each shard may still grow by this and a quarter of its size.
pub const SHARD_ALLOWANCE_BYTES: usize = 64 * 1024;

/// What a member of a classic group takes beside its subscriptions, or an unused member id with its timer.
pub const CLASSIC_MEMBER_BYTES: usize = 512;

/// What a log takes for each idempotent producer, beside the batches that it remembers.
pub const PRODUCER_STATE_BYTES: usize = 200;

/// While the budget for producers is nearly used up, a log forgets a producer after this long without a
/// batch. That is twice the longest default time for which a client repeats a batch (librdkafka's).
pub const SHORT_PRODUCER_EXPIRATION: std::time::Duration = std::time::Duration::from_secs(600);

/// A client that moves at least so many bytes a second is never disconnected for being slow. That is 32 kbit/s.
pub const MIN_CLIENT_BYTES_PER_SECOND: usize = 4096;

/// While others lack room in a budget, a connection that has made no progress for this long is ended.
pub const STALLED_HOLDER_AFTER: std::time::Duration = std::time::Duration::from_secs(5);

/// How long a request or an answer that has begun waits for memory. Its client has given up by then, and a connection that is not
/// read would not notice that.
pub const BLOCKED_REQUEST_WAIT: std::time::Duration = std::time::Duration::from_secs(120);

/// How long an answer for which the budget has no room may take to be sent.
pub const UNCOUNTED_ANSWER_WAIT: std::time::Duration = std::time::Duration::from_millis(100);

/// The longest pause of a connection whose fetch had no room to wait. Else its client would ask at once again.
pub const SHORTAGE_PAUSE: std::time::Duration = std::time::Duration::from_millis(250);

/// How long a connection without a place may take to prove that it is a node's.
pub const PROBATION_TIME: std::time::Duration = std::time::Duration::from_secs(3);

/// The most files that a log directory opens to sync them together.
pub const MAX_DIRTY_FILES: usize = 1024;

/// The pause before a file is opened again, when the process or the system had too many open.
pub const FILE_SHORTAGE_PAUSE: std::time::Duration = std::time::Duration::from_millis(20);
