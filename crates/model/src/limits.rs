//! Every limit that is not a setting, with its reason. New limits belong here.

mod budgets;
mod turns;

pub use budgets::*;
pub use turns::*;

/// Longest topic name (Kafka class `Topic`). With a dash and the partition it must fit a file name.
pub const MAX_TOPIC_NAME_LENGTH: usize = 249;

/// Largest frame of a connection that is not authenticated yet. It is also the most memory that
/// such a connection can reserve by announcing a length.
pub const MAX_UNAUTHENTICATED_FRAME_BYTES: usize = 512 * 1024;

/// A segment's key index gets a run whenever the segment has grown by this much. A look-up scans what
/// lies behind the last run.
pub const KEY_RUN_LOG_BYTES: u64 = 2 << 20;

/// A run of a key index takes no further batch once it has so many entries. It is sorted in memory,
/// at 16 bytes an entry, and its hashes of 32 bits must tell keys apart.
pub const KEY_RUN_ENTRIES: usize = 1 << 21;

/// Bytes that one request for a key reads, in all its partitions. The client goes on with a cursor.
pub const MAX_LOOK_UP_READ_BYTES: u64 = 64 << 20;

/// Records of one partition in the answer to a look-up.
pub const MAX_LOOK_UP_RECORDS: usize = 1_000;

/// The answer to a look-up takes no further record once it has so many bytes.
pub const MAX_LOOK_UP_ANSWER_BYTES: usize = 4 << 20;

/// Requests for a key that read at once on one broker. Fetches need the other blocking threads.
pub const MAX_CONCURRENT_LOOK_UPS: usize = 4;

/// Batches remembered for each producer and partition to recognise retries. An idempotent producer
/// has at most five requests in flight (KIP-98).
pub const REMEMBERED_BATCHES: usize = 5;

/// Batches remembered before those of [`REMEMBERED_BATCHES`], and as many again of earlier leaders:
/// the batches in flight at two changes of the leader. Each takes 40 bytes.
pub const OLDER_BATCHES: usize = 2 * REMEMBERED_BATCHES;

/// No producer is forgotten for this long after a start, since files do not tell when its newest batch
/// was appended. Clients retry a batch for minutes (`delivery.timeout.ms`, 2 minutes by default).
pub const PRODUCER_RETRY_SPAN: std::time::Duration = std::time::Duration::from_secs(3600);

/// A batch is refused if it decompresses to more than this many times its size, and to more than
/// [`MIN_DECOMPRESSION_BYTES`]. Zstd and gzip reach about 1:1000 on zeros.
pub const MAX_DECOMPRESSION_RATIO: usize = 1100;

/// Every batch may decompress to this size. Java producers fill batches by their estimated
/// compressed size, so 16 KiB of zstd may hold tens of megabytes.
pub const MIN_DECOMPRESSION_BYTES: usize = 64 * 1024 * 1024;

/// Largest decompressed size of one batch, whatever the ratio says.
pub const MAX_DECOMPRESSED_BATCH_BYTES: usize = 256 * 1024 * 1024;

/// Most elements of one array in a message of Kafka's protocol, as in Kafka. An element of one byte
/// on the wire may take dozens in memory.
pub const MAX_ARRAY_ELEMENTS: u32 = 1_000_000;

/// Most elements and tagged fields of a whole request. The largest requests that the other limits admit
/// fit: [`MAX_GROUP_OFFSETS`] in a topic each, and moves of 300,000 partitions with three replicas.
/// Answers have no such limit, since they grow with the cluster.
pub const MAX_REQUEST_ELEMENTS: u32 = 1_500_000;

/// Most partitions of one Fetch request. Each takes several times the memory of another request's
/// element. A consumer of more partitions of one leader must split its requests.
pub const MAX_FETCH_PARTITIONS: u32 = MAX_REQUEST_ELEMENTS / 6;

/// Most tagged fields of one struct in a message, as in Kafka.
pub const MAX_TAGGED_FIELDS: u32 = 10_000;

