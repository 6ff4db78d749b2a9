//! Authorization by a mock of Open Policy Agent.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use axum::Router;
use axum::routing::post;
use millrace_model::Uuid;
use millrace_model::limits::MAX_POLICY_QUESTIONS;
use millrace_protocol::messages::describe_topic_partitions_request::{
    Cursor, DescribeTopicPartitionsRequest,
};
use millrace_protocol::messages::describe_topic_partitions_response::DescribeTopicPartitionsResponse;
use millrace_protocol::messages::metadata_request::MetadataRequestTopic;
use millrace_protocol::report::Omissions;
use serde_json::{Value, json};
use tokio::net::TcpListener;

use super::bench::{Bench, pause, until};
use super::requests::{CONSUMERS, TOPIC, batch, request};
use crate::support::wire::Wire;
use crate::topics::create;

/// Allows alice everything that has no `secret` in its name.
#[derive(Default)]
struct Agent {
    inputs: Vec<Value>,
    is_silent: bool,
}

async fn start(properties: &str) -> (Bench, Arc<Mutex<Agent>>, Uuid) {
    let agent = Arc::new(Mutex::new(Agent::default()));
    let state = agent.clone();
    let decide = move |body: String| async move {
        let input = serde_json::from_str::<Value>(&body).unwrap()["input"].take();
        let allows =
            input["requestContext"]["principal"]["name"] == "alice" && !body.contains("secret");
        state.lock().unwrap().inputs.push(input);
        if state.lock().unwrap().is_silent {
            std::future::pending::<()>().await;
        }
        json!({ "result": allows }).to_string()
    };
    let socket = TcpListener::bind(("127.0.0.1", 0)).await.unwrap();
    let address = socket.local_addr().unwrap();
    tokio::spawn(
        axum::serve(socket, Router::new().route("/v1/data/allow", post(decide))).into_future(),
    );
    let mut bench = Bench::start(&format!(
        "authorizer.class.name=org.openpolicyagent.kafka.OpaAuthorizer\n\
         opa.authorizer.url=http://{address}/v1/data/allow\n\
         {properties}"
    ))
    .await;
    let id = create(&mut bench.admin, TOPIC, 1).await;
    until(&[], request("Produce", "", 12, id), &mut bench.admin).await;
    (bench, agent, id)
}

#[tokio::test]
async fn the_service_gets_the_input_of_its_plug_in_once_for_each_verdict() {
    let (bench, agent, id) = start("millrace.opa.timeout.ms=20000").await;
    let produce = request("Produce", "", 13, id);
    let alice = &mut bench.login("alice").await;
    let again = &mut bench.login("alice").await;
    let (first, second) = tokio::join!(produce.by(alice), produce.by(again));
    first.succeeds();
    second.succeeds();
    let expected = json!({
        "action": {
            "operation": "WRITE", "resourceReferenceCount": 1,
            "logIfAllowed": true, "logIfDenied": true,
            "resourcePattern": {
                "resourceType": "TOPIC", "name": TOPIC, "patternType": "LITERAL", "unknown": false,
            },
        },
        "requestContext": {
            "principal": { "principalType": "User", "name": "alice" },
            "clientAddress": "/127.0.0.1", "listenerName": "USERS",
            "securityProtocol": "SASL_PLAINTEXT",
            "header": { "name": { "clientId": "wire", "requestApiKey": 0, "requestApiVersion": 13 } },
        },
    });
    assert_eq!(agent.lock().unwrap().inputs, [expected], "the super user is not asked about");
    let bob = &mut bench.login("bob").await;
    for api in ["Produce", "Fetch", "Metadata"].repeat(3) {
        request(api, "", 12, id).by(alice).await.succeeds();
        request(api, "", 12, id).by(bob).await.fails(29);
    }
    assert_eq!(agent.lock().unwrap().inputs.len(), 6);
    request("InitProducerId", "", 4, id).by(alice).await.succeeds();
    assert!(!request("Produce", "transactional", 11, id).by(alice).await.is_denied());
    request("CreateAcls", "", 3, id).by(alice).await.fails(54);
}

#[tokio::test]
async fn a_write_to_the_notes_of_a_mirror_needs_two_verdicts() {
    let (mut bench, agent, _) = start("millrace.opa.timeout.ms=20000").await;
    create(&mut bench.admin, "_mirror-old", 1).await;
    let records = batch(false);
    let write = call!(Produce 12; acks: -1, timeout_ms: 10_000,
        topic_data[name: "_mirror-old", partition_data[records: Some(&records)]]);
    until(&[], write, &mut bench.login("alice").await).await;
    let inputs = agent.lock().unwrap().inputs.clone();
    let operations = Vec::from_iter(inputs.iter().map(|input| &input["action"]["operation"]));
    assert_eq!(operations, ["WRITE", "ALTER"]);
}

