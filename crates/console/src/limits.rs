//! The bounds of the console. It shares its process with a broker, whose memory it must not take.

use std::time::Duration;

pub use millrace_edge::BROKER_TIMEOUT;

/// Open HTTP connections. A browser uses six.
pub const MAX_CONNECTIONS: usize = 256;
/// The time for the head of the next request, and for a body.
pub const READ_TIMEOUT: Duration = Duration::from_secs(15);
/// A connection ends at this age, also if the browser has stopped reading.
pub const MAX_CONNECTION_AGE: Duration = Duration::from_secs(60);
/// The URL and headers of a request.
pub const MAX_HEAD_BYTES: usize = 32 << 10;
/// The body of a login, which has room for a large token.
pub const MAX_LOGIN_BYTES: usize = 32 << 10;
/// The body of a change. The reset of 10,000 partitions with the longest topic names fits.
pub const MAX_BODY_BYTES: usize = 4 << 20;
/// Objects, arrays and their entries in a body, which cost far more memory than their text.
pub const MAX_BODY_ENTRIES: usize = 100_000;
/// Requests that run at once. Others wait for a few seconds.
pub const MAX_REQUESTS: usize = 8;
/// Searches that run at once. Each also counts towards [`MAX_REQUESTS`].
pub const MAX_SEARCHES: usize = 2;
/// Logins that run at once. They take no turn from a person who has logged in.
pub const MAX_LOGINS: usize = 2;
/// The time for a whole request.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The time for a call whose answer a page can do without.
pub const OPTIONAL_CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the answer to a change waits until the broker shows the change.
pub const CHANGE_VISIBLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Sessions of all users.
pub const MAX_SESSIONS: usize = 256;
/// Sessions of one user. A further login ends the oldest.
pub const MAX_SESSIONS_PER_USER: usize = 8;
/// A session ends after this long without a request.
pub const SESSION_IDLE: Duration = Duration::from_secs(30 * 60);
/// A session ends at this age.
pub const MAX_SESSION_AGE: Duration = Duration::from_secs(12 * 3600);
/// A session's connections to the brokers end at this age, so a withdrawn password ends the session.
pub const MAX_CLIENT_AGE: Duration = Duration::from_secs(60);
/// How often expired sessions and cursors are dropped, while there are any.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(20);

/// Runs of doctor at once, for all users.
pub const MAX_EXAMINATIONS: usize = 2;
/// The least time between two runs of doctor for one user, however many browsers ask.
pub const MIN_EXAMINATION_PAUSE: Duration = Duration::from_secs(3);
/// Requests wait for a run of doctor until it has this age.
pub const EXAMINATION_WAIT: Duration = Duration::from_secs(2);
/// The time for a whole run of doctor.
pub const EXAMINATION_TIMEOUT: Duration = Duration::from_secs(60);
/// The time for one of doctor's calls to a broker, as in the command.
pub const DOCTOR_CALL_TIMEOUT: Duration = Duration::from_secs(3);
/// A verdict is shown for this long after its successor should have come. Then health is unknown.
pub const VERDICT_GRACE: Duration = Duration::from_secs(15);
/// In a cluster with more partitions, doctor examines only brokers, disks and the quorum.
pub const MAX_EXAMINED_PARTITIONS: usize = 50_000;
/// In such a cluster, the result of a pass over all topics is used for this many times its duration.
pub const PASS_REUSE_FACTOR: u32 = 50;
/// Results of such passes that are kept, of all users. Each has at most a page of names.
pub const MAX_KEPT_PASSES: usize = 256;
/// Doctor does not examine the groups of a broker that coordinates more.
pub const MAX_EXAMINED_GROUPS: usize = 10_000;
/// Topics with trouble that a verdict lists. If there are more, no other topic counts as healthy.
pub const MAX_TROUBLED_TOPICS: usize = 1000;

/// How far back the charts reach.
pub const HISTORY_LENGTH: Duration = Duration::from_secs(3600);
/// How often all brokers are asked for their counters. Each round is a point of the charts.
pub const ROUND_INTERVAL: Duration = Duration::from_secs(10);
/// Rounds in the history. With all series in use they take about 18 MB, without the names.
pub const MAX_ROUNDS: usize = (HISTORY_LENGTH.as_secs() / ROUND_INTERVAL.as_secs()) as usize;
/// A round that has lasted longer is a gap.
pub const MAX_ROUND_LENGTH: Duration = Duration::from_secs(19);
/// Topics with recent traffic in the report of one broker.
pub const MAX_REPORTED_TOPICS: usize = 1000;
/// Topics in a round, the busiest first; 64 bytes each.
pub const MAX_CHARTED_TOPICS: usize = 200;
/// Groups whose lag is kept.
pub const MAX_CHARTED_GROUPS: usize = 200;
/// Pairs of a group and a topic in a round; about 70 bytes each.
pub const MAX_CHARTED_LAGS: usize = 500;
/// Committed offsets of the groups whose lag is kept.
pub const MAX_CHARTED_OFFSETS: usize = 10_000;
/// The lag of a group with a longer name is not kept.
pub const MAX_CHARTED_GROUP_NAME_BYTES: usize = 255;
/// A group gives way to others after this long without a commit, and without a look at its charts.
pub const CHARTED_GROUP_IDLE: Duration = Duration::from_secs(10 * 60);
/// For this long after a commit, a broker reports a group that the console does not know yet.
pub const COMMIT_MEMORY: Duration = Duration::from_secs(60);
/// In its first rounds a console also looks for groups that have stopped before its start.
pub const DISCOVERY_ROUNDS: usize = 3;
/// Earlier high watermarks of one partition, for the lag in seconds; 16 bytes each.
pub const MAX_END_MARKS: usize = 31;