/// Largest HTTP/2 frame between brokers. A batch takes few frames, and streams still interleave.
pub const PEER_FRAME_BYTES: u32 = 1024 * 1024;

/// HTTP/2 window of one stream between brokers, for full throughput on fast links with high
/// latency.
pub const PEER_STREAM_WINDOW_BYTES: u32 = 16 * 1024 * 1024;

/// HTTP/2 window of one connection between brokers.
pub const PEER_CONNECTION_WINDOW_BYTES: u32 = 32 * 1024 * 1024;

/// Largest gRPC message between brokers. A full window of batches and a snapshot chunk fit.
pub const MAX_PEER_MESSAGE_BYTES: usize = 64 * 1024 * 1024;

/// Largest batch of metadata that the controller proposes: changes of three hundred thousand partitions
/// fit, and every release can apply it. Readers have no limit of their own beside those of a message and
/// of a file, so that they can read whatever was once written.
pub const MAX_METADATA_BATCH_BYTES: usize = 16 * 1024 * 1024;

/// Largest record in a batch of metadata. A record of a snapshot may hold what several of them
/// brought, and older releases read none above 16 MiB.
pub const MAX_METADATA_RECORD_BYTES: usize = 1024 * 1024;

/// The name of a cluster's folder in an object store: its id and a suffix. File systems allow no more.
pub const MAX_TIER_HOME_BYTES: usize = 255;

/// So much of a topic's name is in the name of its tier's folder. A hyphen and an id of 22 bytes follow.
pub const MAX_TIER_TOPIC_BYTES: usize = 232;

/// Partitions of a cluster. Every node holds all of them in memory,
/// and a client may ask for all of them in one Metadata request.
pub const MAX_CLUSTER_PARTITIONS: usize = 1_200_000;

/// Replicas of one broker for which a record each fits one batch, so that the broker can be fenced.
pub const MAX_SINGLY_CHANGED_REPLICAS: usize = 200_000;

/// Distinct partition states of a broker with more than [`MAX_SINGLY_CHANGED_REPLICAS`], above which it
/// gets no new replicas. A fence takes about 36 bytes a state. The rest of the batch is room for the
/// states that changes of ISRs and directories add, which are never refused.
pub const MAX_BROKER_STATES: usize = 50_000;

/// Partitions in one record that changes a list of them, at about 20 bytes each.
pub const MAX_LISTED_PARTITIONS: usize = 10_000;

/// Entries of the metadata log that are sent to a node at once, unless a single one is larger: a node
/// that was away for long catches up in steps that each take a fraction of the call's time limit.
pub const METADATA_CATCH_UP_BYTES: usize = 1024 * 1024;

/// Largest snapshot of the metadata that a node takes from another one: forty million partitions. The
/// image itself takes several times as much memory.
pub const MAX_METADATA_SNAPSHOT_BYTES: usize = 4 * 1024 * 1024 * 1024;

const _: () = assert!(MAX_METADATA_BATCH_BYTES + METADATA_CATCH_UP_BYTES < MAX_PEER_MESSAGE_BYTES);

/// Largest message from a leader to a follower: a batch as large as `max.message.bytes` can allow
/// (2 GiB), and what travels with it. The follower's memory grows only with bytes that have arrived.
pub const MAX_LEADER_MESSAGE_BYTES: usize = 2 * 1024 * 1024 * 1024 + MAX_PEER_MESSAGE_BYTES;

/// Partitions in one request for the log ends of another broker. Request and answer stay below 1
/// MB.
pub const MAX_ENDS_ASKED: usize = 10_000;

/// Rows of dormant replicas that a follower sends its leader at once. They become one request to the
/// controller.
pub const MAX_ROWS_COMPARED: usize = 5_000;

/// Leaderships that a broker claims in one request to the controller.
pub const MAX_CLAIMS: usize = 2_000;

