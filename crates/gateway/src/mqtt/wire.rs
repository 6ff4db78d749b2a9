//! Packets of all versions as one set of types.
//!
//! The codec gets only whole packets whose length was checked, through its functions for slices, which
//! allocate no more than the slice holds. Its `decode_buffer` panics for packets without a body, so
//! those never reach it. Short replies are written here, because the codec has a type for each
//! packet and version.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use mqtt_proto::v5::{PacketType, PublishProperties, RetainHandling};
use mqtt_proto::{Error, PollHeader, Protocol, QoS, TopicFilter, v3, v5};

use super::filter::Options;
use super::limits::{
    MAX_FILTERS_PER_PACKET, MAX_PACKET_BYTES, MAX_USER_PROPERTIES, MAX_WILL_DELAY, RECEIVE_MAXIMUM,
    SEND_MAXIMUM,
};
use super::message::Message;
use super::reason::Reason;

/// The first byte of a CONNECT.
pub const CONNECT: u8 = 0x10;

/// A bridge of Mosquitto sets this bit in its protocol level.
const BRIDGE: u8 = 0x80;

/// The largest length that a fixed header can name.
const LONGEST_PACKET_BYTES: usize = (1 << 28) - 1;

/// The protocol of a connection. 3.1 and 3.1.1 differ in nothing that the gateway needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Version {
    V3,
    V5,
}

/// The fixed header of a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Extent {
    header_bytes: usize,
    /// The whole packet's length.
    pub bytes: usize,
}

/// A CONNECT.
pub struct Connect {
    /// Empty if the gateway is to choose one.
    pub client_id: Arc<str>,
    pub clean_start: bool,
    /// Zero for no limit.
    pub keep_alive: Duration,
    pub user: Option<Arc<str>>,
    pub password: Option<Bytes>,
    pub will: Option<Box<Message>>,
    pub will_delay: Duration,
    pub reception: Reception,
}

/// How a device takes messages.
#[derive(Clone, Copy)]
pub struct Reception {
    /// Messages of QoS 1 that it has not acknowledged.
    pub max_in_flight: u16,
    pub max_packet_bytes: usize,
    /// A bridge gets retain flags as they were published, and none of its own messages.
    pub is_bridge: bool,
}

impl Default for Reception {
    fn default() -> Reception {
        Reception {
            max_in_flight: SEND_MAXIMUM,
            max_packet_bytes: LONGEST_PACKET_BYTES,
            is_bridge: false,
        }
    }
}

/// One filter of a SUBSCRIBE.
#[derive(Debug, PartialEq, Eq)]
pub struct Subscription {
    pub filter: Arc<str>,
    pub options: Options,
    pub retained: RetainHandling,
}

/// A change of a device's subscriptions.
#[derive(Debug, PartialEq, Eq)]
pub enum Change {
    Subscribe { id: u16, subscriptions: Vec<Subscription> },
    Unsubscribe { id: u16, filters: Vec<Arc<str>> },
}

/// What a device may send after its CONNECT. Numbers named `id` are packet identifiers.
#[derive(Debug, PartialEq, Eq)]
pub enum Request {
    /// `id` is 0 for QoS 0.
    Publish {
        id: u16,
        message: Arc<Message>,
    },
    /// A PUBLISH above the packet limit or with too many user properties. It has its payload only if
    /// it is to be stored as a rejected message.
    Oversized {
        id: u16,
        message: Arc<Message>,
    },
    Release {
        id: u16,
    },
    Acknowledge {
        id: u16,
    },
    Change(Change),
    Ping,
    Disconnect {
        keeps_will: bool,
    },
}

/// What the gateway sends, but for the CONNACK that accepts and for messages.
#[derive(Debug, PartialEq, Eq)]
pub enum Reply {
    RefuseConnect(Reason),
    Puback(u16, Option<Reason>),
    Pubrec(u16, Option<Reason>),
    Pubcomp {
        id: u16,
        is_known: bool,
    },
    /// Each grant says whether it is for QoS 1.
    Suback {
        id: u16,
        grants: Vec<Result<bool, Reason>>,
    },
    Unsuback {
        id: u16,
        existed: Vec<bool>,
    },
    Pong,
    Disconnect(Reason),
}

