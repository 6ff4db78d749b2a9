//! A stored schema, and a version of a subject.

use std::sync::{Arc, OnceLock};

use md5::{Digest, Md5};
use millrace_decode::{Definition, SchemaId, SchemaType};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::annotation::{self, SEPARATOR, metadata_content, rules_content};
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
    /// JSON from [`annotation::stored_text`], as is `rule_set`.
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
    pub origin: Origin,
    /// Set once a decision has parsed the schema; `None` if the schema does not parse.
    pub identity: OnceLock<Option<Identity>>,
    /// The digest of [`Definition::legacy_identity`], likewise.
    pub legacy_identity: OnceLock<Option<u128>>,
}

/// Who has given a version its id, which decides the texts that find the version (SCHEMA-10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Origin {
    /// This registry, by Confluent's rule.
    Registered,
    /// Another registry, from which the version was adopted or imported. A later version in a subject of 0.4.0
    /// counts as such too, since the subject's producers rely on their spelling being found.
    Adopted,
    /// Millrace 0.4.0, or 0.5.0 before its upgrade was finalized.
    Legacy,
}

/// What the comparison of two parsed schemas needs.
#[derive(Clone, Debug)]
pub struct Identity {
    /// The digest of [`Definition::identity`].
    pub exact: u128,
    /// The digest of [`Definition::nested_indexes`].
    pub indexes: u128,
    /// A Protobuf message whose nested messages are numbered differently by different clients.
    pub ambiguous_message: Option<String>,
}

impl Identity {
    pub fn of(definition: &Definition) -> Identity {
        Identity {
            exact: digest(&definition.identity()),
            indexes: digest(&format!("{:?}", definition.nested_indexes())),
            ambiguous_message: definition.index_ambiguity(),
        }
    }
}

impl Reference {
    /// The version that a schema of `owner` means by this reference.
    pub fn place(&self, owner: &Subject) -> SubjectVersion {
        (Subject::within(&owner.context, &self.subject), self.version)
    }
}

impl Schema {
    /// The GUID that Confluent's registry gives this schema (SCHEMA-9).
    pub fn guid(&self) -> u128 {
        let (metadata, rules) = self.joined_annotations("");
        self.hash([(1, metadata.as_deref()), (1, rules.as_deref())])
    }

    /// The GUID that Millrace 0.4.0 gave this schema.
    fn legacy_guid(&self) -> u128 {
        let metadata = without_empty(self.metadata.as_deref());
        self.hash([(1, metadata), (2, without_empty(self.rule_set.as_deref()))])
    }

    /// Whether one id may stand for both schemas.
    pub fn is_same(&self, other: &Schema) -> bool {
        (self.kind, &self.text, &self.references) == (other.kind, &other.text, &other.references)
            && self.annotations() == other.annotations()
    }

    /// The content of the metadata and of the rules, whatever their spelling.
    pub fn annotations(&self) -> (Option<String>, Option<String>) {
        self.joined_annotations(SEPARATOR)
    }

    fn joined_annotations(&self, separator: &str) -> (Option<String>, Option<String>) {
        let metadata = self.metadata.as_deref().map(annotation::parse);
        let rule_set = self.rule_set.as_deref().map(annotation::parse);
        let metadata = metadata.map(|metadata| metadata_content(&metadata, separator));
        (metadata, rule_set.map(|rule_set| rules_content(&rule_set, separator)))
    }

    /// Each annotation comes with the byte that precedes it.
    fn hash(&self, annotations: [(u8, Option<&str>); 2]) -> u128 {
        let mut hash = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            hash.update(&reference.name);
            hash.update(&reference.subject);
            hash.update(reference.version.to_be_bytes());
        }
        for (mark, annotation) in annotations {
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

    /// The GUIDs that find this version. With metadata or rules, Confluent's registry and Millrace 0.4.0
    /// have given out different ones, and records may have either in a header.
    pub fn guids(&self) -> Vec<u128> {
        let schema = &self.schema;
        let is_plain = schema.metadata.is_none() && schema.rule_set.is_none();
        if is_plain || self.origin == Origin::Registered {
            return vec![self.guid];
        }
        vec![self.guid, schema.guid(), schema.legacy_guid()]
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
        for (name, text) in [("metadata", &schema.metadata), ("ruleSet", &schema.rule_set)] {
            if let Some(text) = text {
                json[name] = annotation::parse(text);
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

/// Metadata or rules as Millrace 0.4.0 saw them, which took an empty object for none.
pub fn without_empty(annotation: Option<&str>) -> Option<&str> {
    annotation.filter(|text| *text != "{}")
}
