//! The encoding of the record about a topic policy.

use std::sync::Arc;

use prost::Message;

use super::Decoded;
use crate::policy::Policy;
use crate::record::Record;

/// A policy has at least its prefix, so a message without rules means that the policy is gone.
#[derive(Clone, PartialEq, Message)]
struct StoredPolicy {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(message, repeated, tag = "2")]
    rules: Vec<StoredRule>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredRule {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    value: String,
}

pub(super) fn payload_of(name: &str, policy: Option<&Policy>) -> Vec<u8> {
    let rules = policy.into_iter().flat_map(Policy::rules).cloned();
    let rules = rules.map(|(name, value)| StoredRule { name, value }).collect();
    StoredPolicy { name: name.to_owned(), rules }.encode_to_vec()
}

pub(super) fn record_of(payload: &[u8]) -> Decoded<Record> {
    let StoredPolicy { name, rules } = Message::decode(payload)?;
    let rules = Vec::from_iter(rules.into_iter().map(|rule| (rule.name, rule.value)));
    let policy = (!rules.is_empty()).then(|| Policy::new(name.clone(), rules)).transpose()?;
    Ok(Record::Policy { name, policy: policy.map(Arc::new) })
}
