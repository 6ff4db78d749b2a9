//! Checks that the schema ids in copied records mean the same schemas in the target's registry (SCHEMA-23).
//!
//! A restore and a mirror's promotion both use it. The registries are compared first, and records are read only if
//! they disagree about some id.

use std::collections::BTreeSet;
use std::fmt;

use millrace_client::schemas::RecordPart;
use millrace_client::{ClientError, ClusterClient, Consumer, ConsumerOptions, StartPosition};
use millrace_model::ErrorCode;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::special_timestamps::LATEST;
use millrace_model::topic_names::SCHEMAS;
use millrace_protocol::batch::{Record, batches};
pub use millrace_schemas::{Mismatch, Registry};
use millrace_schemas::{SchemaId, Side};

/// The most ids of one topic that are remembered as harmless. Binary data can look like any number of ids.
const MAX_REMEMBERED_IDS: usize = 10_000;

/// The registries of the cluster that records come from, and of the cluster that they go to.
pub struct SchemaCheck {
    source: Registry,
    target: Option<Registry>,
}

/// The check of one topic's records.
pub struct TopicCheck<'a> {
    registries: &'a SchemaCheck,
    source_name: &'a str,
    target_name: &'a str,
    /// Each id with whether it was in a key, and whether its bytes may have been an integer.
    harmless: BTreeSet<(i32, bool, bool)>,
}

/// A schema id with which a topic's records may be decoded wrongly. It prints as a clause without advice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Conflict {
    /// The topic's name at the target.
    pub topic: String,
    /// The schema id.
    pub id: i32,
    /// What is wrong with the id.
    pub mismatch: Mismatch,
}

/// Reads a cluster's topic `_schemas`, whichever registry writes it. The result is empty if there is no such topic,
/// and `None` if the client may not read it.
///
/// # Errors
/// If the topic is not available.
pub async fn read_registry(cluster: &ClusterClient) -> Result<Option<Registry>, ClientError> {
    let mut registry = Registry::default();
    let mut add = |batches: &[u8]| {
        add_batches(&mut registry, batches);
        None::<()>
    };
    let outcome = Box::pin(search_topic(cluster, SCHEMAS, &mut add)).await;
    match outcome.as_ref().err().and_then(ClientError::code) {
        Some(ErrorCode::TopicAuthorizationFailed) => Ok(None),
        Some(ErrorCode::UnknownTopicOrPartition) => Ok(Some(Registry::default())),
        _ => outcome.map(|_| Some(registry)),
    }
}

/// Applies the next record batches of a topic `_schemas`.
pub fn add_batches(registry: &mut Registry, batches: &[u8]) {
    search_batches(batches, &mut |record| {
        registry.read(record.key, record.value);
        None::<()>
    });
}

impl SchemaCheck {
    /// An empty `source` means that its schemas are not known. `target` is `None` if the client may not read it.
    pub fn new(source: Registry, target: Option<Registry>) -> SchemaCheck {
        SchemaCheck { source, target }
    }

    /// Whether any record can have a conflict. If not, no topic needs to be read.
    pub fn needs_records(&self) -> bool {
        self.target.as_ref().is_none_or(|target| !self.source.agrees_with(target))
    }

    /// Begins the check of a topic, which may have another name at the target.
    pub fn topic<'a>(&'a self, source_name: &'a str, target_name: &'a str) -> TopicCheck<'a> {
        TopicCheck { registries: self, source_name, target_name, harmless: BTreeSet::new() }
    }
}

impl TopicCheck<'_> {
    /// The first conflict in these record batches.
    pub fn find_in_batches(&mut self, batches: &[u8]) -> Option<Conflict> {
        search_batches(batches, &mut |record| {
            RecordPart::BOTH.into_iter().find_map(|part| self.find_in_part(record, part))
        })
    }

    /// The first conflict in the records that the topic has at the target.
    ///
    /// # Errors
    /// If the topic cannot be read.
    pub async fn find_in_cluster(
        &mut self,
        target: &ClusterClient,
    ) -> Result<Option<Conflict>, ClientError> {
        let topic = self.target_name;
        Box::pin(search_topic(target, topic, &mut |batches| self.find_in_batches(batches))).await
    }

    fn find_in_part(&mut self, record: &Record<'_>, part: RecordPart) -> Option<Conflict> {
        let is_key = part == RecordPart::Key;
        let bytes = if is_key { record.key? } else { record.value? };
        let headers = record.headers().filter(|header| header.key == part.header_name().as_bytes());
        let header = headers.last().and_then(|header| header.value);
        // A GUID is a hash of the schema, so it cannot mean another one.
        let SchemaId::Number(id) = SchemaId::of(header, bytes)? else { return None };
        let id = id.cast_signed();
        let may_be_integer = header.is_none() && bytes.len() == size_of::<i64>();
        let seen = (id, is_key, may_be_integer);
        if self.harmless.contains(&seen) {
            return None;
        }
        let subjects = [self.source_name, self.target_name].map(|topic| part.subject(topic));
        let source = Side { registry: &self.registries.source, subject: &subjects[0] };
        let target = self.registries.target.as_ref();
        let target = target.map(|registry| Side { registry, subject: &subjects[1] });
        // A long integer begins like a schema id, so it counts only if the topic's own subject has that id.
        let mismatch = source.mismatch(target, id).filter(|_| !may_be_integer || source.owns(id));
        if mismatch.is_none() && self.harmless.len() < MAX_REMEMBERED_IDS {
            self.harmless.insert(seen);
        }
        Some(Conflict { topic: self.target_name.to_owned(), id, mismatch: mismatch? })
    }
}

