//! Members come and go, and a group changes its topology, its type and its coordinator.

use bytes::Bytes;
use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_topology_description_update_request::{
    StreamsGroupTopologyDescriptionUpdateRequest, TopologyDescriptionNode,
    TopologyDescriptionSubtopology,
};

use super::client::{Client, call, commit, describe, group, names, ready, settle, shown, statuses};
use crate::consumer::tests::bench::{Bench, GROUP};
use crate::group::DeleteGroups;
use crate::wire::join_group_request::JoinGroupRequestProtocol;
use crate::wire::{ConsumerGroupHeartbeatRequest, JoinGroupRequest, ListGroupsRequest};

const STALE: Option<i16> = Some(ErrorCode::StaleMemberEpoch.code());

#[test]
fn a_task_moves_after_its_release_and_commits_follow_it() {
    let mut bench = ready(2);
    let mut old = Client::new("a", "p");
    let mut new = Client::new("b", "q");
    settle(&mut bench, &mut [&mut old]);
    let first_epoch = old.epoch;
    assert_eq!(new.beat(&mut bench).response.heartbeat_interval_ms, 500);
    old.beat(&mut bench);
    new.beat(&mut bench);
    assert_eq!((&*shown(&new.running), group(&bench).state_name()), ("", "Reconciling"));
    assert_eq!(commit(&mut bench, "a", first_epoch, "lines", 1), Some(0));
    assert_eq!(commit(&mut bench, "b", new.epoch, "lines", 1), STALE);

    settle(&mut bench, &mut [&mut old, &mut new]);
    assert_eq!([shown(&old.running), shown(&new.running)], ["0_0 1_0", "0_1 1_1"]);
    assert_eq!(commit(&mut bench, "a", first_epoch, "words", 0), Some(0));
    assert_eq!(commit(&mut bench, "a", first_epoch, "words", 1), STALE);
    assert_eq!(commit(&mut bench, "a", old.epoch + 1, "words", 0), STALE);
    assert_eq!(commit(&mut bench, "b", first_epoch, "words", 1), STALE);
    assert_eq!(commit(&mut bench, "", -1, "words", 1), Some(ErrorCode::UnknownMemberId.code()));

    let records = bench.log.len();
    assert_eq!(old.beat(&mut bench).response.active_tasks, None);
    assert_eq!(bench.log.len(), records, "a heartbeat at rest writes nothing");
}

#[test]
fn a_standby_takes_over_in_one_step_when_a_session_ends() {
    let mut bench = ready(2);
    bench.settings.streams.defaults.standby_replicas = 1;
    let mut dead = Client::new("a", "p");
    let mut heir = Client::new("b", "q");
    settle(&mut bench, &mut [&mut dead, &mut heir]);
    assert_eq!(shown(&heir.running), "0_1 (1_0) 1_1");
    bench.fail_over();
    bench.pass(44_999);
    heir.beat(&mut bench);
    assert_eq!(shown(&heir.running), "0_1 (1_0) 1_1");
    bench.pass(1);
    heir.beat(&mut bench);
    assert_eq!(shown(&heir.running), "0_0 0_1 1_0 1_1");
}

#[test]
fn a_member_that_does_not_revoke_is_removed_after_its_rebalance_timeout() {
    let mut bench = ready(2);
    let mut stuck = Client::new("a", "p");
    let mut new = Client::new("b", "q");
    settle(&mut bench, &mut [&mut stuck]);
    for _ in 0..2 {
        new.beat(&mut bench);
        assert_eq!(stuck.beat(&mut bench).response.error_code, 0);
        bench.pass(30_000);
    }
    assert_eq!(stuck.beat(&mut bench).response.error_code, ErrorCode::UnknownMemberId.code());
    settle(&mut bench, &mut [&mut new]);
    assert_eq!(shown(&new.running), "0_0 0_1 1_0 1_1");
}

#[test]
fn a_static_member_restarts_without_a_rebalance() {
    let mut bench = ready(2);
    let mut fixed = Client::new("a", "p");
    let mut other = Client::new("b", "q");
    fixed.instance = Some("i".into());
    settle(&mut bench, &mut [&mut fixed, &mut other]);
    let before = (group(&bench).metadata.epoch, shown(&fixed.running));
    fixed.leave(&mut bench, -2);
    fixed.id = "c".into();
    fixed.beat(&mut bench);
    assert_eq!((group(&bench).metadata.epoch, shown(&fixed.running)), before);
    assert_eq!(group(&bench).state_name(), "Stable");
}

