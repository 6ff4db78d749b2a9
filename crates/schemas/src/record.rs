//! The records of `_schemas`. Keys and values are JSON, as Confluent's registry and Karapace write them.

use std::sync::{Arc, OnceLock};

use base64::prelude::{BASE64_STANDARD, Engine};
use bytes::Bytes;
use millrace_decode::SchemaType;
use serde::Deserialize;
use serde_json::{Value, json};

use crate::annotation::stored_text;
use crate::schema::{Origin, Reference, Schema, Version, parse_guid};
use crate::settings::{Config, Mode};
use crate::subject::Subject;

/// A record of the topic `_schemas`.
#[derive(Clone, Debug)]
pub struct Record {
    pub(crate) key: Key,
    /// The bytes of the key. Compaction takes two spellings of one key for two keys.
    pub spelling: Bytes,
    /// `None` is a tombstone.
    pub(crate) entry: Option<RecordValue>,
}

/// What a record is about.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Key {
    Schema(Subject, i32),
    Config(Subject),
    Mode(Subject),
    DeleteSubject(Subject),
    /// A record that changes nothing.
    Noop,
}

/// The value of a record.
#[derive(Clone, Debug)]
pub enum RecordValue {
    Version(Arc<Version>),
    Config(Config),
    Mode(Mode),
    /// A soft deletion of the subject's versions up to this one.
    DeletedUpTo(i32),
    /// A version of another registry, of which only the id can be read. That id stays taken.
    Unreadable {
        id: i32,
        why: String,
    },
}

#[derive(Deserialize)]
struct StoredKey {
    keytype: String,
    subject: Option<String>,
    version: Option<i32>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct StoredVersion {
    id: i32,
    guid: Option<String>,
    md5: Option<String>,
    schema: String,
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
    metadata: Option<Value>,
    rule_set: Option<Value>,
    deleted: Option<bool>,
    millrace_owner: Option<String>,
    millrace_origin: Option<Origin>,
}

#[derive(Deserialize)]
struct StoredId {
    id: i32,
}

#[derive(Deserialize)]
struct StoredMode {
    mode: Mode,
}

#[derive(Deserialize)]
struct StoredDeletion {
    version: i32,
}

impl Record {
    pub(crate) fn new(key: Key, entry: Option<RecordValue>) -> Record {
        Record { spelling: key.spelling().into(), key, entry }
    }

    pub(crate) fn of_version(version: Version) -> Record {
        let key = Key::Schema(version.subject.clone(), version.number);
        Record::new(key, Some(RecordValue::Version(Arc::new(version))))
    }

    /// Whether the record is no deletion of either kind.
    pub(crate) fn adds(&self) -> bool {
        match &self.entry {
            Some(RecordValue::Version(version)) => !version.is_deleted,
            Some(RecordValue::Config(_) | RecordValue::Mode(_)) => true,
            Some(RecordValue::DeletedUpTo(_) | RecordValue::Unreadable { .. }) | None => false,
        }
    }

    /// Reads a record. An empty value is a tombstone, as Karapace writes it.
    ///
    /// # Errors
    /// Why the registry skips the record.
    pub fn decode(spelling: &[u8], value: Option<&[u8]>) -> Result<Record, String> {
        let key = Key::decode(spelling)?;
        let entry = match value.filter(|value| !value.is_empty()) {
            Some(value) => key.decode_entry(value)?,
            None => None,
        };
        Ok(Record { key, spelling: Bytes::copy_from_slice(spelling), entry })
    }

    /// The bytes of the value; `None` for a tombstone.
    pub fn value(&self) -> Option<Bytes> {
        let mut value = match self.entry.as_ref()? {
            RecordValue::Version(version) => {
                let mut value = version.json();
                value["deleted"] = version.is_deleted.into();
                value["millraceOrigin"] = json!(version.origin);
                if let Some(owner) = version.owner {
                    value["millraceOwner"] = format!("{owner:032x}").into();
                }
                value
            }
            RecordValue::Unreadable { id, .. } => json!({"id": id}),
            RecordValue::Config(config) => json!(config),
            RecordValue::Mode(mode) => json!({"mode": mode}),
            RecordValue::DeletedUpTo(number) => json!({"version": number}),
        };
        if let Some(subject) = self.key.subject() {
            value["subject"] = subject.into();
        }
        Some(value.to_string().into())
    }
}

impl Key {
    fn decode(spelling: &[u8]) -> Result<Key, String> {
        let stored: StoredKey = read("key", spelling)?;
        let subject = Subject::of(stored.subject.as_deref().unwrap_or_default());
        Ok(match (stored.keytype.as_str(), stored.version) {
            ("SCHEMA", Some(number @ 1..)) => Key::Schema(subject, number),
            ("SCHEMA", _) => return Err("its key has no version".to_owned()),
            ("CONFIG", _) => Key::Config(subject),
            ("MODE", _) => Key::Mode(subject),
            ("DELETE_SUBJECT", _) => Key::DeleteSubject(subject),
            // Contexts follow from subjects. Clearing would only drop versions that are deleted already.
            ("NOOP" | "CONTEXT" | "CLEAR_SUBJECT", _) => Key::Noop,
            (other, _) => return Err(format!("its key has the unknown type {other:.40}")),
        })
    }

