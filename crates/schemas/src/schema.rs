//! A stored schema, and a version of a subject.

use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use millrace_decode::{SchemaId, SchemaType};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::limits::ENTRY_BYTES;
use crate::subject::Subject;

/// A subject, and the number of one of its versions.
pub type SubjectVersion = (Subject, i32);

/// Another schema whose types a schema uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Reference {
    pub name: String,
    /// In the context of the schema that has the reference, unless it names another.
    pub subject: String,
    pub version: i32,
}

/// What an id stands for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Schema {
    pub kind: SchemaType,
    pub text: String,
    pub references: Vec<Reference>,
    /// JSON as [`annotation`] writes it, which only clients read. So is `rule_set`.
    pub metadata: Option<String>,
    pub rule_set: Option<String>,
}

/// A version of a subject.
#[derive(Clone, Debug)]
pub struct Version {
    pub subject: Subject,
    pub number: i32,
    pub id: i32,
    pub guid: u128,
    pub schema: Arc<Schema>,
    /// After a soft deletion the id still works.
    pub is_deleted: bool,
    /// The digest of the principal in whose share the version counts (SCHEMA-22).
    pub owner: Option<u128>,
    /// The digest of the normal form, once a decision has parsed the schema.
    pub normal_digest: OnceLock<u128>,
}

impl Reference {
    /// The version that a schema of `owner` means by this reference.
    pub fn place(&self, owner: &Subject) -> SubjectVersion {
        (Subject::within(&owner.context, &self.subject), self.version)
    }
}

impl Schema {
    /// The GUID (SCHEMA-9).
    pub fn guid(&self) -> u128 {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        for (mark, annotation) in [(1, &self.metadata), (2, &self.rule_set)] {
            if let Some(text) = annotation {
                hash.update([mark]);
                hash.update(text);
            }
        }
        u128::from_be_bytes(hash.finalize().into())
    }
}

impl Version {
    pub fn place(&self) -> SubjectVersion {
        (self.subject.clone(), self.number)
    }

    /// The versions that this one references directly.
    pub fn referenced(&self) -> impl Iterator<Item = SubjectVersion> {
        self.schema.references.iter().map(|reference| reference.place(&self.subject))
    }

    /// What the version counts in the registry's limit.
    pub fn bytes(&self) -> usize {
        let Schema { text, references, metadata, rule_set, .. } = &*self.schema;
        let texts = metadata.iter().chain(rule_set).chain([text]).map(String::len);
        let references =
            references.iter().map(|one| ENTRY_BYTES / 2 + one.name.len() + one.subject.len());
        entry_bytes(&self.subject) + texts.chain(references).sum::<usize>()
    }

    /// The version as answers and records have it.
    pub fn json(&self) -> Value {
        let schema = &self.schema;
        let mut json = json!({
            "subject": self.subject.to_string(),
            "version": self.number,
            "id": self.id,
            "guid": SchemaId::Guid(self.guid).to_string(),
            "schemaType": schema.kind.name(),
            "schema": schema.text,
        });
        if !schema.references.is_empty() {
            json["references"] = json!(schema.references);
        }
        for (name, annotation) in [("metadata", &schema.metadata), ("ruleSet", &schema.rule_set)] {
            if let Some(text) = annotation {
                json[name] = serde_json::from_str(text).unwrap_or_default();
            }
        }
        if self.is_deleted {
            json["deleted"] = true.into();
        }
        json
    }
}

/// What any entry of this subject counts in the registry's limit. Key and value both have the name.
pub fn entry_bytes(subject: &Subject) -> usize {
    ENTRY_BYTES + 2 * (subject.context.len() + subject.name.len())
}

/// A short stand-in for a text.
pub fn digest(text: &str) -> u128 {
    u128::from_be_bytes(Md5::digest(text).into())
}

/// Reads a GUID, with or without its dashes.
pub fn parse_guid(text: &str) -> Option<u128> {
    let digits = text.replace('-', "");
    u128::from_str_radix(&digits, 16).ok().filter(|_| digits.len() == 32)
}

/// Metadata or rules in one spelling. Clients differ in whether they send what is null or empty.
pub fn annotation(mut value: Value) -> Option<String> {
    prune(&mut value).then(|| value.to_string())
}

/// Removes the fields without content, and returns whether anything is left.
fn prune(value: &mut Value) -> bool {
    match value {
        Value::Null => false,
        Value::Object(fields) => {
            fields.retain(|_, field| prune(field));
            !fields.is_empty()
        }
        Value::Array(items) => {
            items.retain_mut(prune);
            !items.is_empty()
        }
        _ => true,
    }
}
