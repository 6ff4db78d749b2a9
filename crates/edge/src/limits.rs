//! The bounds that the console and the gateways have in common.

use std::time::Duration;

/// The time for a TLS handshake.
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request waits for its turn.
pub const QUEUE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time for one call to a broker.
pub const BROKER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a key store or trust store is used before its file is read again.
pub const STORE_RELOAD_INTERVAL: Duration = Duration::from_secs(10);
