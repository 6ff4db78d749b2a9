//! Decides whether a record has one of the keys.
//!
//! A key that names a schema is decoded with that schema, and its value is compared. Other keys are compared as bytes.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_client::schemas::{
    KeyComparison, KeyMatcher, RecordPart, SchemaCache, SchemaFailure, Schemas,
};
use millrace_client::{ClusterClient, ConsumerRecord};
use millrace_command_support::failure::Failure;
use millrace_decode::SchemaId;

use super::keys::Keys;
use super::read::read_sample;

/// The most schemas that are looked up for one topic. Binary keys can look like any number of ids.
const MAX_SCHEMAS: usize = 2_000;

/// The judges of the erased topics, by their names.
pub type Judges<'a> = BTreeMap<&'a str, Judge<'a>>;

/// Judges the records of one topic, and their dead letters.
pub struct Judge<'a> {
    topic: &'a str,
    keys: &'a Keys,
    cache: &'a SchemaCache,
    matcher: KeyMatcher<'a>,
    /// Whether the topic's keys have schemas. Otherwise a key that only begins like the id of a schema is binary.
    pub has_schemas: bool,
    /// The schemas that records have named since the last call of [`Judge::learn`].
    new_schemas: BTreeSet<SchemaId>,
}

/// What a record's key is.
pub enum Verdict {
    /// It is each of these keys.
    Match(Vec<usize>),
    Other,
    Unclear(Doubt),
}

/// Why a record may have one of the keys, or not.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Doubt {
    Undecodable,
    /// The key agrees with this given key, except for fields that only one of them has.
    Similar(usize),
    /// A prefix was given, and the decoded key is not a string.
    NotString,
}

impl<'a> Judge<'a> {
    /// Fetches the schemas of a topic's keys.
    pub async fn of(
        cluster: &ClusterClient,
        cache: &'a SchemaCache,
        topic: &'a str,
        keys: &'a Keys,
    ) -> Result<Judge<'a>, Failure> {
        let registry = Schemas { client: cluster, cache, caller: "" };
        let schemas = match keys.has_text() {
            false => Default::default(),
            true => registry.of_keys(topic).await.map_err(|why| {
                Failure::new(format!(
                    "Nothing was erased, since the schemas of the keys of {topic} are unknown: \
                     {why}. Try again, or give the bytes of the keys with --key-hex."
                ))
            })?,
        };
        let has_schemas = !schemas.is_empty();
        let matcher = KeyMatcher::new(schemas, &keys.texts);
        let new_schemas = BTreeSet::new();
        let mut judge = Judge { topic, keys, cache, matcher, has_schemas, new_schemas };
        if keys.has_text() {
            Box::pin(judge.learn_from_sample(cluster, &registry)).await;
        }
        Ok(judge)
    }

    /// Finds schemas that are not in the subject `TOPIC-key`, such as those named after their record type.
    /// The search meets any error again if it matters.
    async fn learn_from_sample(&mut self, cluster: &ClusterClient, registry: &Schemas<'_>) {
        let mut examples = BTreeMap::new();
        let mut has_plain_keys = false;
        let mut note = |record: &ConsumerRecord| {
            let header = schema_header(record);
            has_plain_keys |= record.key.as_ref().is_some_and(|key| {
                matches!(SchemaId::of(None, key), None | Some(SchemaId::Number(0)))
            });
            // A long integer, such as a timestamp, begins like the id of a schema.
            let key = record.key.as_ref().filter(|key| header.is_some() || key.len() != 8);
            if let Some(id) = key.and_then(|key| SchemaId::of(header.map(|id| &id[..]), key)) {
                examples.insert(id, record.clone());
            }
        };
        _ = Box::pin(read_sample(cluster, self.topic, &mut note)).await;
        // If all keys name a schema, it may be in a registry outside the cluster. No text is the bytes of such a key.
        self.has_schemas |= !examples.is_empty() && !has_plain_keys;
        for (id, record) in examples {
            if self.matcher.compare(&record) == KeyComparison::NewSchema(id) {
                _ = self.matcher.learn(registry, self.topic, id).await;
            }
            let is_decoded = matches!(self.matcher.compare(&record), KeyComparison::Decoded { .. });
            self.has_schemas |= is_decoded || schema_header(&record).is_some();
        }
    }

    /// Compares the key of a record.
    pub fn verdict(&mut self, record: &ConsumerRecord) -> Verdict {
        let Some(key) = record.key.as_deref() else { return Verdict::Other };
        let keys = self.keys;
        let mut found = keys.by_hex.get(key).cloned().unwrap_or_default();
        let decodes = keys.has_text() && (self.has_schemas || schema_header(record).is_some());
        let comparison =
            if decodes { self.matcher.compare(record) } else { KeyComparison::NoSchema };
        let doubt = match comparison {
            KeyComparison::NoSchema => {
                found.extend(keys.by_text.get(key).into_iter().flatten());
                found.extend(keys.prefixes_of(key));
                None
            }
            KeyComparison::NewSchema(id) => {
                if self.matcher.known_ids() + self.new_schemas.len() < MAX_SCHEMAS {
                    self.new_schemas.insert(id);
                }
                Some(Doubt::Undecodable)
            }
            KeyComparison::Undecodable(_) => Some(Doubt::Undecodable),
            KeyComparison::Decoded { equal, similar, .. } if keys.prefixes.is_empty() => {
                found.extend(equal);
                similar.map(Doubt::Similar)
            }
            KeyComparison::Decoded { json, equal, similar } => {
                let text = serde_json::from_str::<String>(&json).ok();
                found.extend(equal);
                found.extend(text.iter().flat_map(|text| keys.prefixes_of(text.as_bytes())));
                similar.map(Doubt::Similar).or_else(|| text.is_none().then_some(Doubt::NotString))
            }
        };
        if found.is_empty() {
            doubt.map_or(Verdict::Other, Verdict::Unclear)
        } else {
            Verdict::Match(found)
        }
    }

    /// Looks up the schemas that records have named. Returns whether the earlier verdicts must be made again.
    pub async fn learn(&mut self, cluster: &ClusterClient) -> Result<bool, SchemaFailure> {
        if self.new_schemas.is_empty() {
            return Ok(false);
        }
        let registry = Schemas { client: cluster, cache: self.cache, caller: "" };
        let mut has_changed = !std::mem::replace(&mut self.has_schemas, true);
        for id in std::mem::take(&mut self.new_schemas) {
            has_changed |= self.matcher.learn(&registry, self.topic, id).await?;
        }
        Ok(has_changed)
    }

    /// The encodings of a key that begin with the id of their schema, and so cannot mean another key.
    pub fn encodings(&self, text: &str) -> impl Iterator<Item = Bytes> {
        let encoded = self.matcher.schemas().encode(text).into_iter();
        encoded.filter(|key| !key.needs_header).map(|key| key.bytes)
    }

    /// The matcher, for what it knows of the schemas.
    pub fn matcher(&self) -> &KeyMatcher<'a> {
        &self.matcher
    }
}

/// The value of the header that names the schema of a record's key.
pub fn schema_header(record: &ConsumerRecord) -> Option<&Bytes> {
    let value = RecordPart::Key.schema_header(record)?.1.as_ref()?;
    SchemaId::of(Some(value), &[]).map(|_| value)
}
