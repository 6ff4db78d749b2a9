//! Requests that are refused, and write nothing.

use millrace_model::ErrorCode::{
    self, FencedInstanceId, FencedMemberEpoch, GroupIdNotFound, GroupMaxSizeReached,
    InvalidRequest, StreamsInvalidTopology, UnknownMemberId, UnreleasedInstanceId,
    UnsupportedVersion,
};
use millrace_protocol::messages::streams_group_heartbeat_request::{
    CopartitionGroup, KeyValue, StreamsGroupHeartbeatRequest, Subtopology, TaskIds,
};

use super::client::{Client, call, describe, internal, names, ready, settle};
use crate::consumer::tests::bench::Bench;

type Change<T> = fn(&mut T);

#[track_caller]
fn expect(bench: &mut Bench, request: StreamsGroupHeartbeatRequest, code: ErrorCode, text: &str) {
    let records = bench.log.len();
    let response = call(bench, 1, request).unwrap().response;
    let message = response.error_message.unwrap_or_default();
    assert!(response.error_code == code.code() && message.contains(text), "{text}: {message}");
    assert_eq!(bench.log.len(), records);
}

#[test]
fn a_join_needs_its_fields() {
    let cases: [(Change<StreamsGroupHeartbeatRequest>, &str); 10] = [
        (|join| join.member_id.clear(), "MemberId can't be empty."),
        (|join| join.group_id = " ".into(), "GroupId can't be empty."),
        (|join| join.instance_id = Some(String::new()), "InstanceId can't be empty."),
        (|join| join.rack_id = Some(String::new()), "RackId can't be empty."),
        (|join| join.rebalance_timeout_ms = -1, "RebalanceTimeoutMs must be provided"),
        (|join| join.standby_tasks = None, "StandbyTasks must be empty"),
        (|join| join.topology = None, "Topology must be non-null"),
        (|join| join.member_epoch = -2, "InstanceId can't be null."),
        (|join| join.member_epoch = -3, "MemberEpoch is -3"),
        (|join| join.member_epoch = 1, "Topology can only be provided"),
    ];
    for (change, text) in cases {
        let mut join = Client::new("a", "p").request();
        change(&mut join);
        expect(&mut ready(1), join, InvalidRequest, text);
    }
}

#[test]
fn a_topology_must_give_a_plan() {
    let cases: [(Change<Subtopology>, &str); 9] = [
        (|count| count.source_topics = names(&["__consumer_offsets"]), "Kafka internal topics"),
        (|count| count.state_changelog_topics[0].name = "a b".into(), "not valid topic names"),
        (|count| count.state_changelog_topics[0].partitions = 3, "undefined partition count"),
        (|count| count.repartition_source_topics[0].partitions = -1, "negative partition count"),
        (|count| count.repartition_source_topics.clear(), "No source topics found"),
        (|count| count.repartition_source_topics.push(internal("r", 0)), "topic leads to r."),
        (|count| count.subtopology_id = "0".into(), "subtopology 0 twice"),
        (|count| count.source_topics = vec!["t".repeat(200); 5_000], "too large to be stored"),
        (
            |count| {
                let group = CopartitionGroup { source_topics: vec![-1], ..Default::default() };
                count.copartition_groups.push(group);
            },
            "names a topic that subtopology 1 lacks",
        ),
    ];
    for (change, text) in cases {
        let mut client = Client::new("a", "p");
        change(&mut client.topology.subtopologies[1]);
        expect(&mut ready(1), client.request(), StreamsInvalidTopology, text);
    }
    let mut client = Client::new("a", "p");
    client.topology.subtopologies[0].source_topic_regex = names(&["l.*"]);
    expect(&mut ready(1), client.request(), InvalidRequest, "Regular expressions");
}

#[test]
fn a_member_must_be_who_it_was() {
    let mut bench = ready(1);
    let mut client = Client::new("a", "p");
    client.instance = Some("i".into());
    settle(&mut bench, &mut [&mut client]);
    let cases: [(Change<StreamsGroupHeartbeatRequest>, ErrorCode, &str); 7] = [
        (|beat| beat.group_id = "other".into(), GroupIdNotFound, "Group other not found."),
        (|beat| beat.instance_id = Some("j".into()), UnknownMemberId, "Instance id j is unknown."),
        (|beat| beat.member_id = "b".into(), FencedInstanceId, "was fenced by member a"),
        (|beat| beat.member_epoch += 1, FencedMemberEpoch, "a greater member epoch"),
        (|beat| beat.member_epoch -= 1, FencedMemberEpoch, "a smaller member epoch"),
        (|beat| beat.process_id = Some("q".into()), FencedMemberEpoch, "another process id"),
        (|beat| beat.warmup_tasks = Some(Vec::new()), InvalidRequest, "all must be non-null"),
    ];
    for (change, code, text) in cases {
        let mut beat = client.request();
        change(&mut beat);
        expect(&mut bench, beat, code, text);
    }
    let mut beat = client.request();
    beat.active_tasks = Some(vec![TaskIds::new("1".into(), vec![1])]);
    beat.standby_tasks = Some(Vec::new());
    beat.warmup_tasks = Some(Vec::new());
    expect(&mut bench, beat, InvalidRequest, "Task 1 for subtopology 1 is invalid.");

    let mut rival = Client::new("b", "p");
    rival.instance = Some("i".into());
    expect(&mut bench, rival.request(), UnreleasedInstanceId, "is owned by a member");
}

#[test]
fn a_group_is_bounded() {
    let mut bench = ready(1);
    let mut first = Client::new("a", "p");
    settle(&mut bench, &mut [&mut first]);
    let mut join = Client::new("b", "p").request();
    let tag = |number: usize| KeyValue {
        key: number.to_string(),
        value: "v".repeat(32_000),
        ..Default::default()
    };
    join.client_tags = Some((0..600).map(tag).collect());
    expect(&mut bench, join, GroupMaxSizeReached, "too much memory");
    bench.settings.streams.max_size = 1;
    expect(&mut bench, Client::new("b", "p").request(), GroupMaxSizeReached, "capacity of 1");
    first.stop();
    settle(&mut bench, &mut [&mut first]);
}

#[test]
fn streams_groups_that_are_off_keep_their_state() {
    let mut bench = ready(1);
    let mut client = Client::new("a", "p");
    settle(&mut bench, &mut [&mut client]);
    bench.settings.streams.is_enabled = false;
    expect(&mut bench, client.request(), UnsupportedVersion, "streams.version 1");
    assert_eq!(describe(&mut bench).error_code, UnsupportedVersion.code());
    bench.settings.streams.is_enabled = true;
    assert_eq!(describe(&mut bench).group_state, "Stable");
}