/// Partitions of idempotent producers whose order is kept on one connection: as many as a broker may
/// well lead, at 100 bytes each.
pub const MAX_SENT_PARTITIONS: usize = 10_000;

/// Moves of one job. They fit into one batch of metadata records; a larger plan runs as several jobs.
pub const MAX_JOB_MOVES: usize = 100_000;

/// Moves in one metadata record.
pub const MOVES_PER_RECORD: usize = 2_000;

/// Ended jobs that the metadata keeps, so that a command finds the outcome of its job after the next one has begun.
pub const MAX_JOB_OUTCOMES: usize = 8;

/// Unregistered brokers that the balancer recognizes when they come back.
pub const MAX_RETIRED_BROKERS: usize = 256;

/// Batches for which a node remembers that it has deferred them, at about 200 bytes each. An entry is needed only
/// until the client's retry, which takes a tenth of a second.
pub const MAX_DEFERRED_BATCHES: usize = 20_000;

/// How long Produce waits while this broker becomes the leader of a partition. Opening and syncing
/// a log takes less. Clients' request timeouts are longer, and other batches on the connection wait
/// too.
pub const LEADERSHIP_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// How long a request waits for a dormant replica to wake. Thousands may wake at once, each with a new
/// directory.
pub const WAKE_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// How long the answer to a forwarded request waits until this broker has acted on the change.
pub const RECONCILER_WAIT_OF_A_CHANGE: std::time::Duration = std::time::Duration::from_secs(1);

/// How long a Metadata answer waits until this broker has acted on what it says. Impatient clients
/// give a request half a second.
pub const RECONCILER_WAIT_OF_METADATA: std::time::Duration = std::time::Duration::from_millis(250);

/// How long a former coordinator tries to pass an offset commit on. Then it answers NOT_COORDINATOR.
pub const COMMIT_RELAY_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Replicas that have fallen asleep, and whose topics keep their counters of traffic for a while.
pub const MAX_SLEEPING_TRAFFIC_COUNTERS: usize = 10_000;

/// Dormant replicas that a reading request wakes at once. They share a sync; the others wake later.
pub const MAX_WAKES_OF_A_REQUEST: usize = 256;

/// A log with at most so many segments falls asleep with its newest timestamp, which may take a read of each.
pub const MAX_SEGMENTS_READ_FOR_SLEEP: usize = 100;

/// The most bytes of batches that are read for that. Each segment is read from its largest timestamp on.
pub const MAX_BYTES_READ_FOR_SLEEP: u64 = 1024 * 1024;

/// How long DeleteRecords waits on a disk that is short of space. If the new log start cannot be
/// written by then, the operator must free space first.
pub const FULL_DISK_DELETE_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// Requests of one connection that are processed at once. Further ones wait in the socket. Clients
/// have five (idempotent producers) to some dozens (librdkafka) in flight.
pub const MAX_REQUESTS_IN_FLIGHT: usize = 64;

/// Bytes of those requests. A larger request is processed alone. This holds the five requests of
/// 1 MiB that Java's producer has in flight; more would only wait in the broker's memory.
pub const MAX_REQUEST_BYTES_OF_A_CONNECTION: usize = 6 * 1024 * 1024;

/// Longest properties file. Kafka's longest server.properties has some kilobytes.
pub const MAX_PROPERTIES_FILE_BYTES: u64 = 4 * 1024 * 1024;

/// The largest default of `queued.max.request.bytes`: bytes of requests in memory, all connections together.
/// Above it the broker reads only small requests until others are answered.
pub const MAX_REQUEST_BYTES_IN_FLIGHT: usize = 1024 * 1024 * 1024;

/// Memory reserved for a frame when only its length is known. Above it memory grows with the bytes
/// that arrive.
pub const FRAME_RESERVE_BYTES: usize = 256 * 1024;

/// How long a login waits for memory before its connection is closed.
/// Closing resolves connections that wait for each other.
pub const MEMORY_WAIT: std::time::Duration = std::time::Duration::from_secs(10);

