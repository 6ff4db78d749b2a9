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
/// A device is disconnected when a packet that it sends is this far behind the minimum rate of clients.
pub const SLOW_GRACE: Duration = Duration::from_secs(60);
/// Before its login, a device must take a reply within this time.
pub const REPLY_TIMEOUT: Duration = Duration::from_secs(10);
/// A device is not read while this many bytes of replies wait for room in its socket.
pub const MAX_UNSENT_REPLY_BYTES: usize = 4 << 10;
/// A connection that is lost or taken over has no more packets if none comes for this long.
pub const LAST_PACKET_PAUSE: Duration = Duration::from_millis(10);

/// At the end of a connection, how long the gateway waits for room for its last replies, and then for
/// the device to close its side.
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

/// The rate at which a gateway stores rejected messages. No quota covers them, and retention must keep up.
pub const REJECTED_BYTES_PER_SECOND: usize = 4 << 20;
/// A gateway asks this often whether brokers that know no copies of retained messages were replaced.
pub const SUPPORT_LIFETIME: Duration = Duration::from_secs(5);

/// A topic that has not taken a message for this long no longer holds back the answers for other topics.
pub const STALL: Duration = Duration::from_secs(2);
/// A message of QoS 0 that still fails after this long is dropped, before it can end the connection.
pub const UNACKNOWLEDGED_LIMIT: Duration = Duration::from_secs(240);
/// The pauses in which brokers may create a missing topic, before a write counts as failed.
pub const CREATION_PAUSES_MS: [u64; 4] = [20, 50, 150, 500];
/// When the cluster has said for this long that a topic does not exist, its messages are diverted or refused.
pub const ABSENCE_PATIENCE: Duration = Duration::from_secs(5);
/// That time begins anew if the cluster was not asked about the topic for this long.
pub const ABSENCE_LIFETIME: Duration = Duration::from_secs(30);

/// Questions about client ids that a gateway has open at each other broker.
pub const MAX_CLAIMS: usize = 128;
/// A question that has not got its turn after this long is not asked.
pub const CLAIM_TIMEOUT: Duration = Duration::from_secs(10);
/// The first pause before a gateway is asked again whether the old connection has finished.
pub const CLAIM_PAUSE: Duration = Duration::from_millis(10);
/// The pause doubles up to this.
pub const MAX_CLAIM_PAUSE: Duration = Duration::from_millis(500);
/// A will waits this long for the answer of a gateway whose broker is not fenced.
pub const WILL_PATIENCE: Duration = Duration::from_secs(20);
/// A new connection writes after this long, even if the old one has not finished.
pub const TURN_LIMIT: Duration = Duration::from_secs(60);

/// The longest filter.
pub const MAX_FILTER_BYTES: usize = 1024;
/// Filters in one SUBSCRIBE or UNSUBSCRIBE. A client may send all its filters in one packet, so this
/// is about what the default packet size holds. Their memory fits into twice [`CONNECTION_BYTES`].
pub const MAX_FILTERS_PER_PACKET: usize = 60_000;
/// The memory of a filter beside its bytes, for each topic that it reaches.
pub const FILTER_OVERHEAD_BYTES: usize = 512;
/// The filters that each connection may hold without a part of the budget.
pub const OWN_FILTER_BYTES: usize = 4 << 10;
/// The memory of a message for subscribers beside its bytes.
pub const PUBLICATION_OVERHEAD_BYTES: usize = 384;
/// The memory of a message's place in one mailbox.
pub const DELIVERY_OVERHEAD_BYTES: usize = 128;
/// A subscriber with more bytes waiting loses its oldest messages of QoS 0, or else is disconnected.
/// The limit is lower on a small node.
pub const MAILBOX_BYTES: usize = 32 << 20;
/// While the memory of all mailboxes is used up, a subscriber counts as too slow when a message has
/// waited for it this long.
pub const SHORT_MAILBOX_AGE: Duration = Duration::from_secs(1);
/// The pause of a feed that lacks memory.
pub const MEMORY_PAUSE: Duration = Duration::from_millis(20);
/// Messages of QoS 1 that a subscriber has not acknowledged, unless it asks for fewer.
pub const SEND_MAXIMUM: u16 = 1024;
/// Small messages are copied into writes of about this size. A larger one is sent from the shared copy.
pub const OUTPUT_BYTES: usize = 4 << 10;

