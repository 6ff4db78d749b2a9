//! The `metadata` and the `ruleSet` of a schema. Clients interpret them; the registry only stores and compares them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The property of the metadata that repeats the number of the version.
const VERSION_PROPERTY: &str = "confluent:version";

/// Keeps names and values apart in a comparison. Confluent's hash has no separator.
pub const SEPARATOR: &str = "\0";

/// The fields of a rule in the order in which they are hashed, each with its default.
const RULE_FIELDS: [(&str, &str); 10] = [
    ("name", ""),
    ("doc", ""),
    ("kind", "TRANSFORM"),
    ("mode", "WRITEREAD"),
    ("type", ""),
    ("tags", ""),
    ("params", ""),
    ("expr", ""),
    ("onSuccess", ""),
    ("onFailure", ""),
];

/// The text that is stored. Clients differ in whether they send null or empty fields, so those are left out.
pub fn stored_text(mut value: Value) -> String {
    prune(&mut value);
    value.to_string()
}

/// Reads a stored text.
pub fn parse(text: &str) -> Value {
    serde_json::from_str(text).unwrap_or_default()
}

/// The names and values of the metadata, in the order in which Confluent's registry hashes them.
pub fn metadata_content(metadata: &Value, separator: &str) -> String {
    ["tags", "properties", "sensitive"]
        .map(|name| joined(&metadata[name], separator))
        .join(separator)
}

/// The names and values of the rules, in the order in which Confluent's registry hashes them.
pub fn rules_content(rule_set: &Value, separator: &str) -> String {
    let mut parts = Vec::new();
    for list in ["migrationRules", "domainRules", "encodingRules"] {
        for rule in rule_set[list].as_array().into_iter().flatten() {
            parts.extend(RULE_FIELDS.map(|(name, default)| {
                rule.get(name).map_or_else(|| default.to_owned(), |field| joined(field, separator))
            }));
            parts.push(if rule["disabled"] == true { "\u{1}" } else { "" }.to_owned());
        }
        parts.push(String::new());
    }
    parts.push(joined(&rule_set["enableAt"], separator));
    parts.join(separator)
}

/// Metadata as a look-up compares it.
pub struct Metadata {
    is_present: bool,
    /// The value of `confluent:version`.
    version: Option<String>,
    /// The content without that property.
    rest: String,
}

impl Metadata {
    pub fn of(text: Option<&str>) -> Metadata {
        let mut metadata = text.map(parse).unwrap_or_default();
        let properties = metadata.get_mut("properties").and_then(Value::as_object_mut);
        let version = properties.and_then(|properties| properties.remove(VERSION_PROPERTY));
        Metadata {
            is_present: text.is_some(),
            version: version.map(|version| joined(&version, "")),
            rest: metadata_content(&metadata, SEPARATOR),
        }
    }

    /// Whether this metadata of a caller finds the version `number`, which has the `stored` metadata.
    /// `confluent:version` counts only if the caller has sent it.
    pub fn finds(&self, stored: &Metadata, number: i32) -> bool {
        self.rest == stored.rest
            && match (&self.version, &stored.version) {
                (None, None) => self.is_present == stored.is_present,
                (None, Some(_)) => true,
                (Some(sent), None) => *sent == number.to_string(),
                (Some(sent), Some(stored)) => sent == stored,
            }
    }
}

/// Whether the metadata has `confluent:version`.
pub fn has_version(metadata: Option<&str>) -> bool {
    Metadata::of(metadata).version.is_some()
}

/// The metadata with `number` as its `confluent:version`.
pub fn with_version(metadata: Option<&str>, number: i32) -> String {
    let mut metadata = metadata.map(parse).filter(Value::is_object).unwrap_or_default();
    if !metadata["properties"].is_object() {
        metadata["properties"] = Value::Null;
    }
    metadata["properties"][VERSION_PROPERTY] = number.to_string().into();
    metadata.to_string()
}

/// All texts in a value. Objects are sorted maps, and arrays are sorted sets.
fn joined(value: &Value, separator: &str) -> String {
    let parts = match value {
        Value::Null => Vec::new(),
        Value::String(text) => vec![text.clone()],
        Value::Array(items) => {
            Vec::from_iter(BTreeSet::from_iter(items.iter().map(|item| joined(item, separator))))
        }
        Value::Object(fields) => {
            let sorted = BTreeMap::from_iter(fields).into_iter();
            sorted.flat_map(|(name, field)| [name.clone(), joined(field, separator)]).collect()
        }
        Value::Bool(_) | Value::Number(_) => vec![value.to_string()],
    };
    parts.join(separator)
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