/// The most bytes of records that answers to Fetch hold in memory, all connections of a node together. One
/// answer takes at most half of what is free.
pub const MAX_RECORDS_BYTES_IN_FLIGHT: usize = 128 * 1024 * 1024;

/// How long an answer keeps its records in memory while the client takes nothing. Clients that work
/// pause for less; for the others records are read again later.
pub const RECORDS_HOLD_LIMIT: std::time::Duration = std::time::Duration::from_millis(250);

/// Bytes of records that are read at once for an answer that gave its memory back. Small, so that
/// hundreds of slow clients have room beside each other.
pub const RECORDS_PIECE_BYTES: usize = 256 * 1024;

/// From this size on, the records of a partition go from the page cache to a plain socket. Copying
/// fewer costs less than the further system calls.
pub const MIN_SENT_FROM_FILE_BYTES: usize = 128 * 1024;

/// How long after their check records may go from the page cache to a socket. Later they are checked again.
pub const CHECK_LIFETIME: std::time::Duration = std::time::Duration::from_secs(5);

/// For each checked byte that the page cache loses before it is sent, so many are sent from memory. So even with a
/// page cache that is far too small, only about a fifth of the records is read twice.
pub const COPIED_FOR_AN_EVICTED_BYTE: usize = 4;

/// Bytes of empty batches that one Fetch request reads to find the next records: a million batches.
pub const MAX_SKIPPED_BYTES: usize = 64 * 1024 * 1024;

/// Each read that skips empty batches asks for at least this many bytes, and counts as many towards
/// [`MAX_SKIPPED_BYTES`]. So one request passes at most 4,096 segments without records.
pub const MIN_SKIPPED_BYTES: usize = 16 * 1024;

/// KafkaJS passes the offsets without records at the end of a log with one fetch for each. Up to so
/// many offsets before the end, those fetches are answered at once.
pub const MAX_STEPPED_OFFSETS: i64 = 10_000;

/// Bytes that an answer keeps for a client that takes nothing. The client is back once the socket
/// takes them.
pub const STALLED_ANSWER_BYTES: usize = 4 * 1024;

/// Smallest piece of an answer that goes to the socket as a buffer of its own. Copying a smaller one
/// costs less.
pub const MIN_SEGMENT_BYTES: usize = 512;

/// How long the broker waits for a refused client to take its earlier answers, and then to close its
/// side. A client can finish sending the largest frame in that time. Such connections do not count for
/// `max.connections`, and beyond their own limit they are dropped at once.
pub const CLOSE_WAIT: std::time::Duration = std::time::Duration::from_secs(5);

/// Bytes of a refused frame in which the broker looks for the API and the client id.
pub const REFUSED_HEADER_BYTES: usize = 512;

/// How long the broker waits for the [`REFUSED_HEADER_BYTES`] of a refused frame. Clients send a
/// header together with its length.
pub const REFUSED_HEADER_WAIT: std::time::Duration = std::time::Duration::from_millis(100);

/// Log lines a minute about refused clients, for each reason.
pub const REFUSAL_LINES_PER_REASON: u8 = 16;

/// Characters of a client id in a log line about a refused client.
pub const MAX_LOGGED_CLIENT_ID_CHARS: usize = 256;

/// Connections to the HTTP listener: a metrics scraper and some probes need few.
pub const MAX_HTTP_CONNECTIONS: usize = 64;

/// Buffers in one vectored write to a socket. More do not make it faster.
pub const MAX_SOCKET_SLICES: usize = 64;

/// The default of `millrace.blocking.threads` lies in this range. The threads start on demand.
pub const DEFAULT_BLOCKING_THREADS: std::ops::RangeInclusive<usize> = 16..=512;

/// Blocking threads for each log directory by default: a fast disk needs several reads in flight, and
/// threads that wait for one disk must leave some for the others.
pub const BLOCKING_THREADS_PER_DIRECTORY: usize = 8;

