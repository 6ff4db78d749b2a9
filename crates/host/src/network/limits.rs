//! The limits of look-ups and of connecting.

use std::time::Duration;

/// How long the answer of a look-up is used without asking again. It serves a burst of connections.
pub const ANSWER_LIFETIME: Duration = Duration::from_millis(250);

/// How long a connection waits for a look-up if the host's earlier addresses are known. It is well
/// below the time for a probe of a node.
pub const PATIENCE: Duration = Duration::from_millis(100);

/// How long a connection waits for the first addresses of a host. The look-up goes on after that.
pub const FIRST_LOOK_UP: Duration = Duration::from_secs(60);

/// A look-up that takes this long is logged.
pub const SLOW_LOOK_UP: Duration = Duration::from_secs(1);

/// The most hosts that are remembered, and so the most look-ups at a time.
pub const MAX_HOSTS: usize = 1024;

/// How long one address of a host is tried alone, before the next is tried beside it (RFC 8305).
pub const NEXT_ADDRESS_AFTER: Duration = Duration::from_millis(250);
