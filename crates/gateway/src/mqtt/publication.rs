//! A record as the message that subscribers get. All of them share one copy. Pure.

use std::sync::Arc;

use millrace_client::ConsumerRecord;
use millrace_host::Reservation;
use millrace_model::{Principal, Timestamp};

use super::limits::PUBLICATION_OVERHEAD_BYTES;
use super::message::origin;
use super::wire::{Version, put_number};

/// The identifiers of properties (MQTT 5, section 2.2.2.2).
const PAYLOAD_FORMAT: u8 = 0x01;
const MESSAGE_EXPIRY: u8 = 0x02;
const CONTENT_TYPE: u8 = 0x03;
const RESPONSE_TOPIC: u8 = 0x08;
const CORRELATION_DATA: u8 = 0x09;
const SUBSCRIPTION_ID: u8 = 0x0B;
const USER_PROPERTY: u8 = 0x26;

/// See the module.
pub struct Publication {
    /// The topic of the record.
    pub topic: Arc<str>,
    /// The MQTT topic.
    pub name: Arc<str>,
    /// The client id of the device that has sent it.
    publisher: Option<Box<str>>,
    origin: Option<Box<str>>,
    /// Whether its QoS is above 0.
    pub is_acknowledged: bool,
    pub retain: bool,
    pub timestamp: Timestamp,
    expires_at_ms: Option<i64>,
    /// The properties of version 5, and then the payload.
    body: Box<[u8]>,
    property_bytes: usize,
    memory: Reservation,
}

/// A publication on its way to one subscriber.
pub struct Delivery {
    pub publication: Arc<Publication>,
    pub is_acknowledged: bool,
    pub retain: bool,
    pub subscription_ids: Vec<u32>,
}

/// The MQTT topic of a record, if its key is one.
pub fn name_of(record: &ConsumerRecord) -> Option<&str> {
    name(record.key.as_ref()?)
}

/// Whether a record has the retain flag.
pub fn has_retain_flag(record: &ConsumerRecord) -> bool {
    header(record, "mqtt.retain") == Some("true")
}

impl Publication {
    /// The most memory that the publication of `record` takes.
    pub fn cost(record: &ConsumerRecord) -> usize {
        const PROPERTY_FRAME_BYTES: usize = 5;
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        let headers = record.headers.iter();
        let headers =
            headers.map(|(name, value)| PROPERTY_FRAME_BYTES + name.len() + length(value));
        PUBLICATION_OVERHEAD_BYTES
            + length(&record.key)
            + length(&record.value)
            + headers.sum::<usize>()
    }

    /// Copies the record, so that its batch is freed. A header that MQTT cannot carry is left out.
    pub fn new(
        topic: &Arc<str>,
        name: &str,
        record: &ConsumerRecord,
        memory: Reservation,
    ) -> Publication {
        let payload = record.value.as_deref().unwrap_or_default();
        let properties = properties(record, payload);
        let expiry =
            header(record, "mqtt.message.expiry").and_then(|text| text.parse::<u32>().ok());
        let written_at_ms = record.timestamp.get();
        Publication {
            topic: topic.clone(),
            name: name.into(),
            publisher: header(record, "mqtt.client.id").map(Box::from),
            origin: header(record, "mqtt.origin").map(Box::from),
            is_acknowledged: header(record, "mqtt.qos") != Some("0"),
            timestamp: record.timestamp,
            retain: has_retain_flag(record),
            // An interval of 0 would expire before any delivery. Mosquitto takes it for no interval.
            expires_at_ms: expiry
                .filter(|seconds| *seconds > 0)
                .map(|seconds| written_at_ms.saturating_add(i64::from(seconds) * 1000)),
            body: [&properties, payload].concat().into(),
            property_bytes: properties.len(),
            memory,
        }
    }

    /// Whether this device has published the message.
    pub fn is_from(&self, user: &Principal, client_id: &str) -> bool {
        self.publisher.as_deref() == Some(client_id)
            && self.origin.as_deref() == Some(origin(user, client_id, &self.name).as_str())
    }

    /// The memory that it takes.
    pub fn bytes(&self) -> usize {
        self.memory.amount()
    }