/// Blocking threads that each pool outside the data path may start.
pub const MAX_CONTROL_BLOCKING_THREADS: usize = 4;

/// The longest block of a thread stays on `/metrics` for at least this long, so that a scrape sees it.
pub const THREAD_BLOCK_WINDOW: std::time::Duration = std::time::Duration::from_secs(5 * 60);

/// A node that has not heard from an active controller for this long says so and is not ready. The
/// election after a controller that hangs takes two seconds, on a busy machine some more.
pub const CONTROLLER_LOST_AFTER: std::time::Duration = std::time::Duration::from_secs(5);

/// Member ids that a classic group has assigned and whose clients have not joined yet (KIP-394).
/// Each expires with the session timeout of its client, after half an hour at most.
pub const MAX_PENDING_MEMBERS: usize = 10_000;

/// Size of all subscriptions of a group. In a classic group, those of the chosen assignor must fit
/// one record, and members may support several assignors. In a consumer group, equal subscriptions
/// count once, regular expressions count with all their topics, and client id, rack and so on count
/// too.
pub const MAX_GROUP_SUBSCRIPTION_BYTES: usize = 16 * 1024 * 1024;

/// Topics that a consumer group remembers although its members may not describe them, because its
/// regular expressions match them. An expression with more is matched against all topics each time.
pub const MAX_HIDDEN_MATCHES: usize = 1_000;

/// Tasks of a streams group. The record of a member that holds them all fits the smallest batch of an
/// internal topic.
pub const MAX_STREAMS_TASKS: usize = 50_000;

/// Offsets of tasks that the coordinator keeps for the members of one streams group: an offset and an
/// end offset of each task on five members. Further reports only lose their say in the assignment.
pub const MAX_STREAMS_TASK_OFFSETS: usize = 10 * MAX_STREAMS_TASKS;

/// The part of a batch that the record of a topology leaves to the other records of its decision.
pub const STREAMS_BATCH_RESERVE_BYTES: usize = 64 * 1024;

/// Tombstones in one step of the removal of expired or deleted offsets. Other requests run between
/// the steps.
pub const MAX_SWEEP_RECORDS: usize = 1_000;

/// Offsets that one step of the removal of expired or deleted offsets examines.
pub const MAX_SWEEP_OFFSETS: usize = 20_000;

/// Size of an offset's record in a batch without its texts: numbers, lengths, versions.
pub const RECORD_OVERHEAD_BYTES: usize = 80;

/// Partitions for which one group may commit offsets. It keeps a client that invents partitions from
/// filling the coordinator's memory.
pub const MAX_GROUP_OFFSETS: usize = 500_000;

/// The smallest `max.message.bytes` and `max.decompressed.message.bytes` of an internal topic. One
/// record holds all members of a group. Half of Kafka's default admits the limits that clusters have.
pub const MIN_INTERNAL_MESSAGE_BYTES: i64 = 512 << 10;

/// The smallest `message.timestamp.before.max.ms` of an internal topic. A coordinator reads the clock
/// before its log does, and a busy broker can stall between the two.
pub const MIN_INTERNAL_TIMESTAMP_AGE_MS: i64 = 60_000;

/// A group commit slower than this counts as slow. Healthy disks take some milliseconds, busy ones
/// some tens.
pub const SLOW_SYNC: std::time::Duration = std::time::Duration::from_millis(500);

/// A log directory counts as slow after this long with slow group commits only.
pub const SLOW_AFTER: std::time::Duration = std::time::Duration::from_secs(2);

/// Of one wait, at most this much counts towards [`SLOW_AFTER`]: the process may have been paused.
pub const LONGEST_COUNTED_WAIT: std::time::Duration = std::time::Duration::from_secs(1);

/// The controller acts on a broker's report of slow directories after this long. Disks that become
/// slow or healthy together are reported within this time, and no leader moves between them.
pub const SLOW_REPORT_DELAY: std::time::Duration = std::time::Duration::from_millis(1500);

