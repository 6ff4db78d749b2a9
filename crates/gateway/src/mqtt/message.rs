//! A message of a device, and the record that it becomes.

use std::sync::Arc;

use bytes::Bytes;
use millrace_client::ProducerRecord;
use millrace_model::Principal;
use millrace_protocol::hash::murmur2;
use mqtt_proto::QoS;
use mqtt_proto::v5::PublishProperties;

use super::wire::Version;

/// A PUBLISH or a will, of any version.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The MQTT topic.
    pub name: Arc<str>,
    pub payload: Bytes,
    pub qos: QoS,
    pub retain: bool,
    pub is_will: bool,
    pub properties: PublishProperties,
}

impl Message {
    /// Whether the device waits for an acknowledgement that cannot carry an error code.
    pub fn cannot_be_refused(&self, version: Version) -> bool {
        version == Version::V3 && self.qos != QoS::Level0 && !self.is_will
    }

    /// The record. A user property that begins with `mqtt.` is left out, so that it cannot pass for
    /// one of the gateway's headers.
    pub fn record(&self, user: &Principal, client_id: &str) -> ProducerRecord {
        let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
        let constant = |text: &'static str| Bytes::from_static(text.as_bytes());
        let properties = &self.properties;
        let own = [
            ("mqtt.client.id", Some(text(client_id))),
            ("mqtt.qos", Some(constant(["0", "1", "2"][self.qos as usize]))),
            ("mqtt.retain", Some(constant(if self.retain { "true" } else { "false" }))),
            ("mqtt.will", self.is_will.then(|| constant("true"))),
            (
                "mqtt.payload.format",
                (properties.payload_is_utf8 == Some(true)).then(|| constant("1")),
            ),
            (
                "mqtt.message.expiry",
                properties.message_expiry_interval.map(|seconds| seconds.to_string().into()),
            ),
            ("mqtt.content.type", properties.content_type.as_deref().map(text)),
            ("mqtt.response.topic", properties.response_topic.as_deref().map(text)),
            ("mqtt.correlation.data", properties.correlation_data.clone()),
            ("mqtt.origin", Some(origin(user, client_id, &self.name).into())),
        ];
        let own = own.into_iter().filter(|(_, value)| value.is_some());
        let users = properties.user_properties.iter();
        let users = users.filter(|property| !property.name.starts_with("mqtt."));
        let users = users.map(|property| (&*property.name, Some(text(&property.value))));
        ProducerRecord {
            key: Some(text(&self.name)),
            value: Some(self.payload.clone()),
            headers: own.chain(users).map(|(name, value)| (name.to_owned(), value)).collect(),
            ..ProducerRecord::default()
        }
    }
}

/// Marks a device's own message. The mark does not fit a record that copies it under another key.
pub fn origin(user: &Principal, client_id: &str, name: &str) -> String {
    format!("{:08x}", murmur2([user.as_str(), client_id, name].join("\0").as_bytes()))
}
