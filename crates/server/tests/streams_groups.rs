//! Streams groups (KIP-1071) over the wire: internal topics, settings, the feature and metrics.

use millrace_model::ErrorCode;
use millrace_protocol::messages::alter_configs_request::{
    AlterConfigsRequest, AlterConfigsResource, AlterableConfig,
};
use millrace_protocol::messages::alter_configs_response::AlterConfigsResponse;
use millrace_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use millrace_protocol::messages::streams_group_describe_response::StreamsGroupDescribeResponse;
use millrace_protocol::messages::streams_group_heartbeat_request::{
    KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TopicInfo, Topology,
};
use millrace_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;
use millrace_protocol::messages::update_features_request::{
    FeatureUpdateKey, UpdateFeaturesRequest,
};
use millrace_protocol::messages::update_features_response::UpdateFeaturesResponse;

use crate::consumer_groups::http_get;
use crate::groups::{ALONE, code, find};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

const NO_DELAY: &str = "group.streams.initial.rebalance.delay.ms=0\n";

/// A member joins with a topology that reads `t`, and has a changelog with this many replicas.
fn join(group: &str, replicas: i16) -> StreamsGroupHeartbeatRequest {
    let compact =
        KeyValue { key: "cleanup.policy".into(), value: "compact".into(), ..Default::default() };
    let changelog = TopicInfo::new(format!("{group}-changelog"), 0, replicas, vec![compact]);
    let reader = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![changelog],
        ..Default::default()
    };
    StreamsGroupHeartbeatRequest {
        group_id: group.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 10_000,
        topology: Some(Topology::new(0, vec![reader])),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        ..Default::default()
    }
}

/// Repeats a request until its answer is as wanted.
async fn until(
    wire: &mut Wire,
    version: i16,
    request: &StreamsGroupHeartbeatRequest,
    is_wanted: impl Fn(&StreamsGroupHeartbeatResponse) -> bool,
) -> StreamsGroupHeartbeatResponse {
    let deadline = std::time::Instant::now() + std::time::Duration::from_secs(60);
    loop {
        let response = wire.ask(version, request).await;
        if is_wanted(&response) {
            return response;
        }
        assert!(std::time::Instant::now() < deadline, "{response:?}");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn internal_topics_are_created_or_the_status_says_why_not() {
    let more = "auto.create.topics.enable=false\nmillrace.http.listener=127.0.0.1:0\n";
    let node = TestNode::start(&format!("{ALONE}{NO_DELAY}{more}")).await;
    let mut wire = node.connect().await;
    create(&mut wire, "t", 3).await;
    for (version, group) in [(0, "old"), (1, "new")] {
        find(&mut wire, group).await;
        let is_ready = |response: &StreamsGroupHeartbeatResponse| {
            response.active_tasks.as_ref().is_some_and(|tasks| !tasks.is_empty())
        };
        let ready = until(&mut wire, version, &join(group, 0), is_ready).await;
        assert_eq!(ready.active_tasks.unwrap()[0].partitions, [0, 1, 2]);
        assert_eq!(ready.acceptable_recovery_lag, [-1, 10_000][version as usize]);
        let request =
            StreamsGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
        let mut described: StreamsGroupDescribeResponse = wire.ask(version, &request).await;
        let described = described.groups.remove(0);
        assert_eq!((&*described.group_state, &*described.members[0].client_id), ("Stable", "wire"));
        let subtopologies = described.topology.unwrap().subtopologies.unwrap();
        assert_eq!(subtopologies[0].state_changelog_topics[0].partitions, 3);
    }

    find(&mut wire, "wide").await;
    let refused: StreamsGroupHeartbeatResponse = wire.ask(1, &join("wide", 3)).await;
    assert_eq!((refused.error_code, refused.heartbeat_interval_ms), (0, 5_000));
    let status = &refused.status.unwrap()[0];
    let start = "Internal topics are missing: wide-changelog; Creation failed: wide-changelog (";
    assert!(status.status_code == 3 && status.status_detail.starts_with(start), "{status:?}");

    let metrics = http_get(node.broker.http_port().unwrap(), "/metrics").await;
    assert!(metrics.contains("millrace_groups{type=\"streams\",state=\"stable\"} 2\n"));
    assert!(metrics.contains("millrace_groups{type=\"streams\",state=\"not_ready\"} 1\n"));
    assert!(metrics.contains("millrace_group_streams_rebalances_total 5\n"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_streams_group_obeys_its_settings_and_the_feature() {
    let node = TestNode::start(&format!("{ALONE}{NO_DELAY}")).await;
    let mut wire = node.connect().await;
    find(&mut wire, "g").await;
    for (name, value, refusal) in [
        ("streams.heartbeat.interval.ms", "4999", "in the range 5000 to 15000 inclusive."),
        ("streams.num.standby.replicas", "3", "less than or equal to 2"),
        ("streams.task.offset.interval.ms", "1", "greater than or equal to 15000"),
        ("streams.assignor.name", "range", "Registered assignors are: [sticky]."),
        ("streams.assignor.name", "sticky", ""),
        ("streams.heartbeat.interval.ms", "6000", ""),
    ] {
        let config =
            AlterableConfig { name: name.into(), value: Some(value.into()), ..Default::default() };
        let resource = AlterConfigsResource::new(32, "g".into(), vec![config]);
        let request = AlterConfigsRequest { resources: vec![resource], ..Default::default() };
        let mut altered: AlterConfigsResponse = wire.ask(2, &request).await;
        let altered = altered.responses.remove(0);
        let expected = if refusal.is_empty() { ErrorCode::None } else { ErrorCode::InvalidConfig };
        assert_eq!(code(altered.error_code), expected, "{altered:?}");
        assert!(altered.error_message.unwrap_or_default().ends_with(refusal), "{name}");
    }
    until(&mut wire, 1, &join("g", 0), |response| response.heartbeat_interval_ms == 6_000).await;

    for (level, upgrade_type, expected) in
        [(0, 2, ErrorCode::UnsupportedVersion), (1, 1, ErrorCode::None)]
    {
        let update = FeatureUpdateKey {
            feature: "streams.version".into(),
            max_version_level: level,
            upgrade_type,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        let updated: UpdateFeaturesResponse = wire.ask(2, &request).await;
        assert_eq!(updated.error_code, 0, "{updated:?}");
        until(&mut wire, 1, &join("g", 0), |response| code(response.error_code) == expected).await;
    }
}