#[tokio::test]
async fn without_a_cache_each_request_asks_and_expressions_still_resolve() {
    let settings = "millrace.opa.timeout.ms=20000\nopa.authorizer.cache.maximum.size=0\n\
                    group.consumer.assignment.interval.ms=0";
    let (mut bench, agent, id) = start(settings).await;
    let alice = &mut bench.login("alice").await;
    for api in ["Produce", "Fetch"].repeat(2) {
        request(api, "", 12, id).by(alice).await.succeeds();
    }
    assert_eq!(agent.lock().unwrap().inputs.len(), 4);
    let secret = create(&mut bench.admin, "topic-secret", 1).await;
    until(&[], request("FindCoordinator", "", 4, id), alice).await;
    let join = call!(ConsumerGroupHeartbeat 1; group_id = CONSUMERS, member_id = "m",
        rebalance_timeout_ms: 1, subscribed_topic_regex = "t.*", topic_partitions: Some(Vec::new()));
    let began = Instant::now();
    let mut response = until(&[], join, alice).await;
    while !response.shows("topic_id") {
        pause(began, &response.0).await;
        let beat = call!(ConsumerGroupHeartbeat 1; group_id = CONSUMERS, member_id = "m",
            member_epoch: response.numbers("member_epoch")[0].try_into().unwrap());
        response = beat.by(alice).await.succeeds();
    }
    assert!(response.shows(&format!("{id:?}")) && !response.shows(&format!("{secret:?}")));
}

#[tokio::test]
async fn a_silent_service_denies_what_has_no_living_verdict() {
    let settings = "millrace.opa.timeout.ms=200\nopa.authorizer.cache.expire.after.seconds=1";
    let (mut bench, agent, id) = start(settings).await;
    let alice = &mut bench.login("alice").await;
    let began = Instant::now();
    until(&[], request("Fetch", "", 12, id), alice).await;
    *agent.lock().unwrap() = Agent { is_silent: true, inputs: Vec::new() };
    until(&[29], request("Fetch", "", 12, id), alice).await;
    assert!(began.elapsed().as_secs() >= 1, "a failed renewal does not end a verdict");
    bench.audit_until("the policy service did not answer").await;
    request("Fetch", "", 12, id).by(&mut bench.admin).await.succeeds();

    let failures = || bench.node.broker.node().authorizer.policy_failures();
    let before = failures();
    let topics = (0..500).map(|n| MetadataRequestTopic::new(Uuid::ZERO, Some(format!("t{n}"))));
    call!(Metadata 12; topics: Some(topics.collect())).by(alice).await.fails(29);
    assert!((1..=MAX_POLICY_QUESTIONS as u64).contains(&(failures() - before)), "it waits once");

    agent.lock().unwrap().is_silent = false;
    until(&[], request("Fetch", "", 12, id), alice).await;
}

/// A page of one partition from this topic on, for a client that asks what the page lacks.
async fn page_from(wire: &mut Wire, first: &str) -> Omissions {
    let request = DescribeTopicPartitionsRequest {
        response_partition_limit: 1,
        cursor: Some(Cursor::new(first.to_owned(), 0)),
        unknown_tagged_fields: Omissions::question(),
        ..Default::default()
    };
    let page: DescribeTopicPartitionsResponse = wire.ask(0, &request).await;
    Omissions::of(&page.unknown_tagged_fields)
}

#[tokio::test]
async fn each_hidden_topic_is_counted_by_one_page_and_only_for_an_operator() {
    let (mut bench, _agent, _) = start("millrace.opa.timeout.ms=20000").await;
    for name in ["a", "a-secret", "b", "b-secret", "c-secret"] {
        create(&mut bench.admin, name, 1).await;
    }
    let alice = &mut bench.login("alice").await;
    let hiding = |hidden_topics| Omissions { hidden_topics, ..Omissions::default() };
    assert_eq!(page_from(alice, "a").await, hiding(1));
    assert_eq!(page_from(alice, "b").await, hiding(2));
    assert_eq!(page_from(&mut bench.login("bob").await, "a").await, hiding(0));
}

#[tokio::test]
async fn a_long_list_waits_for_a_silent_service_once_and_tells_only_who_asks() {
    let (mut bench, agent, _) = start("millrace.opa.timeout.ms=200").await;
    for name in ["a", "b"] {
        // Each of them is a piece of the answer.
        create(&mut bench.admin, name, 2_000).await;
    }
    agent.lock().unwrap().is_silent = true;
    let alice = &mut bench.login("alice").await;
    let listed = call!(Metadata 12; topics: None).by(alice).await.succeeds();
    assert!(listed.shows("topics: []"), "{}", listed.0);
    assert_eq!(bench.node.broker.node().authorizer.policy_failures(), 1);

    let page: DescribeTopicPartitionsResponse =
        alice.ask(0, &DescribeTopicPartitionsRequest::default()).await;
    assert_eq!(page, DescribeTopicPartitionsResponse::default());
    assert!(page_from(alice, "a").await.lacks_verdict);
}
