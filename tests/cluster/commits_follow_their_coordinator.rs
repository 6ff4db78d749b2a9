//! A member commits at a broker that is not its coordinator. In the versions of old clients the commit is
//! passed on, and judged by the coordinator. Everything else is refused, as on Kafka.

use std::time::Duration;

use kafka_protocol::messages::join_group_request::JoinGroupRequestProtocol;
use kafka_protocol::messages::offset_commit_request as commit;
use kafka_protocol::messages::{
    FindCoordinatorRequest, GroupId, HeartbeatRequest, JoinGroupRequest, OffsetCommitRequest,
    OffsetFetchRequest, SyncGroupRequest, TopicName,
};
use kafka_protocol::protocol::StrBytes;
use millrace_testkit::admin::NewTopic;
use millrace_testkit::{Cluster, Options, Wire, wait};

const MINUTE: Duration = Duration::from_secs(60);
const TOPIC: &str = "orders";
const NOT_COORDINATOR: i16 = 16;
const ILLEGAL_GENERATION: i16 = 22;

struct Member {
    coordinator: u16,
    id: StrBytes,
    generation: i32,
}

fn group() -> GroupId {
    GroupId(StrBytes::from_static_str("billing"))
}

fn connect(port: u16) -> Wire {
    Wire::connect(port, MINUTE).expect("the broker runs")
}

fn join(cluster: &Cluster) -> Result<Member, String> {
    let find = FindCoordinatorRequest::default().with_key(group().0);
    let port = cluster.admin().ask(&find, 2)?.port;
    let coordinator = u16::try_from(port).map_err(|error| error.to_string())?;
    let mut wire = connect(coordinator);
    let name = StrBytes::from_static_str("plain");
    let join = JoinGroupRequest::default()
        .with_group_id(group())
        .with_session_timeout_ms(300_000)
        .with_rebalance_timeout_ms(1_000)
        .with_protocol_type(name.clone())
        .with_protocols(vec![JoinGroupRequestProtocol::default().with_name(name)]);
    let joined = wire.call(&join, 3).map_err(|error| error.to_string())?;
    let sync = SyncGroupRequest::default()
        .with_group_id(group())
        .with_member_id(joined.member_id.clone())
        .with_generation_id(joined.generation_id);
    match wire.call(&sync, 2).map_err(|error| error.to_string())?.error_code {
        0 => Ok(Member { coordinator, id: joined.member_id, generation: joined.generation_id }),
        error => Err(format!("error {error} after {joined:?}")),
    }
}

fn commit(wire: &mut Wire, version: i16, member: &Member, generation: i32, offset: i64) -> i16 {
    let partition = commit::OffsetCommitRequestPartition::default().with_committed_offset(offset);
    let topic = commit::OffsetCommitRequestTopic::default()
        .with_name(TopicName(StrBytes::from_static_str(TOPIC)))
        .with_partitions(vec![partition]);
    let request = OffsetCommitRequest::default()
        .with_group_id(group())
        .with_member_id(member.id.clone())
        .with_generation_id_or_member_epoch(generation)
        .with_topics(vec![topic]);
    wire.call(&request, version).expect("an answer").topics[0].partitions[0].error_code
}

fn committed(member: &Member) -> i64 {
    let request = OffsetFetchRequest::default().with_group_id(group()).with_topics(None);
    let answer = connect(member.coordinator).call(&request, 5).expect("an answer");
    answer.topics[0].partitions[0].committed_offset
}

#[test]
fn commits_follow_their_coordinator() {
    let cluster = Cluster::start(&Options::three().default_times());
    let topic = NewTopic {
        name: TOPIC,
        partitions: 1,
        replication: 3,
        assignment: Vec::new(),
        configs: Vec::new(),
    };
    wait::until("the topic to be made", MINUTE, || cluster.admin().create_topic(&topic));
    cluster.wait_in_sync(TOPIC, MINUTE);
    let member = wait::until("the member to join", MINUTE, || join(&cluster));
    let mut ports = cluster.ids().into_iter().map(|id| cluster.node(id).port("PLAINTEXT"));
    let mut elsewhere = connect(ports.find(|port| *port != member.coordinator).expect("three"));
    let generation = member.generation;

    // A broker waits only so long for the coordinator, and then refuses.
    let mut relayed = |version, generation, offset| {
        wait::until("the coordinator's answer", MINUTE, || {
            match commit(&mut elsewhere, version, &member, generation, offset) {
                NOT_COORDINATOR => Err("NOT_COORDINATOR".to_owned()),
                error => Ok(error),
            }
        })
    };
    for version in 2..=5 {
        assert_eq!(relayed(version, generation, version.into()), 0);
        assert_eq!(committed(&member), i64::from(version));
    }
    assert_eq!(relayed(5, generation + 1, 100), ILLEGAL_GENERATION);

    assert_eq!(commit(&mut elsewhere, 6, &member, generation, 100), NOT_COORDINATOR);
    assert_eq!(commit(&mut elsewhere, 5, &member, -1, 100), NOT_COORDINATOR);
    assert_eq!(committed(&member), 5);
    let heartbeat = HeartbeatRequest::default()
        .with_group_id(group())
        .with_member_id(member.id.clone())
        .with_generation_id(generation);
    assert_eq!(elsewhere.call(&heartbeat, 2).expect("an answer").error_code, NOT_COORDINATOR);
}