/// A slow directory is healthy again after this long without a slow group commit.
pub const HEALTHY_AFTER: std::time::Duration = std::time::Duration::from_secs(5);

/// Topics for which one connection remembers that it may read or write. Further topics are checked
/// against the ACLs on each request.
pub const MAX_PERMITTED_TOPICS: usize = 1_024;

/// Requests that one node has open at the policy service.
pub const MAX_POLICY_QUESTIONS: usize = 32;

/// Size of one answer of the policy service. A verdict needs some tens of bytes.
pub const MAX_POLICY_ANSWER_BYTES: usize = 64 * 1024;

/// Bytes of names in the cached verdicts of the policy service. Clients choose these names.
pub const MAX_POLICY_CACHE_BYTES: usize = 32 * 1024 * 1024;

/// Audit lines a second for each of denials, permissions and failed logins. Further ones are counted.
pub const MAX_AUDIT_LINES_PER_SECOND: u32 = 100;

/// Bytes of audit lines that wait for their writer. Further lines are counted.
pub const MAX_AUDIT_QUEUE_BYTES: usize = 16 * 1024 * 1024;

/// Bytes of one text in an audit line. A longer text is cut.
pub const MAX_AUDIT_TEXT_BYTES: usize = 2_048;

/// ACLs of a cluster. Every node holds them in memory, and one response lists them all.
pub const MAX_ACLS: usize = 500_000;

/// SCRAM credentials of a cluster. Every node holds them in memory, and one response lists them
/// all.
pub const MAX_SCRAM_CREDENTIALS: usize = 200_000;

/// Users, client ids and addresses that have quotas of their own. Every node holds them in memory,
/// and one response lists them all.
pub const MAX_QUOTA_ENTITIES: usize = 200_000;

/// Delegation tokens of a cluster. Every node holds them in memory, and one response lists them
/// all.
pub const MAX_DELEGATION_TOKENS: usize = 50_000;

/// Delegation tokens that one principal has requested. A user needs no ACL to request a token, and
/// must not use up the tokens of the cluster.
pub const MAX_TOKENS_PER_REQUESTER: usize = 10_000;

/// Size of all names in one ACL, SCRAM credential, delegation token or quota entity. The subject of
/// a certificate has some hundred bytes.
pub const MAX_SECURITY_ENTRY_BYTES: usize = 4096;

/// ACLs, credentials, tokens or quotas that one request changes, as in Kafka.
pub const MAX_SECURITY_CHANGES: usize = 10_000;

/// Clients and addresses whose usage a node measures separately. Under a default quota, a client can
/// invent client ids; those beyond the limit share one quota.
pub const MAX_QUOTA_ACCOUNTS: usize = 100_000;

/// Client ids that agree in this many bytes share a default quota. It bounds an account's size.
pub const MAX_QUOTA_CLIENT_ID_BYTES: usize = 512;

/// How long a new connection may take for TLS and its login together.
pub const LOGIN_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(30);

/// Frames of a login up to this size are always read. Passwords, most tokens and tickets fit.
pub const SMALL_LOGIN_FRAME_BYTES: usize = 16 * 1024;

/// Memory of one listener for larger frames of connections that have not logged in.
pub const MAX_LOGIN_BYTES_IN_FLIGHT: usize = 16 * 1024 * 1024;

/// The largest answer of `sasl.oauthbearer.jwks.endpoint.url`. Real key sets have a few kilobytes.
pub const MAX_JWKS_ANSWER_BYTES: usize = 1024 * 1024;

/// How long `sasl.oauthbearer.jwks.endpoint.url` may take to answer.
pub const JWKS_ANSWER_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// Brokers for which a controller keeps a reverse connection; more than a cluster has.
pub const MAX_REVERSE_CONNECTIONS: usize = 4096;

/// Requests that wait at the coordinator while one transaction is being ended. A producer has one
/// for each broker that it writes to.
pub const MAX_TRANSACTION_WAITERS: usize = 256;

