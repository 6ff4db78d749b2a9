//! The records that coordinators keep in their internal topics.

use millrace_model::topic_names::{GROUP_OFFSETS, SHARE_GROUP_STATE, TRANSACTION_STATE};
use millrace_protocol::values::{self, RECORD_TYPES, Value};
use millrace_protocol::{DecodeError, Reader};

use crate::error::DecodeError::Bytes as Unreadable;
use crate::limits::MAX_COORDINATOR_BYTES;
use crate::output::{Decoded, Format, Output};

/// A key or value for people to read, or why there is none.
type Shown = Result<Decoded, crate::error::DecodeError>;

/// The owner of an internal topic. Each coordinator numbers its record types from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Coordinator {
    /// Writes `__consumer_offsets`.
    Group,
    /// Writes `__transaction_state`.
    Transaction,
    /// Writes `__share_group_state`.
    Share,
}

/// A type of record, whose number is in the first two bytes of a key.
#[derive(Clone, Copy, Debug)]
pub struct RecordType {
    /// For instance `OffsetCommit`.
    pub name: &'static str,
}

impl Coordinator {
    /// The owner of a topic, if the topic is internal.
    pub fn of_topic(topic: &str) -> Option<Coordinator> {
        match topic {
            GROUP_OFFSETS => Some(Coordinator::Group),
            TRANSACTION_STATE => Some(Coordinator::Transaction),
            SHARE_GROUP_STATE => Some(Coordinator::Share),
            _ => None,
        }
    }

    /// Shows a key as JSON of at most `max_bytes`: the name of its `type`, and its fields.
    ///
    /// # Errors
    /// If the key is not one of this coordinator.
    pub fn show_key(self, key: &[u8], max_bytes: usize) -> Shown {
        let mut input = Reader::new(key);
        let record_type = self.read_type(&mut input)?;
        show(key, max_bytes, || {
            Ok((("type", record_type.name.into()), record_type.key(&mut input)?))
        })
    }

    /// Shows the value of a key as JSON of at most `max_bytes`: its `version`, and its fields.
    ///
    /// # Errors
    /// If the key is not one of this coordinator, or the value does not fit the key.
    pub fn show_value(self, key: &[u8], value: &[u8], max_bytes: usize) -> Shown {
        let record_type = self.read_type(&mut Reader::new(key))?;
        show(value, max_bytes, || {
            record_type.value(value).map(|(version, fields)| (("version", version.into()), fields))
        })
    }

    /// This coordinator's type with that number.
    pub fn record_type(self, number: i16) -> Option<RecordType> {
        let types = RECORD_TYPES.iter().filter(|schema| schema.number == number);
        let mut names = types.filter_map(|schema| schema.name.strip_suffix("Key"));
        names.find(|name| Coordinator::of_record(name) == self).map(|name| RecordType { name })
    }

    fn read_type(self, key: &mut Reader<'_>) -> Result<RecordType, crate::error::DecodeError> {
        let record_type = key.i16().ok().and_then(|number| self.record_type(number));
        record_type.ok_or(Unreadable("the key names no known type of record"))
    }

    fn of_record(name: &str) -> Coordinator {
        match name {
            "TransactionLog" => Coordinator::Transaction,
            "ShareSnapshot" | "ShareUpdate" => Coordinator::Share,
            _ => Coordinator::Group,
        }
    }
}

impl RecordType {
    /// Reads the fields of a key, which follow the number of its type.
    ///
    /// # Errors
    /// If the bytes are no such key.
    pub fn key(self, input: &mut Reader<'_>) -> Result<Value, DecodeError> {
        values::decode(&format!("{}Key", self.name), 0, input)
    }

    /// Reads the version and the fields of a value.
    ///
    /// # Errors
    /// If the bytes are no such value.
    pub fn value(self, bytes: &[u8]) -> Result<(i16, Value), DecodeError> {
        let (version, mut value) = versioned(&format!("{}Value", self.name), bytes)?;
        open_members(&mut value);
        Ok((version, value))
    }
}

/// Reads a version and then a record of that version.
///
/// # Errors
/// If there is no such schema or version, or the bytes are no such record.
pub fn versioned(schema: &str, bytes: &[u8]) -> Result<(i16, Value), DecodeError> {
    let mut input = Reader::new(bytes);
    let version = input.i16()?;
    Ok((version, values::decode(schema, version, &mut input)?))
}

/// Shows what `read` finds in `bytes`: a first field, and an object with the other fields.
fn show(
    bytes: &[u8],
    max_bytes: usize,
    read: impl FnOnce() -> Result<((&'static str, Value), Value), DecodeError>,
) -> Shown {
    if bytes.len() > MAX_COORDINATOR_BYTES {
        return Err(Unreadable("the record is too large"));
    }
    let (first, mut object) =
        read().map_err(|_| Unreadable("they do not fit the record's type"))?;
    if let Value::Object(fields) = &mut object {
        fields.insert(0, first);
    }
    let mut output = Output::new(max_bytes);
    let outcome = output.display(&object);
    output.finish(Format::Internal, outcome)
}

/// Decodes the subscriptions and assignments in the record of a classic group of consumers.
fn open_members(group: &mut Value) {
    const PARTS: [(&str, &str); 2] = [
        ("subscription", "ConsumerProtocolSubscription"),
        ("assignment", "ConsumerProtocolAssignment"),
    ];
    if *group.get("protocolType") != Value::from("consumer") {
        return;
    }
    let Some(Value::List(members)) = group.get_mut("members") else { return };
    for member in members {
        for (name, schema) in PARTS {
            if let Some(field) = member.get_mut(name)
                && let Value::Bytes(bytes) = field
                && let Ok((_, opened)) = versioned(schema, bytes)
            {
                *field = opened;
            }
        }
    }
}