/// Rows of a page, unless the request names a number.
pub const DEFAULT_PAGE_ROWS: usize = 50;
/// Rows of a page.
pub const MAX_PAGE_ROWS: usize = 500;
/// Groups that one request asks about at once.
pub const GROUPS_AT_ONCE: usize = 8;
/// Groups whose offsets one request reads, to sort them by lag or to select them by topic.
pub const MAX_COMPARED_GROUPS: usize = 10_000;
/// Partitions of a group that are shown with their member.
pub const MAX_ASSIGNED_PARTITIONS: usize = 100_000;
/// Open transactions whose beginnings one request reads, to sort them by age.
pub const MAX_COMPARED_TRANSACTIONS: usize = 2000;
/// Partitions whose last stable offsets one request reads.
pub const MAX_CHECKED_PARTITIONS: usize = 50_000;
/// Partitions that are held back and whose transactions one request looks up; the worst come first.
pub const MAX_HELD_PARTITIONS: usize = 2000;
/// Partitions that are shown as held back.
pub const MAX_SHOWN_HOLDS: usize = 10;
/// Partitions that one reassignment of the console covers. They all copy at once.
pub const MAX_REASSIGNED_PARTITIONS: usize = 500;
/// Moves that one request to the controller cancels.
pub const CANCELS_AT_ONCE: usize = 1000;
/// The time to read the notes of one mirror for the page Mirrors.
pub const MIRROR_NOTES_TIMEOUT: Duration = Duration::from_secs(10);
/// An older inspection of a mirror is outdated. A mirror inspects every three rounds, and the longest
/// `interval.ms` is one minute.
pub const MAX_INSPECTION_AGE: Duration = Duration::from_secs(4 * 60);
/// A longer name in an assignment names no topic.
pub const MAX_TOPIC_NAME_BYTES: usize = 249;

/// A search answers with a cursor after this long.
pub const SEARCH_TIME: Duration = Duration::from_secs(2);
/// A search answers with a cursor after it has fetched this many bytes.
pub const SEARCH_BYTES: usize = 64 << 20;
/// A search answers with a cursor once its matches have this much text.
pub const MATCH_BYTES: usize = 2 << 20;
/// Partitions in one lookup by time.
pub const LOOKUPS_AT_ONCE: usize = 256;
/// The first fetch of a search from a partition. Each further one may be twice as large.
pub const MIN_FETCH_BYTES: usize = 16 << 10;
/// A fetch of a search. A broker sends a larger first batch all the same.
pub const MAX_FETCH_BYTES: usize = 1 << 20;
/// A batch after decompression.
pub const MAX_BATCH_BYTES: usize = 64 << 20;
/// Records of one batch that a scan holds.
pub const MAX_SCANNED_RECORDS: usize = 1 << 16;
/// The time for the scan of one fetch.
pub const SCAN_TIME: Duration = Duration::from_millis(500);
/// The text of a key, of a value, and of all headers, in a list of records.
pub const PREVIEW_BYTES: usize = 16 << 10;
/// The text of a key, of a value, and of all headers, of a record that is asked for in full.
pub const FULL_BYTES: usize = 1 << 20;
/// Headers that a record is shown with.
pub const MAX_SHOWN_HEADERS: usize = 1000;
/// Headers of a record that a query sees, and that a copy of a record may have.
pub const MAX_READ_HEADERS: usize = 10_000;
/// A record that is sent again.
pub const MAX_RESENT_BYTES: usize = 16 << 20;
/// Characters of a query, and of a list of columns.
pub const MAX_QUERY_CHARS: usize = 2000;
/// Words and conditions of a query. Each costs a pass over a record.
pub const MAX_QUERY_TERMS: usize = 50;
/// Parentheses and `not`s around a term of a query.
pub const MAX_QUERY_DEPTH: usize = 20;
/// Objects and arrays around a field that a path finds.
pub const MAX_FIELD_DEPTH: usize = 100;
/// Fields that are shown as columns.
pub const MAX_COLUMNS: usize = 20;
/// Warnings in the answer to a search.
pub const MAX_WARNINGS: usize = 10;
/// Cursors of all users.
pub const MAX_CURSORS: usize = 1024;
/// Partitions in all cursors; about 50 bytes each.
pub const MAX_CURSOR_PARTITIONS: usize = 200_000;
/// A cursor ends at this age.
pub const MAX_CURSOR_AGE: Duration = Duration::from_secs(15 * 60);

/// The time to fetch one schema with all that it refers to.
pub const REGISTRY_TIMEOUT: Duration = Duration::from_secs(3);
/// Schemas that one request fetches. Binary data can look like many different schema ids.
pub const MAX_SCHEMA_LOOKUPS: usize = 32;
/// The subjects of a page whose newest versions are fetched at once.
pub const PARALLEL_SUBJECTS: usize = 4;
/// The subjects of a topic's keys, and of its values, that are shown. Each context can have one.
pub const MAX_TOPIC_SUBJECTS: usize = 20;
/// Cached schemas and failures.
pub const MAX_SCHEMAS: usize = 512;
/// The source text of the cached schemas.
pub const MAX_SCHEMA_BYTES: usize = 8 << 20;
/// How long the registry is not asked again for a schema that it failed to give, or that it gave
/// by one person's rights.
pub const SCHEMA_RETRY: Duration = Duration::from_secs(30);
