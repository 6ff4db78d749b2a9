//! The bounds of the HTTP gateway.

use std::time::Duration;

/// The URL and headers of a request.
pub const MAX_HEAD_BYTES: usize = 32 << 10;
/// The time for the head of the next request. An idle connection ends after it.
pub const HEAD_TIMEOUT: Duration = Duration::from_secs(60);
/// How far a body may fall behind the minimum rate. It is also the longest pause within a body.
pub const BODY_TIMEOUT: Duration = Duration::from_secs(30);
/// The time until an answer begins, from the last bytes of the request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(90);
/// A body, unless the settings name a number.
pub const DEFAULT_BODY_BYTES: usize = 4 << 20;
/// The bodies and records of all running requests, beside one body of the largest size.
pub const ALL_BODIES_BYTES: usize = 64 << 20;
/// The same on a small node.
pub const LEAST_BODIES_BYTES: usize = 24 << 20;
/// Records in one request.
pub const MAX_WRITTEN_RECORDS: usize = 50_000;
/// What a record or a header of a request takes in memory beside its bytes, until it is answered.
pub const RECORD_OVERHEAD_BYTES: usize = 400;
/// The key and headers that all lines of a request share may take this many times the limit of a body.
pub const MAX_REPEATED_BODIES: usize = 4;
/// Records that are sent again one by one, because their batch was too large for the topic.
pub const MAX_SINGLE_RECORDS: usize = 1000;
/// How long after its start a write sends rejected records again. It is what `REQUEST_TIMEOUT` leaves
/// beside the login, the creation of the topic and the delivery timeout of the last round.
pub const REWRITE_TIME: Duration = Duration::from_secs(25);
/// How often a write without an outcome checks that its topic still exists.
pub const TOPIC_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// A compressed body is unpacked and charged in steps of this size.
pub const UNPACK_STEP_BYTES: usize = 64 << 10;
/// A stream of records ends after this long without a whole record, unless its bytes keep arriving
/// at the minimum rate.
pub const STREAM_IDLE: Duration = Duration::from_secs(60);
/// How long a record of a stream waits for others, to be written with them.
pub const STREAM_LINGER: Duration = Duration::from_millis(5);
/// Records of a stream that are written together.
pub const STREAM_BATCH_RECORDS: usize = 1000;
/// A stream writes its records when their text has this size.
pub const STREAM_BATCH_BYTES: usize = 1 << 20;
/// How long a body above the size limit is read and dropped after its request was refused.
pub const DRAIN_TIME: Duration = Duration::from_secs(2);
/// A line that becomes a record. With its batch it fits a topic's default `max.message.bytes`.
pub const MAX_LINE_BYTES: usize = 1_000_000;
/// The name of a topic, group or consumer.
pub const MAX_NAME_BYTES: usize = 249;
/// How long a write waits for the brokers to create its topic.
pub const TOPIC_CREATION_WAIT: Duration = Duration::from_secs(5);

/// Pages, look-ups and receives from queues that run at once.
pub const MAX_READERS: usize = 256;
/// The memory that each of them is planned with.
pub const READER_BYTES: usize = 1 << 20;
/// Open tails, unless the settings name a number.
pub const DEFAULT_TAILS: usize = 512;
/// The memory that a tail is planned with, beside what it takes of a budget.
pub const TAIL_BYTES: usize = 512 << 10;
/// The files that a tail or another reader is planned with: its caller's, and those to three brokers.
pub const FILES_PER_READER: usize = 5;
/// A tail sends its events when they have this size.
pub const TAIL_CHUNK_BYTES: usize = 64 << 10;
/// Partitions of one page or tail. Their cursor must fit the head of a request.
pub const MAX_READ_PARTITIONS: usize = 1000;
/// What a reader fetches from one broker at a time. A broker sends a larger first batch all the same.
pub const FETCH_BYTES: i32 = 128 << 10;
/// How long a broker holds the fetch of a tail.
pub const FETCH_WAIT: Duration = Duration::from_millis(500);
/// Records that a tail turns into text at once.
pub const RECORDS_AT_ONCE: usize = 100;
/// Records of a page, unless the request names a number.
pub const DEFAULT_PAGE_RECORDS: usize = 100;
/// Records of a page.
pub const MAX_PAGE_RECORDS: usize = 10_000;
/// A page ends with the record that brings it to this size.
pub const MAX_PAGE_BYTES: usize = 1 << 20;
/// A page that lacks existing records after this long is answered as it is.
pub const PAGE_TIME: Duration = Duration::from_secs(5);
/// How long a request may wait for records.
pub const MAX_WAIT: Duration = Duration::from_secs(30);
/// How often a tail looks for new partitions, and shows a silent connection that it lives.
pub const TAIL_PULSE: Duration = Duration::from_secs(10);
/// A message from a WebSocket's client, which has nothing to say.
pub const MAX_SOCKET_MESSAGE_BYTES: usize = 1024;

