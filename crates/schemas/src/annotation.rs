//! The `metadata` and the `ruleSet` of a schema. Clients interpret them; the registry only stores and compares them.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// The property of the metadata that repeats the number of the version.
const VERSION_PROPERTY: &str = "confluent:version";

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

/// The names and values of the metadata, joined as Confluent's registry hashes them.
pub fn metadata_content(metadata: &Value) -> String {
    ["tags", "properties", "sensitive"].map(|name| joined(&metadata[name])).concat()
}

/// The names and values of the rules, joined as Confluent's registry hashes them.
pub fn rules_content(rule_set: &Value) -> String {
    let lists = ["migrationRules", "domainRules", "encodingRules"].map(|name| &rule_set[name]);
    let mut content = String::new();
    for rule in lists.into_iter().filter_map(Value::as_array).flatten() {
        for (name, default) in RULE_FIELDS {
            content += &rule.get(name).map_or_else(|| default.to_owned(), joined);
        }
        content.extend((rule["disabled"] == true).then_some('\u{1}'));
    }
    content + &joined(&rule_set["enableAt"])
}

/// Whether metadata that a client has sent finds the version `number`, which has the `stored` metadata.
/// `confluent:version` counts only if both sides have it.
pub fn metadata_finds(sent: Option<&str>, stored: Option<&str>, number: i32) -> bool {
    let (sent_number, sent_rest) = split_version(sent);
    let (stored_number, stored_rest) = split_version(stored);
    sent_rest == stored_rest
        && match (sent_number, stored_number) {
            (None, None) => sent.is_some() == stored.is_some(),
            (None, Some(_)) => true,
            (Some(sent), None) => sent == number.to_string(),
            (Some(sent), Some(stored)) => sent == stored,
        }
}

/// Whether the metadata has `confluent:version`.
pub fn has_version(metadata: Option<&str>) -> bool {
    split_version(metadata).0.is_some()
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

/// The value of `confluent:version`, and the content without that property.
fn split_version(metadata: Option<&str>) -> (Option<String>, String) {
    let mut metadata = metadata.map(parse).unwrap_or_default();
    let properties = metadata.get_mut("properties").and_then(Value::as_object_mut);
    let number = properties.and_then(|properties| properties.remove(VERSION_PROPERTY));
    (number.as_ref().map(joined), metadata_content(&metadata))
}

/// All texts in a value, without separators. Objects are sorted maps, and arrays are sorted sets.
fn joined(value: &Value) -> String {
    match value {
        Value::Null => String::new(),
        Value::String(text) => text.clone(),
        Value::Array(items) => BTreeSet::from_iter(items.iter().map(joined)).into_iter().collect(),
        Value::Object(fields) => {
            let sorted = BTreeMap::from_iter(fields);
            sorted.into_iter().flat_map(|(name, field)| [name.clone(), joined(field)]).collect()
        }
        Value::Bool(_) | Value::Number(_) => value.to_string(),
    }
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
