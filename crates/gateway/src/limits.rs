//! The bounds of the gateways. They may share their process with a broker, whose memory they must
//! not take.

use std::time::Duration;

/// Open connections of the HTTP gateway, unless the settings name a number.
pub const DEFAULT_HTTP_CONNECTIONS: usize = 1024;
/// Open connections of the MQTT gateway, unless the settings name a number.
pub const DEFAULT_MQTT_CONNECTIONS: usize = 20_000;
/// How often a blocked write checks the progress of its peer.
pub const READING_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failed accept, as when the process has too many open files.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);

/// Credentials with connections to the brokers, in one gateway. The longest unused one gives way.
pub const MAX_SESSIONS: usize = 512;
/// The same where files are few.
pub const MIN_SESSIONS: usize = 8;
/// The files that a session or a consumer instance is planned with: its connections to three brokers.
pub const FILES_PER_SESSION: usize = 10;
/// Principals whose producer ids one gateway keeps for their next sessions.
pub const MAX_KEPT_PRODUCER_IDS: usize = 50_000;
/// The kept ids of one principal.
pub const MAX_KEPT_PRODUCER_IDS_PER_PRINCIPAL: usize = 16;
/// Credentials of one principal that have connections. Tokens change often.
pub const MAX_SESSIONS_PER_PRINCIPAL: usize = 64;
/// First logins that run at once. They take no turn from a caller that has logged in.
pub const MAX_LOGINS: usize = 16;
/// A credential is shown to a broker again after this long, so a withdrawn one stops working.
pub const LOGIN_LIFETIME: Duration = Duration::from_secs(10);
/// When a broker is silent for this long during a login, another one is asked too.
pub const LOGIN_PATIENCE: Duration = Duration::from_secs(1);
/// Brokers that one login asks side by side.
pub const MAX_LOGIN_ATTEMPTS: usize = 3;
/// ACLs by host are compared with a connection's address again after this long.
pub const ADDRESS_CHECK_LIFETIME: Duration = Duration::from_secs(1);
/// The audit log gets the login of one principal from one address once in this time.
pub const AUDITED_LOGIN_INTERVAL: Duration = Duration::from_secs(60);
/// Logins that are remembered as audited. Further ones get a line each time.
pub const MAX_AUDITED_LOGINS: usize = 4096;
/// A session's connections to the brokers end after this long without use.
pub const SESSION_IDLE: Duration = Duration::from_secs(60);
/// How often idle sessions and consumers are dropped, while there are any.
pub const SWEEP_INTERVAL: Duration = Duration::from_secs(10);

/// The records of one session that wait for their acknowledgement. Further ones wait for room.
pub const PRODUCER_MEMORY_BYTES: usize = 4 << 20;
/// A batch is closed at this size.
pub const PRODUCER_BATCH_BYTES: usize = 64 << 10;
/// A record without an acknowledgement after this long has failed; it may have been written.
pub const DELIVERY_TIMEOUT: Duration = Duration::from_secs(30);