/// Unanswered requests about transactions from one broker to another. Further ones are retried.
pub const MAX_TRANSACTION_QUESTIONS: usize = 16_384;

/// Size of a request about transactions between brokers, or of its response. A partition takes
/// about 30 bytes.
pub const MAX_TRANSACTION_MESSAGE_BYTES: usize = 16 << 20;

/// Transactional producers whose newest connection one coordinator partition remembers. Beyond it,
/// the half that has been idle longest is forgotten.
pub const MAX_PRODUCER_CONNECTIONS: usize = 8192;

/// Bytes of a key store or trust store. The bundle of all public authorities has about 200 KiB.
pub const MAX_TLS_STORE_BYTES: u64 = 16 * 1024 * 1024;

/// Encrypted bytes that a busy TLS connection holds in each direction, and so moves in one system
/// call. An idle connection holds none of them.
pub const TLS_BUFFER_BYTES: usize = 128 * 1024;

/// Connections that an HTTP client keeps open for later requests.
pub const MAX_IDLE_HTTP_CONNECTIONS: usize = 32;

/// Logins of one Kerberos principal that may wait for a ticket. Each holds a blocking thread for as
/// long as the key distribution center is silent.
pub const MAX_WAITING_KERBEROS_LOGINS: usize = 16;

/// Time for one request of a config provider to the API server of Kubernetes.
pub const KUBERNETES_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(10);

/// A Secret or ConfigMap as JSON. Kubernetes allows 1 MiB of data, which its encoding enlarges.
pub const MAX_KUBERNETES_OBJECT_BYTES: usize = 8 << 20;

/// One compiled pattern in the `match` of a client metrics subscription.
pub const MAX_CLIENT_PATTERN_BYTES: usize = 1 << 20;

/// A push of client metrics after decompression, unless `telemetry.max.bytes` is larger.
pub const MAX_UNPACKED_TELEMETRY_BYTES: usize = 4 << 20;

/// Erasures that are not complete. Logs check each record that they copy against all of them.
pub const MAX_OPEN_ERASURES: usize = 16;

/// Complete erasures that the cluster remembers. A further one replaces the oldest.
pub const MAX_COMPLETE_ERASURES: usize = 1_000;

/// Topics of one erasure.
pub const MAX_ERASURE_TOPICS: usize = 100;

/// Partitions of one erasure. With the other limits, an order fits one record of the metadata.
pub const MAX_ERASURE_PARTITIONS: usize = 10_000;

/// The keys of one erasure times its topics.
pub const MAX_ERASURE_KEYS: usize = 10_000;

/// Partitions that the status of an erasure names for one broker and one reason.
pub const MAX_AWAITED_PARTITIONS: usize = 10;

/// Clients whose metrics one broker shows; as many as Kafka keeps track of.
pub const MAX_PUSHING_CLIENTS: usize = 16_384;

/// Names and labels of all client metrics on `/metrics`. This bounds the number of series too.
pub const MAX_PUSHED_BYTES: usize = 16 << 20;

/// Names and labels of one client's metrics on `/metrics`. Its further series are left out.
pub const MAX_PUSHED_BYTES_PER_CLIENT: usize = 512 << 10;

/// Labels that a client may give one series.
pub const MAX_PUSHED_LABELS: usize = 16;

/// Characters that are kept of a client's metric name, label or software name. A topic's name fits.
pub const MAX_PUSHED_TEXT_CHARS: usize = 256;

/// SCRAM users among which a login by an unknown name finds the iterations that it shows.
pub const DECOY_SAMPLE_USERS: usize = 256;

/// Bytes of a plan that a command reads. A million partitions take about 100 MiB in JSON.
pub const MAX_PLAN_FILE_BYTES: u64 = 256 << 20;

/// Bytes of the file or of the command's output with the master keys: some hundred keys.
pub const MAX_MASTER_KEYS_BYTES: u64 = 64 << 10;

