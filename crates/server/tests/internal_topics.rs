//! Internal topics refuse the changes that break them, and take the others.

use millrace_model::{ErrorCode, Timestamp, Uuid};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::{
    alter_configs_request::{AlterConfigsRequest, AlterConfigsResource},
    alter_configs_response::AlterConfigsResponse,
    create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic},
    create_partitions_response::CreatePartitionsResponse,
    create_topics_request::{CreatableTopic, CreatableTopicConfig, CreateTopicsRequest},
    create_topics_response::CreateTopicsResponse,
    delete_records_request::{DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic},
    delete_records_response::DeleteRecordsResponse,
    delete_topics_request::{DeleteTopicState, DeleteTopicsRequest},
    delete_topics_response::DeleteTopicsResponse,
    produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData},
    produce_response::ProduceResponse,
};

use crate::configs::{alter, show};
use crate::groups::{code, commit, commit_of, find};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

const INTERNAL: [&str; 3] = ["__consumer_offsets", "__transaction_state", "__share_group_state"];
const TIMEOUT_MS: i32 = 30_000;
const TOPIC: i8 = 2;
const BROKER: i8 = 4;
const SET: i8 = 0;
const DELETE: i8 = 1;
const APPEND: i8 = 2;
const SUBTRACT: i8 = 3;

async fn try_create(wire: &mut Wire, name: &str, settings: &[(&str, &str)]) -> ErrorCode {
    let configs = settings.iter().map(|(name, value)| {
        CreatableTopicConfig::new((*name).to_owned(), Some((*value).to_owned()))
    });
    let topics = vec![CreatableTopic {
        name: name.to_owned(),
        num_partitions: 1,
        replication_factor: 1,
        configs: configs.collect(),
        ..Default::default()
    }];
    let request = CreateTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    code(wire.ask::<_, CreateTopicsResponse>(7, &request).await.topics[0].error_code)
}

async fn delete(wire: &mut Wire, name: Option<&str>, topic_id: Uuid) -> ErrorCode {
    let name = name.map(str::to_owned);
    let topics = vec![DeleteTopicState { name, topic_id, ..Default::default() }];
    let request = DeleteTopicsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
    code(wire.ask::<_, DeleteTopicsResponse>(6, &request).await.responses[0].error_code)
}

