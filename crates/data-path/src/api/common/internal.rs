//! Topics that the broker itself writes: their creation, and the records that a repair may add. The
//! changes that they refuse are in [`millrace_metadata::internal_topics`].

use millrace_coordinator_runtime::{CoordinatorKind, Coordinators};
use millrace_model::ErrorCode;
use millrace_model::mqtt_topics::source_of_retained;
use millrace_protocol::batch::{HEADER_BYTES, RecordSet};
use millrace_protocol::compression::output_limit;

use super::errors::PartitionError;
use crate::api::Context;
use crate::api::metadata::auto_creation;

pub use millrace_metadata::internal_topics::is_internal;
pub use millrace_model::topic_names::{CLUSTER_METADATA, GROUP_OFFSETS};

/// Whether lists of topics mark this one as internal, so that subscriptions by pattern skip it. They would otherwise
/// get each retained MQTT message a second time.
pub fn is_listed_as_internal(name: &str) -> bool {
    is_internal(name) || source_of_retained(name).is_some()
}

/// Checks a client's batch for an internal topic. A record that the coordinator cannot read would keep
/// the partition from loading on every broker.
///
/// # Errors
/// INVALID_RECORD.
pub fn check_records(topic: &str, batch: &[u8]) -> Result<(), PartitionError> {
    let refuse = |why: String| {
        let message = format!("The coordinator of {topic} could not load this batch: {why}");
        PartitionError::with(ErrorCode::InvalidRecord, message)
    };
    let limit = output_limit(batch.len().saturating_sub(HEADER_BYTES));
    let records = RecordSet::of_batch(batch, limit).map_err(|error| refuse(error.to_string()))?;
    for record in records.iter() {
        let record = record.map_err(|error| refuse(error.to_string()))?;
        let key = record.key.ok_or_else(|| refuse("a record has no key".to_owned()))?;
        Coordinators::check_record(topic, key, record.value).map_err(refuse)?;
    }
    Ok(())
}

/// Creates a coordinator's topic unless it exists; the caller finds the result in the image. As in
/// Kafka, creation fails if there are fewer brokers than its replication factor.
pub async fn create_missing<K: CoordinatorKind>(context: &Context) {
    let exists = || context.node.image().topic_named(K::TOPIC).is_some();
    if exists() {
        return;
    }
    // Many clients ask at once when a cluster is new; one request is enough.
    let _guard = context.node.broker().internal_topic_creation.lock().await;
    if !exists() {
        auto_creation::create(context, vec![K::new_topic(&context.node.config())]).await;
    }
}