/// Whether the packet with this first byte is a SUBSCRIBE or an UNSUBSCRIBE.
pub fn is_change(first: u8) -> bool {
    matches!(first >> 4, 8 | 10)
}

/// The extent of the packet at the start of `input`; `None` until its fixed header is there.
///
/// # Errors
/// If the length is malformed or above `max_bytes`.
pub fn extent(input: &[u8], max_bytes: usize) -> Result<Option<Extent>, Reason> {
    // The length has up to four digits of seven bits, the lowest first. The high bit announces another.
    let digits = input.get(1..input.len().min(5)).unwrap_or_default();
    let Some(last) = digits.iter().position(|digit| digit & 0x80 == 0) else {
        return if digits.len() < 4 { Ok(None) } else { Err(Reason::Malformed) };
    };
    let body = digits[..=last].iter().rfold(0, |sum, digit| sum << 7 | usize::from(digit & 0x7F));
    let header_bytes = last + 2;
    if header_bytes + body > max_bytes {
        return Err(Reason::TooLarge);
    }
    Ok(Some(Extent { header_bytes, bytes: header_bytes + body }))
}

/// Like [`extent`], but of a PUBLISH above `max_bytes` it covers only the MQTT topic and the packet
/// identifier. Also returns the number of bytes behind them. Only version 5 tells a device the limit.
///
/// # Errors
/// If the length is malformed, or the packet is too large and cannot be skipped.
pub fn kept_extent(
    version: Version,
    input: &[u8],
    max_bytes: usize,
) -> Result<Option<(Extent, usize)>, Reason> {
    let is_publish = input.first().is_some_and(|first| first >> 4 == 3);
    let limit = match version {
        _ if !is_publish => max_bytes,
        Version::V3 => usize::MAX,
        Version::V5 => MAX_PACKET_BYTES,
    };
    let Some(all) = extent(input, limit)? else { return Ok(None) };
    if all.bytes <= max_bytes {
        return Ok(Some((all, 0)));
    }
    let Some(length) = input[all.header_bytes..].first_chunk() else { return Ok(None) };
    let id_bytes = if input[0] & 0b110 == 0 { 0 } else { 2 };
    let bytes = all.header_bytes + 2 + usize::from(u16::from_be_bytes(*length)) + id_bytes;
    if bytes > max_bytes {
        return Err(Reason::TooLarge);
    }
    Ok(Some((Extent { bytes, ..all }, all.bytes - bytes)))
}

/// Reads what [`kept_extent`] has left of a PUBLISH, which is the same in all versions, or a whole
/// PUBLISH of version 3.
///
/// # Errors
/// If it is malformed.
pub fn oversized(input: &[u8], extent: Extent) -> Result<Request, Reason> {
    match request(Version::V3, input, extent)? {
        Request::Publish { id, message } => Ok(Request::Oversized { id, message }),
        _ => Err(Reason::Malformed),
    }
}

/// Reads the whole CONNECT at the start of `input`. A refusal is to be sent in the version returned.
pub fn connect(input: &[u8], extent: Extent) -> (Version, Result<Connect, Reason>) {
    let mut body = input[extent.header_bytes..extent.bytes].to_vec();
    // The level follows the protocol's name.
    let level_at = 2 + usize::from(body.get(1).copied().unwrap_or_default());
    let is_bridge = body.get(level_at).is_some_and(|level| matches!(level ^ BRIDGE, 3 | 4));
    if is_bridge {
        body[level_at] ^= BRIDGE;
    }
    match Protocol::decode(&body, &mut 0) {
        Ok(Protocol::V500) => (Version::V5, connect_v5(&body, extent)),
        Ok(_) => (Version::V3, connect_v3(&body, is_bridge)),
        Err(Error::InvalidProtocol(..)) => (Version::V3, Err(Reason::UnknownVersion)),
        Err(_) => (Version::V3, Err(Reason::Malformed)),
    }
}