    /// Whether the payload has any byte.
    pub fn has_payload(&self) -> bool {
        self.body.len() > self.property_bytes
    }

    /// What follows [`Delivery::head`] in the packet.
    pub fn tail(&self, version: Version) -> &[u8] {
        &self.body[if version == Version::V5 { 0 } else { self.property_bytes }..]
    }
}

impl Delivery {
    /// The start of the PUBLISH with the packet identifier `id`; `None` if the message has expired.
    pub fn head(&self, version: Version, id: u16, now: Timestamp) -> Option<Vec<u8>> {
        let publication = &self.publication;
        let mut properties = Vec::new();
        if let Some(expires_at_ms) = publication.expires_at_ms {
            let left_ms = u64::try_from(expires_at_ms.saturating_sub(now.get())).ok()?;
            properties.push(MESSAGE_EXPIRY);
            properties
                .extend(u32::try_from(left_ms.div_ceil(1000)).unwrap_or(u32::MAX).to_be_bytes());
        }
        for subscription in &self.subscription_ids {
            properties.push(SUBSCRIPTION_ID);
            put_number(&mut properties, *subscription as usize);
        }
        let mut variable = Vec::new();
        put_bytes(&mut variable, publication.name.as_bytes());
        if self.is_acknowledged {
            variable.extend(id.to_be_bytes());
        }
        if version == Version::V5 {
            put_number(&mut variable, properties.len() + publication.property_bytes);
            variable.extend(properties);
        }
        let mut head = vec![0x30 | u8::from(self.is_acknowledged) << 1 | u8::from(self.retain)];
        put_number(&mut head, variable.len() + publication.tail(version).len());
        head.extend(variable);
        Some(head)
    }
}

fn properties(record: &ConsumerRecord, payload: &[u8]) -> Vec<u8> {
    let mut output = Vec::new();
    if header(record, "mqtt.payload.format") == Some("1") && str::from_utf8(payload).is_ok() {
        output.extend([PAYLOAD_FORMAT, 1]);
    }
    let response_topic = raw_header(record, "mqtt.response.topic").and_then(name);
    for (property, value) in [
        (CONTENT_TYPE, header(record, "mqtt.content.type").map(str::as_bytes)),
        (RESPONSE_TOPIC, response_topic.map(str::as_bytes)),
        (CORRELATION_DATA, raw_header(record, "mqtt.correlation.data")),
    ] {
        if let Some(value) = value.filter(|value| value.len() <= u16::MAX.into()) {
            output.push(property);
            put_bytes(&mut output, value);
        }
    }
    for (name, value) in &record.headers {
        let pair = [name.as_bytes(), value.as_deref().unwrap_or_default()];
        if !name.starts_with("mqtt.") && pair.iter().all(|part| text(part).is_some()) {
            output.push(USER_PROPERTY);
            pair.iter().for_each(|part| put_bytes(&mut output, part));
        }
    }
    output
}

fn raw_header<'a>(record: &'a ConsumerRecord, wanted: &str) -> Option<&'a [u8]> {
    record.headers.iter().rfind(|(name, _)| name == wanted)?.1.as_deref()
}

/// The last header of this name, if it is text.
pub fn header<'a>(record: &'a ConsumerRecord, wanted: &str) -> Option<&'a str> {
    text(raw_header(record, wanted)?)
}

fn name(bytes: &[u8]) -> Option<&str> {
    text(bytes).filter(|name| !name.is_empty() && !name.contains(['+', '#']))
}

/// Clients may hang up on control characters and non-characters (section 1.5.4).
fn text(bytes: &[u8]) -> Option<&str> {
    let is_barred = |letter: char| {
        letter.is_control()
            || matches!(letter, '\u{FDD0}'..='\u{FDEF}')
            || u32::from(letter) & 0xFFFE == 0xFFFE
    };
    let text = str::from_utf8(bytes).ok()?;
    (text.len() <= u16::MAX.into() && !text.contains(is_barred)).then_some(text)
}

/// The callers have checked that the length fits.
fn put_bytes(output: &mut Vec<u8>, bytes: &[u8]) {
    output.extend((bytes.len() as u16).to_be_bytes());
    output.extend(bytes);
}
