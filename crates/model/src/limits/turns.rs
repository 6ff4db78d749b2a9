//! How much one connection may do on a thread that serves other sockets too.

use std::time::Duration;

/// A connection that has spent this long on beginning requests lets other tasks run.
pub const CONNECTION_TURN: Duration = Duration::from_millis(1);

/// A development build and the simulation report a task that computes for longer without a pause. Both are
/// slower than a release.
pub const REPORTED_TURN: Duration = Duration::from_millis(10);

/// Checking or reading so many bytes of plain batches takes about one turn. More work in one
/// piece goes to a blocking thread.
pub const TURN_BYTES: usize = 2 * 1024 * 1024;

/// A connection lets other tasks run when it has sent so many bytes of an answer. With TLS that takes about one turn.
pub const SEND_TURN_BYTES: usize = 512 * 1024;

/// A connection is busy if it has received and sent so many bytes within [`BUSY_WITHIN`]. It then waits for a new turn.
/// One read takes no more than this, since the thread must also replicate what it has read.
pub const BUSY_BYTES: usize = 256 * 1024;

/// See [`BUSY_BYTES`]. The time begins anew with each turn.
pub const BUSY_WITHIN: Duration = Duration::from_millis(200);

/// A busy connection waits at most so long for the other busy ones, so that it gets on while small requests fill the thread.
/// If their turns take longer than this together, other tasks wait for several of them again.
pub const LONGEST_TURN_WAIT: Duration = Duration::from_millis(100);

/// Blocking threads that check produced batches at once, for each data thread. By default that is
/// one for each core. Each may hold a decompressed batch.
pub const CHECKS_FOR_A_DATA_THREAD: usize = 2;

/// Bytes of later requests that a connection reads while one request waits for dormant replicas.
pub const READ_AHEAD_BYTES: usize = 1024 * 1024;

/// The same in requests. One read from the socket may bring more.
pub const READ_AHEAD_REQUESTS: usize = 1024;