fn connect_v3(body: &[u8], is_bridge: bool) -> Result<Connect, Reason> {
    let connect = whole(body, |offset| v3::Connect::decode(body, offset).ok())?;
    if connect.client_id.is_empty() && !connect.clean_session {
        return Err(Reason::NoClientId);
    }
    let will = connect.last_will.map(|will| Message {
        name: Arc::from(&*will.topic_name),
        payload: will.message,
        qos: will.qos,
        retain: will.retain,
        is_will: true,
        properties: PublishProperties::default(),
    });
    Ok(Connect {
        client_id: connect.client_id,
        clean_start: connect.clean_session,
        keep_alive: Duration::from_secs(connect.keep_alive.into()),
        user: connect.username,
        password: connect.password,
        will: will.map(checked).transpose()?.map(Box::new),
        will_delay: Duration::ZERO,
        reception: Reception { is_bridge, ..Reception::default() },
    })
}

fn connect_v5(body: &[u8], extent: Extent) -> Result<Connect, Reason> {
    let header = header_v5(CONNECT, extent)?;
    let connect = whole(body, |offset| v5::Connect::decode(body, offset, header).ok())?;
    if connect.properties.auth_method.is_some() {
        return Err(Reason::BadLoginMethod);
    }
    let max_packet_bytes = connect.properties.max_packet_size.unwrap_or(u32::MAX) as usize;
    let reception = Reception {
        max_in_flight: connect.properties.receive_max.unwrap_or(u16::MAX).min(SEND_MAXIMUM),
        max_packet_bytes: max_packet_bytes.min(LONGEST_PACKET_BYTES),
        is_bridge: false,
    };
    if reception.max_in_flight == 0 || reception.max_packet_bytes == 0 {
        return Err(Reason::ProtocolError);
    }
    // The end of the session ends the delay too (section 3.1.3.2.2).
    let delay = connect.last_will.as_ref().and_then(|will| will.properties.delay_interval);
    let delay = delay.min(connect.properties.session_expiry_interval).unwrap_or(0);
    let will = connect.last_will.map(|will| Message {
        name: Arc::from(&*will.topic_name),
        payload: will.payload,
        qos: will.qos,
        retain: will.retain,
        is_will: true,
        properties: PublishProperties {
            payload_is_utf8: will.properties.payload_is_utf8,
            message_expiry_interval: will.properties.message_expiry_interval,
            content_type: will.properties.content_type,
            response_topic: will.properties.response_topic,
            correlation_data: will.properties.correlation_data,
            user_properties: will.properties.user_properties,
            ..PublishProperties::default()
        },
    });
    Ok(Connect {
        client_id: connect.client_id,
        clean_start: connect.clean_start,
        keep_alive: Duration::from_secs(connect.keep_alive.into()),
        user: connect.username,
        password: connect.password,
        will: will.map(checked).transpose()?.map(Box::new),
        will_delay: Duration::from_secs(delay.into()).min(MAX_WILL_DELAY),
        reception,
    })
}

/// Reads the whole packet at the start of `input`.
///
/// # Errors
/// If it is malformed, or a device may not send it.
pub fn request(version: Version, input: &[u8], extent: Extent) -> Result<Request, Reason> {
    let body = &input[extent.header_bytes..extent.bytes];
    // The fixed header is the same in all versions.
    let header = header_v5(input[0], extent)?;
    match (header.typ, version) {
        (PacketType::Pingreq, _) => whole(body, |_| Some(Request::Ping)),
        (PacketType::Disconnect, Version::V3) => {
            whole(body, |_| Some(Request::Disconnect { keeps_will: false }))
        }
        (
            PacketType::Publish
            | PacketType::Puback
            | PacketType::Pubrel
            | PacketType::Subscribe
            | PacketType::Unsubscribe
            | PacketType::Disconnect,
            _,
        ) => match version {
            Version::V3 => request_v3(input[0], body, header),
            Version::V5 => request_v5(body, header),
        },
        _ => Err(Reason::ProtocolError),
    }
}

fn request_v3(first: u8, body: &[u8], header: v5::Header) -> Result<Request, Reason> {
    let header = v3::Header::new_with(first, header.remaining_len, header.total_len);
    let header = header.map_err(|_| Reason::Malformed)?;
    Ok(match whole(body, |offset| header.decode_buffer(body, offset).ok())? {
        v3::Packet::Publish(v3::Publish { retain, qos_pid, topic_name, payload, .. }) => {
            return publish(v5::Publish {
                retain,
                ..v5::Publish::new(qos_pid, topic_name, payload)
            });
        }
        v3::Packet::Pubrel(id) => Request::Release { id: id.value() },
        v3::Packet::Puback(id) => Request::Acknowledge { id: id.value() },
        v3::Packet::Subscribe(packet) => {
            let subscriptions = packet.topics.iter().map(|(filter, qos)| Subscription {
                filter: Arc::from(&**filter),
                options: Options { is_acknowledged: *qos != QoS::Level0, ..Options::default() },
                retained: RetainHandling::SendAtSubscribe,
            });
            Request::Change(Change::Subscribe {
                id: packet.pid.value(),
                subscriptions: few(subscriptions)?,
            })
        }
        v3::Packet::Unsubscribe(packet) => unsubscribe(packet.pid.value(), &packet.topics)?,
        _ => return Err(Reason::ProtocolError),
    })
}

