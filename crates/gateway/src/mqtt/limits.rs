//! The bounds of the MQTT gateway.

use std::time::Duration;

/// The largest packet, unless the settings name a size. With its headers it fits into a batch of the
/// brokers' default `message.max.bytes`.
pub const DEFAULT_PACKET_BYTES: usize = 1_000_000;
/// The largest value of that setting, so that a packet fits into [`USER_BYTES`].
pub const MAX_PACKET_BYTES: usize = 16 << 20;
/// The largest CONNECT, with its will. It is read before the login, and its will stays in memory.
pub const MAX_CONNECT_BYTES: usize = 8 << 10;
/// User properties of one message.
pub const MAX_USER_PROPERTIES: usize = 64;

/// A new connection must have sent its CONNECT after this long.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// A packet that has begun must be whole after this long, since memory is reserved for it.
pub const PACKET_TIMEOUT: Duration = Duration::from_secs(60);
/// A device must take the gateway's replies within this time.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

/// How long the gateway waits for a device to close its side of a connection that has ended.
pub const LINGER: Duration = Duration::from_millis(500);

/// Unacknowledged messages of one connection. A device that sends more is not read meanwhile.
pub const RECEIVE_MAXIMUM: u16 = 256;
/// With this many unacknowledged bytes a connection is not read.
pub const CONNECTION_BYTES: usize = 2 << 20;
/// Unacknowledged messages and incomplete packets of all connections, or less on a small node. Further
/// packets wait.
pub const GATEWAY_BYTES: usize = 64 << 20;
/// One user's part of that. It holds the largest packet.
pub const USER_BYTES: usize = 24 << 20;
/// What each connection may hold without a part of [`GATEWAY_BYTES`].
pub const OWN_BYTES: usize = 8 << 10;
/// The memory of a message beside its bytes.
pub const MESSAGE_OVERHEAD_BYTES: usize = 512;
/// The memory of a user property beside its bytes.
pub const PROPERTY_OVERHEAD_BYTES: usize = 96;
/// Messages of QoS 2 for which a connection owes PUBREL.
pub const MAX_UNRELEASED: usize = 4096;
/// The read buffer of a connection that has no message in flight.
pub const IDLE_READ_BYTES: usize = 512;
/// The read buffer of a connection that has messages in flight.
pub const BUSY_READ_BYTES: usize = 8 << 10;

/// The pause before messages that have failed are written again.
pub const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// A connection ends when the cluster has not taken a message for this long.
pub const DELIVERY_LIMIT: Duration = Duration::from_secs(300);
/// After a connection has ended, its messages and its will are tried for this long.
pub const DRAIN_LIMIT: Duration = Duration::from_secs(30);
/// Messages that are written by a producer of their own at once. Each opens a connection.
pub const MAX_LONE_WRITES: usize = 4;
/// Wills that wait for their delay. Further ones are written at once.
pub const MAX_DELAYED_WILLS: usize = 20_000;
/// The longest delay of a will.
pub const MAX_WILL_DELAY: Duration = Duration::from_secs(24 * 3600);
