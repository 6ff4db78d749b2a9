//! Members join, get partitions and leave; other kinds of groups keep their hands off.

use millrace_model::ErrorCode::{
    FencedMemberEpoch, GroupIdNotFound, GroupMaxSizeReached, InconsistentGroupProtocol,
    InvalidRequest, UnknownMemberId, UnsupportedVersion,
};
use millrace_protocol::messages::{
    consumer_group_heartbeat_request::ConsumerGroupHeartbeatRequest,
    consumer_group_heartbeat_response::ConsumerGroupHeartbeatResponse,
    join_group_request::JoinGroupRequest,
    join_group_response::JoinGroupResponse,
    list_groups_request::ListGroupsRequest,
    list_groups_response::ListGroupsResponse,
    share_group_describe_request::ShareGroupDescribeRequest,
    share_group_describe_response::{DescribedGroup, ShareGroupDescribeResponse},
    update_features_request::{FeatureUpdateKey, UpdateFeaturesRequest},
    update_features_response::UpdateFeaturesResponse,
};

use super::records::filled;
use super::worker::{ACCEPT, GROUP, OK, Queue};
use crate::groups::{code, commit, commit_of, find};

pub async fn describe(queue: &mut Queue, group: &str) -> DescribedGroup {
    let request = ShareGroupDescribeRequest { group_ids: vec![group.into()], ..Default::default() };
    queue.admin.ask::<_, ShareGroupDescribeResponse>(1, &request).await.groups.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_partition_has_two_members_also_after_a_restart() {
    let mut queue = Queue::start("group.share.max.size=3\n", 3).await;
    let mut workers = [queue.join("a").await, queue.join("b").await, queue.join("c").await];
    let mut fetched = Vec::new();
    for worker in &mut workers {
        fetched.extend(worker.assignment(2).await);
    }
    fetched.sort_unstable();
    assert_eq!(fetched, [0, 0, 1, 1, 2, 2]);
    let group = describe(&mut queue, GROUP).await;
    assert_eq!((&*group.group_state, group.members.len()), ("Stable", 3));
    let epoch = group.assignment_epoch;
    let quiet = workers[0].beat(epoch).await;
    assert_eq!(
        (quiet.member_epoch, quiet.heartbeat_interval_ms, quiet.assignment),
        (epoch, 5_000, None)
    );
    for (member, epoch, error) in [
        ("a", epoch + 1, FencedMemberEpoch),
        ("a", -2, InvalidRequest),
        ("", 0, InvalidRequest),
        ("d", epoch, UnknownMemberId),
        ("d", 0, GroupMaxSizeReached),
    ] {
        assert_eq!(code(queue.connect(member).await.beat(epoch).await.error_code), error);
    }

    let mut queue = queue.restart().await;
    assert_eq!(describe(&mut queue, GROUP).await, group);
    for member in ["a", "b"] {
        assert_eq!(queue.connect(member).await.beat(-1).await.member_epoch, -1);
    }
    assert_eq!(queue.connect("c").await.assignment(3).await, [0, 1, 2]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_member_is_removed_after_the_session_of_its_group() {
    let bounds =
        "group.share.min.session.timeout.ms=100\ngroup.share.min.heartbeat.interval.ms=50\n";
    let mut queue = Queue::start(bounds, 1).await;
    let refused = queue.try_set("share.heartbeat.interval.ms", "10").await;
    assert!(refused.contains("group.share.min.heartbeat.interval.ms"), "{refused}");
    let refused = queue.try_set("share.session.timeout.ms", "300").await;
    assert!(refused.contains("greater than share.heartbeat.interval.ms"), "{refused}");
    queue.set("share.heartbeat.interval.ms", "50").await;
    queue.set("share.session.timeout.ms", "300").await;
    assert_eq!(queue.join("a").await.beat(0).await.heartbeat_interval_ms, 50);
    queue.wait_for_metric("groups{type=\"share\",state=\"empty\"} 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_keeps_its_kind_even_while_it_is_empty() {
    let mut queue = Queue::start("", 1).await;
    queue.join("a").await.beat(-1).await;
    let wire = &mut queue.admin;
    assert_eq!(
        commit(wire, 9, &commit_of(GROUP, "t", queue.topic, &[(0, 0)])).await,
        [GroupIdNotFound]
    );
    let join = JoinGroupRequest {
        group_id: GROUP.into(),
        session_timeout_ms: 10_000,
        ..Default::default()
    };
    assert_eq!(
        code(wire.ask::<_, JoinGroupResponse>(9, &join).await.error_code),
        InconsistentGroupProtocol
    );
    let beat = ConsumerGroupHeartbeatRequest {
        group_id: GROUP.into(),
        member_id: "m".into(),
        rebalance_timeout_ms: 10_000,
        subscribed_topic_names: Some(vec!["t".into()]),
        topic_partitions: Some(Vec::new()),
        ..Default::default()
    };
    assert_eq!(
        code(wire.ask::<_, ConsumerGroupHeartbeatResponse>(1, &beat).await.error_code),
        GroupIdNotFound
    );
    find(wire, "classic").await;
    assert_eq!(commit(wire, 9, &commit_of("classic", "t", queue.topic, &[(0, 0)])).await, [OK]);
    let list = ListGroupsRequest { types_filter: vec!["Share".into()], ..Default::default() };
    let listed = wire.ask::<_, ListGroupsResponse>(5, &list).await.groups;
    let listed = Vec::from_iter(
        listed.iter().map(|group| [&group.group_id, &group.protocol_type, &group.group_state]),
    );
    assert_eq!(listed, [[GROUP, "share", "Empty"]]);
    assert_eq!(code(describe(&mut queue, "classic").await.error_code), GroupIdNotFound);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn level_zero_refuses_clients_and_keeps_the_state() {
    let mut queue = filled("", 1).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 0, &[ACCEPT])]).await, OK);
    for (max_version_level, upgrade_type) in [(0, 2), (1, 1)] {
        let update = FeatureUpdateKey {
            feature: "share.version".into(),
            max_version_level,
            upgrade_type,
            ..Default::default()
        };
        let request = UpdateFeaturesRequest { feature_updates: vec![update], ..Default::default() };
        assert_eq!(queue.admin.ask::<_, UpdateFeaturesResponse>(2, &request).await.error_code, 0);
        if max_version_level == 0 {
            assert_eq!(code(worker.beat(0).await.error_code), UnsupportedVersion);
            assert_eq!(queue.connect("b").await.acknowledge(&[]).await, UnsupportedVersion);
        }
    }
    assert_eq!(worker.fetch(3).await, [(1, 2, 1)]);
}
