//! Topics that the broker itself writes: their creation, and the records that a repair may add. The
//! changes that they refuse are in [`millrace_metadata::internal_topics`].

use millrace_config::{Config, broker};
use millrace_coordinator::group::RecordError;
use millrace_coordinator::{group, txn};
use millrace_model::ErrorCode;
use millrace_protocol::batch::{HEADER_BYTES, RecordSet};
use millrace_protocol::compression::output_limit;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};

use super::errors::PartitionError;
use crate::api::Context;
use crate::api::metadata::auto_creation;

pub use millrace_metadata::internal_topics::is_internal;
pub use millrace_model::topic_names::{CLUSTER_METADATA, GROUP_OFFSETS, TRANSACTION_STATE};

/// The smallest `segment.bytes` that a topic may have.
const MIN_TOPIC_SEGMENT_BYTES: i64 = 1 << 20;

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
        let decoded = match topic {
            GROUP_OFFSETS => match group::Record::decode(key, record.value) {
                Ok(_) | Err(RecordError::Unknown(_)) => Ok(()),
                Err(error) => Err(error.to_string()),
            },
            TRANSACTION_STATE => txn::Record::decode(key, record.value).map(drop),
            _ => Err("this version has no such coordinator".to_owned()),
        };
        decoded.map_err(refuse)?;
    }
    Ok(())
}

/// Creates an internal topic unless it exists; the caller finds the result in the image. As in
/// Kafka, creation fails if there are fewer brokers than its replication factor.
pub async fn create_missing(context: &Context, name: &'static str) {
    let exists = || context.node.image().topic_named(name).is_some();
    if exists() {
        return;
    }
    // Many clients ask at once when a cluster is new; one request is enough.
    let _guard = context.node.broker().internal_topic_creation.lock().await;
    if !exists() {
        let topic = if name == TRANSACTION_STATE { transaction_state } else { group_offsets };
        auto_creation::create(context, vec![topic(&context.node.config())]).await;
    }
}

/// The offsets topic as Kafka creates it (`GroupCoordinatorService.groupMetadataTopicConfigs`).
///
/// `offsets.topic.segment.bytes` may be below the minimum of `segment.bytes`. Kafka then fails to
/// create the topic, and no group finds a coordinator. Millrace raises the value to the minimum.
fn group_offsets(config: &Config) -> CreatableTopic {
    let segment_bytes = config.offsets.segment_bytes.max(MIN_TOPIC_SEGMENT_BYTES);
    CreatableTopic {
        name: GROUP_OFFSETS.to_owned(),
        num_partitions: config.offsets.partitions,
        replication_factor: config.offsets.replication_factor,
        configs: vec![
            set("cleanup.policy", "compact"),
            set("compression.type", "producer"),
            set("segment.bytes", &segment_bytes.to_string()),
        ],
        ..Default::default()
    }
}

/// The topic of transactions as Kafka creates it (class `TransactionStateManager`).
fn transaction_state(config: &Config) -> CreatableTopic {
    let settings = &config.settings;
    let segment_bytes: i64 = settings.get(broker::TRANSACTION_STATE_LOG_SEGMENT_BYTES);
    CreatableTopic {
        name: TRANSACTION_STATE.to_owned(),
        num_partitions: settings.get(broker::TRANSACTION_STATE_LOG_NUM_PARTITIONS),
        replication_factor: settings.get(broker::TRANSACTION_STATE_LOG_REPLICATION_FACTOR),
        configs: vec![
            set("cleanup.policy", "compact"),
            set("compression.type", "uncompressed"),
            set("min.insync.replicas", settings.text(broker::TRANSACTION_STATE_LOG_MIN_ISR)),
            set("segment.bytes", &segment_bytes.max(MIN_TOPIC_SEGMENT_BYTES).to_string()),
            set("unclean.leader.election.enable", "false"),
        ],
        ..Default::default()
    }
}

fn set(name: &str, value: &str) -> CreatableTopicConfig {
    CreatableTopicConfig::new(name.into(), Some(value.into()))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use millrace_config::topic::check_topic;

    #[test]
    fn small_segments_do_not_keep_the_topic_of_offsets_from_being_made() {
        for (given, bytes) in [("1", "1048576"), ("1048575", "1048576"), ("2000000", "2000000")] {
            let config = Config::parse(&format!(
                "process.roles=broker,controller\nnode.id=1\n\
                 controller.quorum.voters=1@localhost:9093\n\
                 controller.listener.names=CONTROLLER\n\
                 listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n\
                 offsets.topic.segment.bytes={given}\n"
            ))
            .expect("Kafka takes these too");
            let configs = group_offsets(&config).configs.into_iter();
            let configs: BTreeMap<_, _> = configs.map(|one| (one.name, one.value)).collect();
            assert_eq!(configs["segment.bytes"].as_deref(), Some(bytes));
            check_topic(&config.settings, &configs).expect("a topic may have these");
        }
    }
}