impl fmt::Display for Conflict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "records of {} have schema id {}, ", self.topic, self.id)?;
        match &self.mismatch {
            Mismatch::Different { source, target } => write!(
                f,
                "which is a schema of {source} at the source, but a different schema of {target} \
                 in this cluster"
            ),
            Mismatch::Unassigned { source } => write!(
                f,
                "which is a schema of {source} at the source, and which this cluster's registry \
                 would assign to another schema"
            ),
            Mismatch::Foreign { target } => {
                write!(f, "which belongs to {target} in this cluster")
            }
            Mismatch::Unreadable => write!(
                f,
                "which cannot be checked because this user lacks Read on this cluster's {SCHEMAS}"
            ),
        }
    }
}

/// The first result of `find` for a record. Batches that no consumer could read either are skipped.
fn search_batches<T>(bytes: &[u8], find: &mut dyn FnMut(&Record<'_>) -> Option<T>) -> Option<T> {
    batches(bytes).map_while(Result::ok).find_map(|batch| {
        if batch.header().is_ok_and(|header| header.is_control()) {
            return None;
        }
        let records = batch.records(MAX_DECOMPRESSED_BATCH_BYTES).ok()?;
        records.iter().map_while(Result::ok).find_map(|record| find(&record))
    })
}

/// The first result of `find` for the batches that a topic has now.
async fn search_topic<T>(
    cluster: &ClusterClient,
    topic: &str,
    find: &mut (dyn FnMut(&[u8]) -> Option<T> + Send),
) -> Result<Option<T>, ClientError> {
    for partition in &cluster.fetch_topic(topic, false).await?.partitions {
        let index = partition.index;
        let end = cluster.list_offset(topic, index, LATEST).await?;
        let out_of_range = Some(StartPosition::Earliest);
        let options = ConsumerOptions { out_of_range, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(cluster, options);
        consumer.assign(topic, index, StartPosition::Earliest).await?;
        while !consumer.is_drained()
            || consumer.position(topic, index).is_some_and(|(next, _)| next < end)
        {
            let fetched = consumer.poll_batches().await?;
            if let Some(found) = fetched.iter().find_map(|run| find(&run.batches)) {
                return Ok(Some(found));
            }
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;
    use millrace_protocol::batch::{BatchBuilder, BatchOptions, RecordHeader};
    use serde_json::json;

    use super::*;

    fn registry(subject: &str, schema: &str) -> Registry {
        let key = json!({"keytype": "SCHEMA", "subject": subject, "version": 1}).to_string();
        let value = json!({"id": 1, "schema": json!(schema).to_string()}).to_string();
        let mut registry = Registry::default();
        registry.read(Some(key.as_bytes()), Some(value.as_bytes()));
        registry
    }

    #[test]
    fn ids_count_in_keys_values_and_headers_but_not_in_integers() {
        let check = SchemaCheck::new(registry("t-value", "int"), Some(registry("u-value", "long")));
        assert!(check.needs_records());
        let with_id: &[u8] = &[0, 0, 0, 0, 1, 42];
        let integer: &[u8] = &[0, 0, 0, 0, 1, 42, 0, 0];
        let plain: &[u8] = b"plain";
        for (key, value, header, is_conflict) in [
            (plain, plain, None, false),
            (plain, with_id, None, true),
            (with_id, plain, None, true),
            (plain, plain, Some(with_id), true),
            (plain, with_id, Some(&[1; 17][..]), false),
            (integer, plain, None, false),
            (plain, integer, None, true),
        ] {
            let header =
                header.map(|value| RecordHeader { key: b"__value_schema_id", value: Some(value) });
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.push(Timestamp(0), Some(key), Some(value), header.as_slice());
            let found = check.topic("t", "t").find_in_batches(&batch.build().unwrap());
            assert_eq!(found.is_some(), is_conflict, "{key:?} {value:?} {header:?}");
        }
    }
}