async fn produce(wire: &mut Wire, name: &str, key: &[u8]) -> ErrorCode {
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(1_000), Some(key), None, &[]);
    let batch = batch.build().unwrap();
    let partition_data = vec![PartitionProduceData { records: Some(&batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name, partition_data, ..Default::default() }];
    let request =
        ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data, ..Default::default() };
    let response: ProduceResponse = wire.ask(12, &request).await;
    code(response.responses[0].partition_responses[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_keep_their_partitions_and_records() {
    let node = TestNode::start("").await;
    let wire = &mut node.connect().await;
    let invalid = ErrorCode::InvalidTopicException;
    for name in INTERNAL {
        let id = create(wire, name, 1).await;
        let topics = vec![CreatePartitionsTopic::new(name.into(), 2, None)];
        let grow = CreatePartitionsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let grown: CreatePartitionsResponse = wire.ask(3, &grow).await;
        assert_eq!(code(grown.results[0].error_code), ErrorCode::InvalidPartitions, "{name}");
        assert_eq!(delete(wire, Some(name), Uuid::ZERO).await, invalid, "{name}");
        assert_eq!(delete(wire, None, id).await, invalid, "{name}");
        assert_eq!(produce(wire, name, b"key").await, invalid, "{name}");
        let topics =
            vec![DeleteRecordsTopic::new(name.into(), vec![DeleteRecordsPartition::new(0, -1)])];
        let cut = DeleteRecordsRequest { topics, timeout_ms: TIMEOUT_MS, ..Default::default() };
        let cut: DeleteRecordsResponse = wire.ask(2, &cut).await;
        assert_eq!(code(cut.topics[0].partitions[0].error_code), invalid, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_admin_client_writes_only_records_that_a_coordinator_can_load() {
    let node = TestNode::start("").await;
    let wire = &mut node.connect().await;
    wire.client_id = "__admin_client";
    // The keys of the group "g" and of the transactional id "g".
    for (name, key) in [(INTERNAL[0], [0, 2, 0, 1, b'g']), (INTERNAL[1], [0, 0, 0, 1, b'g'])] {
        create(wire, name, 1).await;
        assert_eq!(produce(wire, name, &key[..4]).await, ErrorCode::InvalidRecord, "{name}");
        assert_eq!(produce(wire, name, &key).await, ErrorCode::None, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn they_are_created_compacted_and_no_other_topic_takes_their_place() {
    let node = TestNode::start("").await;
    let wire = &mut node.connect().await;
    assert_eq!(try_create(wire, "__cluster_metadata", &[]).await, ErrorCode::InvalidRequest);
    for name in INTERNAL {
        let similar = name.replacen('_', ".", 1);
        assert_eq!(try_create(wire, &similar, &[]).await, ErrorCode::InvalidTopicException);
        for harmful in [("cleanup.policy", "delete"), ("max.message.bytes", "100")] {
            assert_eq!(try_create(wire, name, &[harmful]).await, ErrorCode::InvalidConfig);
        }
        assert_eq!(try_create(wire, name, &[("segment.ms", "60000")]).await, ErrorCode::None);
        let policy = show(wire, TOPIC, name, "cleanup.policy").await;
        assert!(policy.starts_with("compact/1"), "{name}: {policy}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_harmless_settings_change() {
    let node = TestNode::start("").await;
    let wire = &mut node.connect().await;
    let harmful = [
        ("cleanup.policy", SET, Some("delete")),
        ("cleanup.policy", APPEND, Some("delete")),
        ("cleanup.policy", SUBTRACT, Some("compact")),
        ("cleanup.policy", DELETE, None),
        ("max.message.bytes", SET, Some("1000")),
        ("max.decompressed.message.bytes", SET, Some("1000")),
        ("message.timestamp.before.max.ms", SET, Some("0")),
    ];
    let harmless = [
        ("cleanup.policy", SET, Some("compact")),
        ("min.insync.replicas", SET, Some("2")),
        ("segment.bytes", SET, Some("2000000")),
        ("compression.type", SET, Some("lz4")),
        ("retention.ms", SET, Some("1000")),
        ("max.message.bytes", SET, Some("5000000")),
        ("max.message.bytes", DELETE, None),
    ];
    for name in INTERNAL {
        create(wire, name, 1).await;
        for change in harmful {
            let answer = alter(wire, false, &[(TOPIC, name, &[change])]).await.remove(0);
            let refusal = format!("40 The internal topic {name} needs {}", change.0);
            assert!(answer.starts_with(&refusal), "{change:?}: {answer}");
        }
        for change in harmless {
            assert_eq!(alter(wire, false, &[(TOPIC, name, &[change])]).await, ["0 "], "{change:?}");
        }
        let resources = vec![AlterConfigsResource {
            resource_type: TOPIC,
            resource_name: name.into(),
            ..Default::default()
        }];
        let replace_all = AlterConfigsRequest { resources, ..Default::default() };
        let replaced: AlterConfigsResponse = wire.ask(2, &replace_all).await;
        assert_eq!(code(replaced.responses[0].error_code), ErrorCode::InvalidConfig);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn harmful_defaults_of_brokers_do_not_reach_them() {
    let node = TestNode::start("message.max.bytes=70").await;
    let wire = &mut node.connect().await;
    let for_all = [("log.message.timestamp.before.max.ms", SET, Some("0"))];
    assert_eq!(alter(wire, false, &[(BROKER, "", &for_all)]).await, ["0 "]);
    create(wire, INTERNAL[0], 1).await;
    let id = create(wire, "t", 1).await;
    find(wire, "g").await;
    assert_eq!(commit(wire, 8, &commit_of("g", "t", id, &[(0, 5)])).await, [ErrorCode::None]);
    for (topic, setting, value) in [
        ("t", "max.message.bytes", "70/"),
        (INTERNAL[0], "max.message.bytes", "524288/"),
        (INTERNAL[0], "message.timestamp.before.max.ms", "60000/"),
    ] {
        let shown = show(wire, TOPIC, topic, setting).await;
        assert!(shown.starts_with(value), "{topic}: {shown}");
    }
}