    fn decode_entry(&self, value: &[u8]) -> Result<Option<RecordValue>, String> {
        Ok(Some(match self {
            Key::Schema(subject, number) => {
                let stored = read::<StoredVersion>("value", value);
                match stored.and_then(|stored| stored.into_version(subject, *number)) {
                    Ok(version) => RecordValue::Version(Arc::new(version)),
                    Err(why) => {
                        RecordValue::Unreadable { id: read::<StoredId>("value", value)?.id, why }
                    }
                }
            }
            Key::Config(_) => RecordValue::Config(read("value", value)?),
            Key::Mode(_) => RecordValue::Mode(read::<StoredMode>("value", value)?.mode),
            Key::DeleteSubject(_) => {
                RecordValue::DeletedUpTo(read::<StoredDeletion>("value", value)?.version)
            }
            Key::Noop => return Ok(None),
        }))
    }

    /// `None` for the whole registry.
    fn subject(&self) -> Option<String> {
        match self {
            Key::Schema(subject, _)
            | Key::Config(subject)
            | Key::Mode(subject)
            | Key::DeleteSubject(subject) => {
                Some(subject.to_string()).filter(|text| !text.is_empty())
            }
            Key::Noop => None,
        }
    }

    /// Confluent's spelling, in which the order of the fields is fixed.
    fn spelling(&self) -> String {
        let subject = json!(self.subject());
        let kind = match self {
            Key::Schema(_, number) => {
                return format!(
                    r#"{{"keytype":"SCHEMA","subject":{subject},"version":{number},"magic":1}}"#
                );
            }
            Key::Noop => return r#"{"keytype":"NOOP","magic":0}"#.to_owned(),
            Key::Config(_) => "CONFIG",
            Key::Mode(_) => "MODE",
            Key::DeleteSubject(_) => "DELETE_SUBJECT",
        };
        format!(r#"{{"keytype":"{kind}","subject":{subject},"magic":0}}"#)
    }
}

impl StoredVersion {
    fn into_version(self, subject: &Subject, number: i32) -> Result<Version, String> {
        let name = self.schema_type.unwrap_or_default();
        let kind = SchemaType::from_name(&name)
            .ok_or_else(|| format!("its schema has the unknown type {name:.40}"))?;
        let schema = Schema {
            kind,
            text: self.schema,
            references: self.references.unwrap_or_default(),
            metadata: self.metadata.map(stored_text),
            rule_set: self.rule_set.map(stored_text),
        };
        let hashed =
            || Some(u128::from_be_bytes(BASE64_STANDARD.decode(self.md5?).ok()?.try_into().ok()?));
        // Of all registries, only Millrace writes the GUID into the record.
        let unnamed_origin = if self.guid.is_some() { Origin::Legacy } else { Origin::Adopted };
        let guid = self.guid.as_deref().and_then(parse_guid).or_else(hashed);
        Ok(Version {
            subject: subject.clone(),
            number,
            id: self.id,
            guid: guid.unwrap_or_else(|| schema.guid()),
            schema: Arc::new(schema),
            is_deleted: self.deleted == Some(true),
            owner: self.millrace_owner.as_deref().and_then(parse_guid),
            origin: self.millrace_origin.unwrap_or(unnamed_origin),
            identity: OnceLock::new(),
            legacy_identity: OnceLock::new(),
        })
    }
}

fn read<'a, T: Deserialize<'a>>(part: &str, bytes: &'a [u8]) -> Result<T, String> {
    serde_json::from_slice(bytes)
        .map_err(|why| format!("its {part} cannot be read: {:.200}", why.to_string()))
}