/// How long `millrace.encryption.key.command` may run. A key service answers within seconds.
pub const KEY_COMMAND_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);

/// Keys of an encrypted directory, one for each rotation. Further rotations change only the master key.
pub const MAX_DIRECTORY_KEYS: usize = 1_000;

/// Group commits of which a log directory reports the median wait.
pub const RECENT_SYNCS: usize = 31;

/// Group commits older than this do not count for the median wait of a log directory.
pub const RECENT_SYNC_AGE: std::time::Duration = std::time::Duration::from_secs(60);

/// Groups of one partition of `__consumer_offsets` whose rebalances are counted.
pub const MAX_REBALANCE_STREAKS: usize = 64;

/// After this long without a rebalance a group's count of rebalances begins anew: three times the
/// default of `max.poll.interval.ms`, which is the period of the most common loop.
pub const REBALANCE_STREAK_PAUSE: std::time::Duration = std::time::Duration::from_secs(900);

/// How long a broker keeps records that it has set aside: enough for a weekend and a holiday.
pub const SET_ASIDE_FOR: std::time::Duration = std::time::Duration::from_secs(7 * 24 * 3600);

/// The least that a controller adds to all leader epochs if it may lack metadata: more leaderships than a
/// partition has while one voter is down.
pub const LEAST_EPOCH_JUMP: u16 = 10_000;

/// The entries of the metadata log that `millrace quorum recover` leaves out: more than the lost voters can have
/// written without the survivor. Broker epochs follow the index.
pub const RECOVERY_INDEX_JUMP: u64 = 1_000_000_000;

/// How long a replica waits for room to set records aside. Then it drops them, so that a full disk
/// does not stop replication.
pub const SET_ASIDE_SPACE_WAIT: std::time::Duration = std::time::Duration::from_secs(10);

/// The stray folders of one log directory that are checked for their age at a time.
pub const STRAYS_VISITED: usize = 1_000;

/// The time between two checks of [`STRAYS_VISITED`] folders.
pub const STRAYS_VISITED_EVERY: std::time::Duration = std::time::Duration::from_secs(1);

/// The stray folders that a full log directory removes at a time. Checkpoints wait meanwhile.
pub const STRAYS_REMOVED_FOR_ROOM: usize = 64;

/// The stray folders that one broker names to `millrace doctor`. It only counts the others.
pub const MAX_STRAYS_REPORTED: usize = 100;

/// The largest list of a node's directories that a start reads: hundreds of the longest paths.
pub const MAX_DIRECTORY_LIST_BYTES: u64 = 1 << 20;

/// How many starts of each controller a node remembers. The files of a clone are known by them, unless there have
/// been more starts since.
pub const REMEMBERED_RUNS: usize = 64;

/// How many of its own starts a node remembers. A log that was last written in an older start looks like the log of
/// another node, so the list must outlast any idle partition.
pub const REMEMBERED_STORE_RUNS: usize = 100_000;

/// The largest file `millrace.runs` that a node reads: the starts of a hundred controllers, and
/// [`REMEMBERED_STORE_RUNS`] of up to ten bytes each.
pub const MAX_RUNS_FILE_BYTES: u64 = 2 << 20;

/// `millrace doctor` counts how often each broker was fenced within this time.
pub const RECENT_FENCINGS_WITHIN: std::time::Duration = std::time::Duration::from_secs(10 * 60);

/// The fencings that a broker remembers for `millrace doctor`, of all brokers together.
pub const MAX_RECENT_FENCINGS: usize = 1_000;

/// A topic or partition without traffic for this long has no series of its own on `/metrics`.
pub const METRICS_IDLE_AFTER: std::time::Duration = std::time::Duration::from_secs(15 * 60);

/// Accounts of quotas that `/metrics` shows. Clients choose their ids, and so the number of accounts.
pub const MAX_QUOTA_ACCOUNTS_SHOWN: usize = 500;
