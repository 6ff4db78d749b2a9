//! Quotas are set and listed over the wire, and slow the clients that exceed them.

use std::time::{Duration, Instant};

use millrace_model::{ErrorCode, Timestamp};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::alter_client_quotas_request::{
    AlterClientQuotasRequest, EntityData, EntryData, OpData,
};
use millrace_protocol::messages::alter_client_quotas_response::AlterClientQuotasResponse;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::messages::create_topics_request::{CreatableTopic, CreateTopicsRequest};
use millrace_protocol::messages::create_topics_response::CreateTopicsResponse;
use millrace_protocol::messages::describe_client_quotas_request::{
    ComponentData, DescribeClientQuotasRequest,
};
use millrace_protocol::messages::describe_client_quotas_response::DescribeClientQuotasResponse;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::FetchResponse;
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_protocol::messages::metadata_response::MetadataResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;
use millrace_protocol::messages::renew_delegation_token_request::RenewDelegationTokenRequest;
use millrace_protocol::messages::renew_delegation_token_response::RenewDelegationTokenResponse;

use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

/// One long sample, so that usage does not expire on a slow machine.
const LONG_WINDOW: &str = "quota.window.num=1\nquota.window.size.seconds=100\n";

const CLIENT: (&str, Option<&str>) = ("client-id", Some("wire"));

/// Sets a quota on a new connection; 0 removes it.
pub async fn set(node: &TestNode, entity: &[(&str, Option<&str>)], key: &str, value: f64) {
    let entity =
        entity.iter().map(|&(kind, name)| EntityData::new(kind.into(), name.map(String::from)));
    let entry =
        EntryData::new(entity.collect(), vec![OpData::new(key.into(), value, value == 0.0)]);
    let request = AlterClientQuotasRequest { entries: vec![entry], ..Default::default() };
    let response: AlterClientQuotasResponse =
        node.connect_to("CONTROLLER").await.ask(1, &request).await;
    assert_eq!(response.entries[0].error_code, 0, "{response:?}");
}

#[tokio::test]
async fn filters_select_entities() {
    let node = TestNode::start("").await;
    set(&node, &[("user", None)], "producer_byte_rate", 1.0).await;
    set(&node, &[("user", Some("u"))], "producer_byte_rate", 2.0).await;
    set(&node, &[("user", Some("u")), CLIENT], "producer_byte_rate", 3.0).await;
    set(&node, &[("ip", None)], "connection_creation_rate", 4.0).await;
    let mut wire = node.connect().await;
    for (components, strict, expected) in [
        (vec![], false, Ok(vec![1.0, 2.0, 3.0, 4.0])),
        (vec![("user", 0, Some("u"))], false, Ok(vec![2.0, 3.0])),
        (vec![("user", 1, None)], false, Ok(vec![1.0])),
        (vec![("user", 2, None)], true, Ok(vec![1.0, 2.0])),
        (vec![("user", 0, None)], true, Err(ErrorCode::InvalidRequest)),
        (vec![("user", 2, None), ("ip", 2, None)], true, Err(ErrorCode::InvalidRequest)),
        (vec![("group", 2, None)], true, Err(ErrorCode::UnsupportedVersion)),
    ] {
        let components = components
            .into_iter()
            .map(|(kind, how, name)| ComponentData::new(kind.into(), how, name.map(String::from)));
        let request = DescribeClientQuotasRequest {
            components: components.collect(),
            strict,
            ..Default::default()
        };
        for version in 0..=1 {
            let response: DescribeClientQuotasResponse = wire.ask(version, &request).await;
            let entries = response.entries.ok_or_else(|| code(response.error_code));
            assert_eq!(
                entries.map(|all| Vec::from_iter(all.iter().map(|entry| entry.values[0].value))),
                expected
            );
        }
    }
}

/// Produces 100 kB, and returns the throttle time.
async fn produce(wire: &mut Wire) -> i32 {
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(1), None, Some(&vec![0; 100_000]), &[]);
    let records = batch.build().unwrap();
    let partition = PartitionProduceData { records: Some(&records), ..Default::default() };
    let topic =
        TopicProduceData { name: "t", partition_data: vec![partition], ..Default::default() };
    let request = ProduceRequest {
        acks: -1,
        timeout_ms: 30_000,
        topic_data: vec![topic],
        ..Default::default()
    };
    let response: ProduceResponse = wire.ask(9, &request).await;
    assert_eq!(response.responses[0].partition_responses[0].error_code, 0);
    response.throttle_time_ms
}

