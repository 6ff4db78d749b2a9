//! A streams group among the groups of the console.

use millrace_protocol::messages::streams_group_heartbeat_request::{
    StreamsGroupHeartbeatRequest, Subtopology, Topology,
};
use serde_json::json;

use super::{CHANGES, client, start};

#[tokio::test]
async fn a_streams_group_shows_the_partitions_of_its_tasks() {
    let (node, browser) = start(&format!("{CHANGES}\ngroup.streams.initial.rebalance.delay.ms=0"));
    let cluster = client(&node);
    let topic =
        millrace_client::NewTopic { name: "t".into(), partitions: Some(2), ..Default::default() };
    cluster.create_topic(&topic).await.unwrap();
    let reader = Subtopology { source_topics: vec!["t".into()], ..Default::default() };
    let join = StreamsGroupHeartbeatRequest {
        group_id: "app".into(),
        member_id: "thread".into(),
        rebalance_timeout_ms: 10_000,
        topology: Some(Topology::new(0, vec![reader])),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    };
    cluster.call_coordinator("app", &join, 1, |answer| answer.error_code).await.unwrap();

    assert_eq!(browser.column("groups", "members").await, json!([1]));
    let group = browser.get("group?group=app").await;
    let shown = json!([group["type"], group["state"], group["assignor"], group["topics"]]);
    assert_eq!(shown, json!(["streams", "Stable", "sticky", ["t"]]));
    assert_eq!(browser.column("group?group=app", "member").await, json!(["thread", "thread"]));
    assert!(group["operations"].is_array(), "{group}");
}