/// A right to read covers the messages that the gateway reads until this long after it has asked.
pub const RIGHT_LIFETIME: Duration = Duration::from_secs(1);
/// A subscriber is disconnected if no broker tells its rights for this long.
pub const RIGHT_TIMEOUT: Duration = Duration::from_secs(45);
/// The packets behind SUBSCRIBEs wait this long in all for feeds that lag. Time without a wait restores it.
pub const SUBSCRIBE_PATIENCE: Duration = Duration::from_secs(5);
/// The memory of the changes of subscriptions behind a pending SUBACK. With more, the connection is not
/// read, or ends if the SUBACK is overdue.
pub const QUEUED_CHANGE_BYTES: usize = 128 << 10;
/// The memory of a change of subscriptions, and of each of its filters, beside their bytes.
pub const QUEUED_FILTER_BYTES: usize = 64;
/// The starts of subscriptions that a lagging feed keeps for a partition. Further ones share the last.
pub const MAX_STARTS: usize = 1024;
/// Live messages wait this long for the first retained message of a new filter with a wildcard. So they
/// come after the retained ones, as clients expect, unless the log is long.
pub const FIRST_PAGE_PATIENCE: Duration = Duration::from_secs(2);
/// The same between two retained messages of such a filter.
pub const NEXT_PAGE_PATIENCE: Duration = Duration::from_secs(10);
/// The memory of a page of retained messages for a filter without a wildcard, or before its turn.
pub const SMALL_PAGE_BYTES: usize = 2 << 10;
/// The pages that one scan of the log loads.
pub const MAX_PAGES_PER_SCAN: usize = 4096;
/// Those of them that have the same filter. This bounds the work for one record.
pub const MAX_PAGES_PER_FILTER: usize = 16;
/// After so many records a scan lets the connections run.
pub const SCAN_STEP: usize = 128;
/// The least that a scan decompresses at a time.
pub const SCAN_WINDOW_BYTES: usize = 1 << 20;
/// What a record has beside the packet that it was made of: the gateway's headers, and their memory.
pub const RECORD_HEADER_BYTES: usize = 16 << 10;
/// The largest record that is decompressed to learn its key.
pub const MAX_UNPACKED_BYTES: usize = MAX_PACKET_BYTES + RECORD_HEADER_BYTES;
/// A feed pauses this long in all for subscribers that are working off a burst.
pub const BURST_PAUSE: Duration = Duration::from_secs(3);
/// A feed regains that pause at one part in so many of the time, whatever subscribers do.
pub const BURST_PAUSE_ONE_IN: u32 = 60;
/// A feed does not pause for a subscriber that has taken no message for this long.
pub const DRAINING_GAP: Duration = Duration::from_millis(500);
/// A feed that is this far behind tries the login of another user.
pub const LENDER_LAG: Duration = Duration::from_secs(1);
/// A feed that has lagged for this long logs it, even if it has no other login to try.
pub const LASTING_LAG: Duration = Duration::from_secs(5);
/// A feed trusts the rate that it has measured with a user's login for this long.
pub const LENDER_RATE_LIFETIME: Duration = Duration::from_secs(30);
/// After an erasure, a message that was read before it may wait in a mailbox up to this age.
pub const ERASURE_GRACE: Duration = Duration::from_secs(1);
/// How often a feed looks for new partitions, deleted records and erasures.
pub const SURVEY_INTERVAL: Duration = Duration::from_secs(1);
/// Retained messages that were read from their own topic stay in memory this long after its last subscriber.
pub const RETAINED_IDLE: Duration = Duration::from_secs(60);
/// The bytes that a feed asks of one leader at a time.
pub const FEED_FETCH_BYTES: i32 = 1 << 20;
/// After so many records or deliveries a feed lets the connections run.
pub const FEED_STEP: usize = 64;

/// The most characters of a device's own text in a log line.
pub const LOGGED_CHARACTERS: usize = 100;