#[test]
fn settings_of_the_group_start_a_new_epoch_and_missing_tags_are_named() {
    let mut bench = ready(1);
    let mut tagged = Client::new("a", "p");
    let mut plain = Client::new("b", "q");
    tagged.zone = Some("east".into());
    settle(&mut bench, &mut [&mut tagged, &mut plain]);
    let mut own = bench.settings.streams.defaults.clone();
    own.standby_replicas = 1;
    own.rack_aware_tags = names(&["zone"]);
    bench.settings.streams.groups.insert(GROUP.into(), own);
    settle(&mut bench, &mut [&mut tagged, &mut plain]);
    assert_eq!([shown(&tagged.running), shown(&plain.running)], ["0_0 (1_0)", "1_0"]);
    assert_eq!(statuses(&tagged.beat(&mut bench).response), []);
    assert!(
        matches!(statuses(&plain.beat(&mut bench).response)[..], [(6, text)] if text.contains("[zone]"))
    );
    assert_eq!(statuses(&call(&mut bench, 0, plain.request()).unwrap().response), []);
}

#[test]
fn only_an_empty_group_takes_another_topology() {
    let mut bench = ready(1);
    let mut first = Client::new("a", "p");
    first.topology.epoch = 2;
    settle(&mut bench, &mut [&mut first]);
    let mut stale = Client::new("b", "q");
    let behind = "The member's topology epoch 0 is behind the group's topology epoch 2.";
    assert_eq!(statuses(&stale.beat(&mut bench).response), [(0, behind)]);

    let mut changed = Client::new("c", "r");
    changed.topology.epoch = 2;
    changed.topology.subtopologies.pop();
    assert_eq!(changed.beat(&mut bench).response.error_code, ErrorCode::InvalidRequest.code());
    first.leave(&mut bench, -1);
    stale.leave(&mut bench, -1);
    settle(&mut bench, &mut [&mut changed]);
    assert_eq!(shown(&changed.running), "0_0");
}

#[test]
fn a_shutdown_request_reaches_every_member_until_the_group_is_empty() {
    let mut bench = ready(1);
    let mut failing = Client::new("a", "p");
    let mut other = Client::new("b", "q");
    settle(&mut bench, &mut [&mut failing, &mut other]);
    let mut request = failing.request();
    request.shutdown_application = true;
    request.member_epoch = -1;
    call(&mut bench, 1, request);
    assert!(
        matches!(statuses(&other.beat(&mut bench).response)[..], [(4, text)] if text.contains("member a "))
    );
    other.leave(&mut bench, -1);
    assert_eq!(statuses(&other.beat(&mut bench).response), []);
}

#[test]
fn the_map_of_endpoints_goes_out_when_it_has_changed() {
    let mut bench = ready(2);
    let mut one = Client::new("a", "p");
    let mut two = Client::new("b", "q");
    one.port = Some(1);
    two.port = Some(2);
    settle(&mut bench, &mut [&mut one, &mut two]);
    let map = |client: &mut Client, bench: &mut Bench| {
        let entries = client.beat(bench).response.partitions_by_user_endpoint?;
        let entries = entries.iter().map(|entry| {
            let topics = entry.active_partitions.iter().map(|each| (&each.topic, &each.partitions));
            format!("{} {:?}", entry.user_endpoint.port, Vec::from_iter(topics))
        });
        Some(Vec::from_iter(entries).join("; "))
    };
    assert_eq!(map(&mut one, &mut bench), None);
    bench.fail_over();
    assert_eq!(map(&mut one, &mut bench), None);
    one.endpoints_epoch = 0;
    let both = r#"1 [("lines", [0]), ("words", [0])]; 2 [("lines", [1]), ("words", [1])]"#;
    assert_eq!(map(&mut one, &mut bench).unwrap(), both);
    two.leave(&mut bench, -1);
    bench.fail_over();
    assert_eq!(map(&mut one, &mut bench).unwrap(), r#"1 [("lines", [0, 1]), ("words", [0, 1])]"#);
    assert_eq!(map(&mut one, &mut bench), None);
}

/// Hands in a description of `nodes` nodes, and returns the error code.
fn hand_in(bench: &mut Bench, member: &str, nodes: usize) -> i16 {
    let node =
        TopologyDescriptionNode { name: "n".repeat(100), node_type: 1, ..Default::default() };
    let mut request = StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: GROUP.into(),
        member_id: member.into(),
        ..Default::default()
    };
    let subtopology = TopologyDescriptionSubtopology::new("0".into(), vec![node; nodes]);
    request.topology_description.subtopologies.push(subtopology);
    call(bench, 0, request).unwrap().error_code
}