fn request_v5(body: &[u8], header: v5::Header) -> Result<Request, Reason> {
    Ok(match whole(body, |offset| header.decode_buffer(body, offset).ok())? {
        v5::Packet::Publish(packet) => return publish(packet),
        v5::Packet::Pubrel(packet) => Request::Release { id: packet.pid.value() },
        v5::Packet::Puback(packet) => Request::Acknowledge { id: packet.pid.value() },
        v5::Packet::Subscribe(packet) => subscribe(&packet)?,
        v5::Packet::Unsubscribe(packet) => unsubscribe(packet.pid.value(), &packet.topics)?,
        v5::Packet::Disconnect(packet) => Request::Disconnect {
            keeps_will: packet.reason_code != v5::DisconnectReasonCode::NormalDisconnect,
        },
        _ => return Err(Reason::ProtocolError),
    })
}

fn subscribe(packet: &v5::Subscribe) -> Result<Request, Reason> {
    let id = packet.properties.subscription_id.map(|id| id.value());
    if id == Some(0) {
        return Err(Reason::ProtocolError);
    }
    let subscriptions = packet.topics.iter().map(|(filter, asked)| Subscription {
        filter: Arc::from(&**filter),
        options: Options {
            is_acknowledged: asked.max_qos != QoS::Level0,
            no_local: asked.no_local,
            keeps_retain: asked.retain_as_published,
            id,
        },
        retained: asked.retain_handling,
    });
    Ok(Request::Change(Change::Subscribe {
        id: packet.pid.value(),
        subscriptions: few(subscriptions)?,
    }))
}

fn unsubscribe(id: u16, filters: &[TopicFilter]) -> Result<Request, Reason> {
    let filters = few(filters.iter().map(|filter| Arc::from(&**filter)))?;
    Ok(Request::Change(Change::Unsubscribe { id, filters }))
}

fn few<T>(filters: impl ExactSizeIterator<Item = T>) -> Result<Vec<T>, Reason> {
    if filters.len() > MAX_FILTERS_PER_PACKET {
        Err(Reason::TooLarge)
    } else {
        Ok(filters.collect())
    }
}

fn publish(mut packet: v5::Publish) -> Result<Request, Reason> {
    let is_oversized = packet.properties.user_properties.len() > MAX_USER_PROPERTIES;
    if is_oversized {
        // The connection has reserved no memory for so many.
        packet.properties.user_properties = Vec::new();
    }
    let message = checked(Message {
        name: Arc::from(&*packet.topic_name),
        payload: packet.payload,
        qos: packet.qos_pid.qos(),
        retain: packet.retain,
        is_will: false,
        properties: packet.properties,
    })?;
    let id = packet.qos_pid.pid().map_or(0, mqtt_proto::Pid::value);
    let message = Arc::new(message);
    Ok(if is_oversized {
        Request::Oversized { id, message }
    } else {
        Request::Publish { id, message }
    })
}

fn checked(message: Message) -> Result<Message, Reason> {
    if message.properties.topic_alias.is_some() {
        Err(Reason::TopicAlias)
    } else if message.name.is_empty() || message.properties.subscription_id.is_some() {
        Err(Reason::ProtocolError)
    } else if message.properties.user_properties.len() > MAX_USER_PROPERTIES {
        Err(Reason::TooLarge)
    } else {
        Ok(message)
    }
}

fn header_v5(first: u8, extent: Extent) -> Result<v5::Header, Reason> {
    let body_bytes = extent.bytes - extent.header_bytes;
    v5::Header::new_with(first, body_bytes as u32, extent.bytes as u32)
        .map_err(|_| Reason::Malformed)
}