async fn fetch(wire: &mut Wire, session_id: i32, session_epoch: i32) -> FetchResponse {
    let partition = FetchPartition { partition_max_bytes: 1, ..Default::default() };
    let topic = FetchTopic { topic: "t", partitions: vec![partition], ..Default::default() };
    wire.ask(
        12,
        &FetchRequest { topics: vec![topic], session_id, session_epoch, ..Default::default() },
    )
    .await
}

#[tokio::test]
async fn a_producer_is_muted_and_a_consumer_gets_an_empty_response() {
    let node = TestNode::start(LONG_WINDOW).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 1).await;
    assert_eq!(produce(&mut wire).await, 0);
    set(&node, &[CLIENT], "producer_byte_rate", 999.0).await;
    let began = Instant::now();
    let throttle_ms = produce(&mut wire).await;
    assert!((200..250).contains(&throttle_ms), "{throttle_ms}");
    let _: ApiVersionsResponse = wire.ask(2, &ApiVersionsRequest::default()).await;
    assert!(began.elapsed() >= Duration::from_millis(200));

    set(&node, &[CLIENT], "consumer_byte_rate", 1100.0).await;
    let first = fetch(&mut wire, 0, 0).await;
    assert_eq!((first.throttle_time_ms, first.responses.len()), (0, 1));
    let second = fetch(&mut wire, first.session_id, 1).await;
    assert!(second.throttle_time_ms > 0 && second.responses.is_empty());
    assert_eq!(second.session_id, first.session_id);
    let full = fetch(&mut node.connect().await, 0, 0).await;
    assert_eq!((full.session_id, full.responses.len()), (0, 0));
    set(&node, &[CLIENT], "consumer_byte_rate", 0.0).await;
    assert_eq!(
        fetch(&mut node.connect().await, first.session_id, 2).await.responses,
        first.responses
    );
}

#[tokio::test]
async fn request_time_shows_in_responses_of_every_shape() {
    let node = TestNode::start("").await;
    set(&node, &[("user", None)], "request_percentage", 1e-9).await;
    let metadata: MetadataResponse =
        node.connect().await.ask(12, &MetadataRequest::default()).await;
    let versions: ApiVersionsResponse =
        node.connect().await.ask(2, &ApiVersionsRequest::default()).await;
    let forwarded: RenewDelegationTokenResponse =
        node.connect().await.ask(2, &RenewDelegationTokenRequest::default()).await;
    assert_eq!(
        [metadata.throttle_time_ms, versions.throttle_time_ms, forwarded.throttle_time_ms],
        [1000; 3]
    );
}

#[tokio::test]
async fn mutations_above_the_quota_are_refused_unless_the_client_is_old() {
    let node = TestNode::start("").await;
    set(&node, &[CLIENT], "controller_mutation_rate", 0.01).await;
    let ok = ErrorCode::None;
    let exceeded = ErrorCode::ThrottlingQuotaExceeded;
    for (version, expected, throttle_ms) in [
        (6, [ok, exceeded], 50_000..=89_000),
        (7, [ErrorCode::TopicAlreadyExists, exceeded], 50_000..=89_000),
        (5, [ErrorCode::TopicAlreadyExists, ok], 150_000..=189_000),
    ] {
        let topics = ["a", "b"].map(|name| CreatableTopic {
            name: name.into(),
            num_partitions: 1,
            replication_factor: 1,
            ..Default::default()
        });
        let request = CreateTopicsRequest { topics: topics.into(), ..Default::default() };
        let response: CreateTopicsResponse = node.connect().await.ask(version, &request).await;
        assert_eq!(
            Vec::from_iter(response.topics.iter().map(|topic| code(topic.error_code))),
            expected
        );
        assert!(throttle_ms.contains(&response.throttle_time_ms), "{response:?}");
    }
}

#[tokio::test]
async fn an_address_above_its_rate_is_disconnected() {
    let node = TestNode::start("").await;
    set(&node, &[("ip", Some("127.0.0.1"))], "connection_creation_rate", 1.0).await;
    for number in 1..=11 {
        let mut wire = node.connect().await;
        wire.send(2, &ApiVersionsRequest::default()).await;
        assert_eq!(wire.receive_frame().await.is_some(), number <= 10, "connection {number}");
    }
}

#[test]
fn a_quota_callback_stops_the_start() {
    let text = "process.roles=broker,controller\nnode.id=1\n\
        controller.quorum.voters=1@127.0.0.1:9093\ncontroller.listener.names=CONTROLLER\n\
        listeners=PLAINTEXT://127.0.0.1:9092,CONTROLLER://127.0.0.1:9093\n\
        client.quota.callback.class=a.B";
    let why = millrace_config::Config::parse(text).err().unwrap().to_string();
    assert!(why.contains("client.quota.callback.class"), "{why}");
}