#[test]
fn one_member_is_asked_for_the_description_until_it_is_stored_or_too_large() {
    let mut bench = ready(1);
    let mut one = Client::new("a", "p");
    let mut two = Client::new("b", "q");
    let is_asked = |client: &mut Client, bench: &mut Bench| {
        client.beat(bench).response.topology_description_required
    };
    assert_eq!([is_asked(&mut one, &mut bench), is_asked(&mut two, &mut bench)], [true, false]);
    assert_eq!(describe(&mut bench).topology_description_status, 1);
    bench.pass(30_000);
    assert!(is_asked(&mut two, &mut bench));
    assert_eq!(hand_in(&mut bench, "c", 2), ErrorCode::UnknownMemberId.code());
    assert_eq!(hand_in(&mut bench, "b", 2), 0);
    bench.fail_over();
    assert!(!is_asked(&mut one, &mut bench));
    let described = describe(&mut bench);
    assert_eq!(described.topology_description_status, 3);
    assert_eq!(described.topology_description.unwrap().subtopologies[0].nodes.len(), 2);

    one.leave(&mut bench, -1);
    two.leave(&mut bench, -1);
    assert!(is_asked(&mut one, &mut bench), "the application may have other processors now");
    let failed = ErrorCode::StreamsTopologyDescriptionUpdateFailed.code();
    assert_eq!(hand_in(&mut bench, "a", 10_000), failed);
    bench.fail_over();
    assert!(!is_asked(&mut one, &mut bench));
    assert_eq!(describe(&mut bench).topology_description_status, 1);
}

fn join_classic(bench: &mut Bench) -> i16 {
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        protocol_type: "consumer".into(),
        protocols: vec![JoinGroupRequestProtocol::new("stream".into(), Bytes::new())],
        ..Default::default()
    };
    call(bench, 5, join).unwrap().error_code
}

fn listed(bench: &mut Bench) -> String {
    let groups = call(bench, 5, ListGroupsRequest::default()).unwrap();
    let shown = groups.iter().map(|group| format!("{} {}", group.group_type, group.group_state));
    format!("{}, {} offsets", String::from_iter(shown), bench.groups.offsets().count())
}

#[test]
fn an_empty_group_changes_between_classic_and_streams_and_keeps_its_offsets() {
    let mut bench = ready(1);
    let mut client = Client::new("a", "p");
    assert_eq!(commit(&mut bench, "", -1, "lines", 0), Some(0));
    assert_eq!(listed(&mut bench), "classic Empty, 1 offsets");
    settle(&mut bench, &mut [&mut client]);
    assert_eq!(listed(&mut bench), "streams Stable, 1 offsets");
    assert_eq!(bench.compacted().state(), bench.groups.state());
    assert_eq!(join_classic(&mut bench), ErrorCode::InconsistentGroupProtocol.code());
    let delete =
        |bench: &mut Bench| call(bench, 2, DeleteGroups(names(&[GROUP]))).unwrap()[0].error_code;
    assert_eq!(delete(&mut bench), ErrorCode::NonEmptyGroup.code());

    client.leave(&mut bench, -1);
    let consumer = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "c".into(),
        rebalance_timeout_ms: 1,
        subscribed_topic_names: Some(names(&["lines"])),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(
        call(&mut bench, 1, consumer).unwrap().error_code,
        ErrorCode::GroupIdNotFound.code()
    );
    assert_eq!(join_classic(&mut bench), ErrorCode::MemberIdRequired.code());
    assert_eq!(listed(&mut bench), "classic Empty, 1 offsets");

    bench.pass(20_000);
    settle(&mut bench, &mut [&mut client]);
    client.leave(&mut bench, -1);
    assert_eq!(delete(&mut bench), 0);
    assert_eq!(listed(&mut bench), ", 0 offsets");
    let newest = std::collections::BTreeMap::from_iter(bench.log.iter().cloned());
    assert!(newest.values().all(Option::is_none), "every key ends with a tombstone");
}

#[test]
fn offsets_expire_with_their_group_only_when_it_is_empty() {
    let mut bench = ready(1);
    bench.settings.offsets_retention_ms = 1;
    bench.settings.streams.defaults.session_timeout_ms = 1_000_000;
    let mut client = Client::new("a", "p");
    settle(&mut bench, &mut [&mut client]);
    assert_eq!(commit(&mut bench, "a", client.epoch, "words", 0), Some(0));
    bench.pass(900_000);
    assert_eq!(listed(&mut bench), "streams Stable, 1 offsets");
    bench.pass(900_000);
    assert_eq!(listed(&mut bench), ", 0 offsets");
}