/// What `decode` reads, if that is all of `body`.
fn whole<T>(body: &[u8], decode: impl FnOnce(&mut usize) -> Option<T>) -> Result<T, Reason> {
    let mut offset = 0;
    decode(&mut offset).filter(|_| offset == body.len()).ok_or(Reason::Malformed)
}

/// The CONNACK that accepts a device. It says that the session is new, and ends with the connection.
pub fn accept(version: Version, max_packet_bytes: usize, assigned: Option<Arc<str>>) -> Vec<u8> {
    if version == Version::V3 {
        return vec![0x20, 2, 0, 0];
    }
    let mut connack = v5::Connack::new(false, v5::ConnectReasonCode::Success);
    connack.properties.session_expiry_interval = Some(0);
    connack.properties.shared_subscription_available = Some(false);
    connack.properties.receive_max = Some(RECEIVE_MAXIMUM);
    connack.properties.max_packet_size = u32::try_from(max_packet_bytes).ok();
    connack.properties.assigned_client_id = assigned;
    v5::Packet::Connack(connack).encode().expect("a CONNACK is short").as_ref().to_vec()
}

impl Change {
    /// The number of its filters.
    pub fn filters(&self) -> usize {
        match self {
            Change::Subscribe { subscriptions, .. } => subscriptions.len(),
            Change::Unsubscribe { filters, .. } => filters.len(),
        }
    }
}

impl Reply {
    /// Appends the packet to `output`, or nothing if the version has no way to say it.
    pub fn write(self, version: Version, output: &mut Vec<u8>) {
        let is_v5 = version == Version::V5;
        let no_properties = is_v5.then_some(0);
        match self {
            Reply::RefuseConnect(reason) if is_v5 => output.extend([0x20, 3, 0, reason.code(), 0]),
            Reply::RefuseConnect(reason) => {
                output.extend(reason.return_code().into_iter().flat_map(|code| [0x20, 2, 0, code]));
            }
            // In version 3 an acknowledgement always means success.
            Reply::Puback(_, Some(_)) | Reply::Pubrec(_, Some(_)) | Reply::Disconnect(_)
                if !is_v5 => {}
            Reply::Puback(id, refusal) => put(output, 0x40, id, refusal.map(Reason::code), &[]),
            Reply::Pubrec(id, refusal) => put(output, 0x50, id, refusal.map(Reason::code), &[]),
            // 0x92 is "Packet identifier not found".
            Reply::Pubcomp { id, is_known } => {
                put(output, 0x70, id, (is_v5 && !is_known).then_some(0x92), &[]);
            }
            // 0x80 is "Failure", the only refusal of version 3. Some clients of version 5 can read no
            // other one either, so the most common refusal uses it too.
            Reply::Suback { id, grants } => {
                let refusal = |reason: Reason| {
                    if is_v5 && reason != Reason::NotAuthorized { reason.code() } else { 0x80 }
                };
                let codes = grants.iter().map(|grant| grant.map_or_else(refusal, u8::from));
                put(output, 0x90, id, no_properties, &Vec::from_iter(codes));
            }
            // 0x11 is "No subscription existed".
            Reply::Unsuback { id, existed } => {
                let codes = existed.iter().map(|existed| if *existed { 0 } else { 0x11 });
                put(output, 0xB0, id, no_properties, &Vec::from_iter(codes.filter(|_| is_v5)));
            }
            Reply::Pong => output.extend([0xD0, 0]),
            // Paho overlooks the code unless a property follows it, here an empty reason string.
            Reply::Disconnect(reason) => output.extend([0xE0, 5, reason.code(), 3, 0x1F, 0, 0]),
        }
    }
}

/// Appends a packet whose body is `id`, `next` and `rest`.
fn put(output: &mut Vec<u8>, first: u8, id: u16, next: Option<u8>, rest: &[u8]) {
    output.push(first);
    put_number(output, 2 + usize::from(next.is_some()) + rest.len());
    output.extend(id.to_be_bytes());
    output.extend(next);
    output.extend(rest);
}

/// Appends a variable byte integer (section 1.5.5).
pub fn put_number(output: &mut Vec<u8>, mut number: usize) {
    while number >= 0x80 {
        output.push(number as u8 | 0x80);
        number >>= 7;
    }
    output.push(number as u8);
}
