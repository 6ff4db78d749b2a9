//! A node that is the controller and a group's coordinator is paused, and replaced. When it runs again,
//! it gives no client the offset that it knew before: an exactly-once job would do its work twice.

use std::time::Duration;

use kafka_protocol::messages::offset_commit_request as commit;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, OffsetCommitRequest, OffsetFetchRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use millrace_testkit::admin::{Admin, NewTopic, NodeId};
use millrace_testkit::{Cluster, Options, Wire, wait};
use millrace_tests::groups::OFFSETS;

const MINUTE: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
const OFFSETS_PARTITIONS: [i32; 3] = [0, 1, 2];
const FETCH_VERSION: i16 = 5;

/// Each client asks once, so that the questions cover the first moments after the pause.
const CLIENTS: usize = 200;
const BETWEEN_CLIENTS: Duration = Duration::from_micros(200);

fn port(cluster: &Cluster, id: NodeId) -> u16 {
    cluster.node(id).port("PLAINTEXT")
}

/// A group that this node coordinates.
fn group_of(cluster: &Cluster, id: NodeId) -> Result<GroupId, String> {
    let admin = cluster.admin();
    // It fails if the preferred replicas lead already.
    let _ = admin.elect_preferred(OFFSETS, &OFFSETS_PARTITIONS);
    for number in OFFSETS_PARTITIONS {
        let name = StrBytes::from_string(format!("group-{number}"));
        if admin.ask(&FindCoordinatorRequest::default().with_key(name.clone()), 2)?.node_id == id {
            return Ok(GroupId(name));
        }
    }
    Err(format!("node {id} coordinates no group"))
}

/// Commits at the first of these nodes that coordinates the group.
fn commit(cluster: &Cluster, nodes: &[NodeId], group: &GroupId, offset: i64) {
    let partition = commit::OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = commit::OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group.clone())
        .with_generation_id_or_member_epoch(-1)
        .with_topics(vec![topic]);
    wait::until("a coordinator to take the commit", MINUTE, || {
        let answers = nodes.iter().map(|id| Admin::new(vec![port(cluster, *id)]).ask(&request, 6));
        let codes: Vec<_> =
            answers.map(|a| a.map(|a| a.topics[0].partitions[0].error_code)).collect();
        if codes.contains(&Ok(0)) { Ok(()) } else { Err(format!("{codes:?}")) }
    });
}

/// Resumes the node, and returns the offsets that it gives to its clients.
fn offsets_after_pause(cluster: &mut Cluster, id: NodeId, group: &GroupId) -> Vec<i64> {
    let connect = |_| Wire::connect(port(cluster, id), MINUTE).expect("the broker runs");
    let mut clients: Vec<Wire> = (0..CLIENTS).map(connect).collect();
    let fetch = OffsetFetchRequest::default().with_group_id(group.clone()).with_topics(None);
    commit(cluster, &[id], group, 1);
    cluster.pause(id);
    commit(cluster, &cluster.all_but(id), group, 2);
    cluster.resume(id);
    for client in &mut clients {
        client.send(&fetch, FETCH_VERSION).expect("the connection is open");
        std::thread::sleep(BETWEEN_CLIENTS);
    }
    let answer =
        |client: &mut Wire| client.answer::<OffsetFetchRequest>(FETCH_VERSION).expect("an answer");
    let topics = clients.iter_mut().map(answer).flat_map(|answer| answer.topics);
    topics.map(|topic| topic.partitions[0].committed_offset).collect()
}

#[test]
fn paused_coordinator_gives_no_old_offset() {
    let partitions = OFFSETS_PARTITIONS.len().to_string();
    let options = Options::three().with("offsets.topic.num.partitions", &partitions);
    let mut cluster = Cluster::start(&options);
    let topic = NewTopic {
        name: TOPIC,
        partitions: 1,
        replication: 3,
        assignment: Vec::new(),
        configs: Vec::new(),
    };
    wait::until("the topic to be made", MINUTE, || cluster.admin().create_topic(&topic));
    for round in 0..millrace_tests::rounds(2) {
        let controller = cluster.controller();
        let group = wait::until("a group", MINUTE, || group_of(&cluster, controller));
        cluster.wait_in_sync(OFFSETS, MINUTE);
        let offsets = offsets_after_pause(&mut cluster, controller, &group);
        assert!(offsets.iter().all(|offset| *offset == 2), "round {round}: {offsets:?}");
        cluster.wait_in_sync(OFFSETS, MINUTE);
    }
}
