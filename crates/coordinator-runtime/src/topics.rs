//! The topics of the coordinators, as Kafka creates them.

use millrace_config::{Config, broker};
use millrace_model::topic_names::{
    GROUP_OFFSETS, REGISTRY_MARK, SCHEMAS, SHARE_GROUP_STATE, TRANSACTION_STATE,
};
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use millrace_schemas::limits::{MAX_BATCH_BYTES, SEGMENT_BYTES};

/// The smallest `segment.bytes` that a topic may have.
const MIN_TOPIC_SEGMENT_BYTES: i64 = 1 << 20;

/// The offsets topic as Kafka creates it (`GroupCoordinatorService.groupMetadataTopicConfigs`).
///
/// `offsets.topic.segment.bytes` may be below the minimum of `segment.bytes`. Kafka then fails to
/// create the topic, and no group finds a coordinator. Millrace raises the value to the minimum.
pub(super) fn group_offsets(config: &Config) -> CreatableTopic {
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
pub(super) fn transaction_state(config: &Config) -> CreatableTopic {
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

/// The topic of share groups. Kafka prunes its own; here each record is a whole state, so compaction
/// is enough.
pub(super) fn share_group_state(config: &Config) -> CreatableTopic {
    let settings = &config.settings;
    let segment_bytes: i64 = settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_SEGMENT_BYTES);
    CreatableTopic {
        name: SHARE_GROUP_STATE.to_owned(),
        num_partitions: settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_NUM_PARTITIONS),
        replication_factor: settings.get(broker::SHARE_COORDINATOR_STATE_TOPIC_REPLICATION_FACTOR),
        configs: vec![
            set("cleanup.policy", "compact"),
            set("compression.type", "producer"),
            set(
                "min.insync.replicas",
                settings.text(broker::SHARE_COORDINATOR_STATE_TOPIC_MIN_ISR),
            ),
            set("segment.bytes", &segment_bytes.max(MIN_TOPIC_SEGMENT_BYTES).to_string()),
            set("unclean.leader.election.enable", "false"),
        ],
        ..Default::default()
    }
}

/// The topic of the schema registry (SCHEMA-2).
pub(super) fn schemas(config: &Config) -> CreatableTopic {
    CreatableTopic {
        name: SCHEMAS.to_owned(),
        num_partitions: 1,
        replication_factor: config.offsets.replication_factor,
        configs: vec![
            set("cleanup.policy", "compact"),
            set("max.message.bytes", &MAX_BATCH_BYTES.to_string()),
            set(REGISTRY_MARK, "true"),
            set("segment.bytes", &SEGMENT_BYTES.to_string()),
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
            let configs: BTreeMap<_, _> = configs.map(|entry| (entry.name, entry.value)).collect();
            assert_eq!(configs["segment.bytes"].as_deref(), Some(bytes));
            check_topic(&config.settings, &configs).expect("a topic may have these");
        }
    }
}