/// Bytes that brokers read for one look-up by key. A topic with an index needs a few thousand.
pub const MAX_LOOK_UP_BYTES: u64 = 1 << 30;
/// The longest time of a look-up by key, which holds the place of a reader.
pub const LOOK_UP_TIME: Duration = Duration::from_secs(30);

/// Receipts of queues that are open. Each is a share session, of which a broker has 2,000 by default.
pub const MAX_LEASES: usize = 500;
/// Open receipts of one principal that has logged in.
pub const MAX_LEASES_PER_PRINCIPAL: usize = 250;
/// A receipt ends at this age. It is the longest lock that brokers allow by default.
pub const LEASE_LIFETIME: Duration = Duration::from_secs(60);
/// The least time between two rounds of asking the leaders which receipts are settled.
pub const LEASE_CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// How long a receive waits for the leaders to say which receipts are settled.
pub const LEASE_CHECK_WAIT: Duration = Duration::from_secs(2);
/// The least wait of a receive. The leader may have to load the queue's state first.
pub const MIN_RECEIVE_WAIT: Duration = Duration::from_millis(200);
/// Queues that are remembered as prepared.
pub const MAX_PREPARED_QUEUES: usize = 1000;
/// A queue is prepared again after this long, for the sake of new partitions.
pub const PREPARED_LIFETIME: Duration = Duration::from_secs(60);

/// Consumer instances of all callers.
pub const MAX_INSTANCES: usize = 256;
/// Consumer instances of one principal that has logged in.
pub const MAX_INSTANCES_PER_PRINCIPAL: usize = 64;
/// A consumer instance ends after this long without a request, as in Confluent's proxy.
pub const INSTANCE_IDLE: Duration = Duration::from_secs(300);
/// How often an instance without requests sees to its membership.
pub const INSTANCE_PULSE: Duration = Duration::from_secs(1);
/// How long a request for records waits for a rebalance, before its own wait begins. It covers the
/// default `group.initial.rebalance.delay.ms`, so the first request of a new group gets records.
pub const INSTANCE_JOIN_WAIT: Duration = Duration::from_secs(5);
/// How long after an answer with records a rebalance waits for their commit. A consumer of Kafka that
/// has crashed holds up its group as long, by the default `session.timeout.ms`.
pub const COMMIT_WAIT: Duration = Duration::from_secs(45);
/// The same with automatic commits, whose owners have accepted that records can come again.
pub const AUTOMATIC_COMMIT_WAIT: Duration = Duration::from_secs(10);
/// How long a broker holds the fetch of an instance.
pub const INSTANCE_FETCH_WAIT: Duration = Duration::from_millis(100);
/// How often a subscription's pattern is compared with the topics.
pub const PATTERN_REFRESH: Duration = Duration::from_secs(30);
/// A subscription's pattern, when it is compiled.
pub const MAX_PATTERN_BYTES: usize = 1 << 20;
/// The metadata of a committed offset, as far as the protocol can carry them.
pub const MAX_NOTE_BYTES: usize = i16::MAX as usize;
/// Topics or partitions in one request of an instance.
pub const MAX_NAMED_PARTITIONS: usize = 10_000;
