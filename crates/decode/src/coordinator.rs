//! The records that coordinators keep in their internal topics.

use millrace_protocol::values::{self, RECORD_TYPES, Value};
use millrace_protocol::{DecodeError, Reader};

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
    /// This coordinator's type with that number.
    pub fn record_type(self, number: i16) -> Option<RecordType> {
        let types = RECORD_TYPES.iter().filter(|schema| schema.number == number);
        let mut names = types.filter_map(|schema| schema.name.strip_suffix("Key"));
        names.find(|name| Coordinator::of_record(name) == self).map(|name| RecordType { name })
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
