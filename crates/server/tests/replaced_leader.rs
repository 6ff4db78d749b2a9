//! A broker loses a leadership while one of its threads stands still. Its heartbeats go on, so it is
//! not fenced. It must not acknowledge acks=1, since its successor will not have the records (REPL-1).

use std::time::Duration;

use millrace_model::{
    BrokerId, ErrorCode, PartitionId, ProducerEpoch, ProducerId, Sequence, Timestamp, TopicId,
};
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use millrace_protocol::messages::create_topics_request::{
    CreatableReplicaAssignment, CreatableTopic, CreateTopicsRequest,
};
use millrace_protocol::messages::create_topics_response::CreateTopicsResponse;
use millrace_protocol::messages::elect_leaders_request::ElectLeadersRequest;
use millrace_protocol::messages::elect_leaders_response::ElectLeadersResponse;
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_protocol::messages::produce_response::ProduceResponse;
use millrace_server::Broker;
use tokio::time::{sleep, timeout};

use crate::groups::code;
use crate::support::node::TestNode;
use crate::support::second_broker::{SecondBroker, connect};
use crate::support::wire::Wire;

const LIMIT: Duration = Duration::from_secs(40);
const PAUSE: Duration = Duration::from_millis(20);
/// The partition whose leadership moves to broker 1, and the one that broker 2 keeps.
const MOVED: i32 = 0;
const KEPT: i32 = 1;

/// Two brokers, of which the second leads both partitions of the topic `t`.
struct Pair {
    first: TestNode,
    second: Broker,
    threads: SecondBroker,
    /// A connection to the second broker.
    wire: Wire,
    moved: PartitionId,
}

/// Sends one record; `numbered` has the id and the sequence of an idempotent producer.
async fn send(wire: &mut Wire, index: i32, acks: i16, numbered: Option<(i64, i32)>) -> ErrorCode {
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(1_000), None, Some(b"value"), &[]);
    if let Some((producer, sequence)) = numbered {
        batch.number(ProducerId(producer), ProducerEpoch(0), Sequence(sequence));
    }
    let batch = batch.build().unwrap();
    let partition_data =
        vec![PartitionProduceData { index, records: Some(&batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t", partition_data, ..Default::default() }];
    let request = ProduceRequest { acks, timeout_ms: 10_000, topic_data, ..Default::default() };
    let answer: ProduceResponse = wire.ask(9, &request).await;
    code(answer.responses[0].partition_responses[0].error_code)
}

impl Pair {
    async fn start(properties: &str) -> Pair {
        let first = TestNode::start(properties).await;
        let threads = SecondBroker::beside(&first, properties);
        let second = threads.start().await;
        second.ready().await.unwrap();
        let assignments =
            [MOVED, KEPT].map(|index| CreatableReplicaAssignment::new(index, vec![2, 1]));
        let topic = CreatableTopic {
            name: "t".to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: assignments.into(),
            ..Default::default()
        };
        let request =
            CreateTopicsRequest { topics: vec![topic], timeout_ms: 30_000, ..Default::default() };
        let mut wire = connect(&second).await;
        let created: CreateTopicsResponse = wire.ask(7, &request).await;
        assert_eq!(created.topics[0].error_code, 0, "{created:?}");
        let moved = PartitionId { topic: TopicId(created.topics[0].topic_id), index: MOVED };
        let mut pair = Pair { first, second, threads, wire, moved };
        pair.produce_until(MOVED, -1, ErrorCode::None).await;
        pair.produce_until(KEPT, -1, ErrorCode::None).await;
        pair
    }

    async fn produce(&mut self, index: i32, acks: i16) -> ErrorCode {
        send(&mut self.wire, index, acks, None).await
    }

    async fn produce_until(&mut self, index: i32, acks: i16, wanted: ErrorCode) {
        while self.produce(index, acks).await != wanted {
            sleep(PAUSE).await;
        }
    }

    /// Lets broker 1 lead the partition [`MOVED`].
    async fn replace_leader(&self) {
        let mut admin = self.first.connect().await;
        let reordered = ReassignablePartition {
            partition_index: MOVED,
            replicas: Some(vec![1, 2]),
            ..Default::default()
        };
        let topics = vec![ReassignableTopic::new("t".into(), vec![reordered])];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let _: AlterPartitionReassignmentsResponse = admin.ask(0, &request).await;
        let request = ElectLeadersRequest { topic_partitions: None, ..Default::default() };
        let _: ElectLeadersResponse = admin.ask(2, &request).await;
        self.until_known_to(&self.first.broker).await;
    }

    async fn until_known_to(&self, broker: &Broker) {
        let mut images = broker.node().quorum.images();
        let is_replaced = images
            .wait_for(|image| image.partition(self.moved).unwrap().leader == Some(BrokerId(1)));
        is_replaced.await.unwrap();
    }

    fn replaced_replica_serves(&self) -> bool {
        self.second.node().broker().replicas.get(self.moved).unwrap().serves()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_one_is_refused_at_once_while_the_reconciler_stands_still() {
    let test = async {
        // With so long a session, only the image can be the reason for a refusal.
        let mut pair = Pair::start("broker.session.timeout.ms=60000").await;
        let standstill = pair.threads.reconciler.stop().await;
        pair.replace_leader().await;
        pair.until_known_to(&pair.second).await;
        assert!(pair.replaced_replica_serves());
        assert_eq!(pair.produce(MOVED, 1).await, ErrorCode::NotLeaderOrFollower);
        assert_eq!(pair.produce(KEPT, 1).await, ErrorCode::None);
        drop(standstill);
        pair.second.stop().await;
    };
    timeout(LIMIT, Box::pin(test)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn acks_one_is_refused_after_a_session_while_the_metadata_thread_stands_still() {
    let test = async {
        let mut pair = Pair::start("").await;
        let standstill = pair.threads.metadata.stop().await;
        pair.replace_leader().await;
        // The new leader answers on the stream all the time, since it follows the other partition.
        while pair.produce(MOVED, 1).await != ErrorCode::NotLeaderOrFollower {
            pair.produce(KEPT, -1).await;
            sleep(PAUSE).await;
        }
        assert!(pair.replaced_replica_serves());
        drop(standstill);
        pair.until_known_to(&pair.second).await;
        pair.second.stop().await;
    };
    timeout(LIMIT, Box::pin(test)).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_batch_does_not_overtake_one_that_the_former_leader_lost() {
    let mut pair = Pair::start("").await;
    assert_eq!(send(&mut pair.wire, MOVED, -1, Some((9, 0))).await, ErrorCode::None);
    pair.replace_leader().await;
    let mut wire = pair.first.connect().await;
    while send(&mut wire, MOVED, -1, None).await != ErrorCode::None {
        sleep(PAUSE).await;
    }
    // The batch with sequence 0 is still on its way to the former leader.
    assert_eq!(send(&mut wire, MOVED, -1, Some((7, 1))).await, ErrorCode::NotLeaderOrFollower);
    for sequence in [0, 1] {
        assert_eq!(send(&mut wire, MOVED, -1, Some((7, sequence))).await, ErrorCode::None);
    }
    // An expired producer has no earlier batch. Its retry succeeds, also on another connection.
    assert_eq!(send(&mut wire, MOVED, -1, Some((8, 50))).await, ErrorCode::NotLeaderOrFollower);
    let mut wire = pair.first.connect().await;
    assert_eq!(send(&mut wire, MOVED, -1, Some((8, 50))).await, ErrorCode::None);
    // A producer that the log knows, and a partition that has had one leader only, need no retry.
    assert_eq!(send(&mut wire, MOVED, -1, Some((9, 1))).await, ErrorCode::None);
    assert_eq!(send(&mut pair.wire, KEPT, -1, Some((8, 50))).await, ErrorCode::None);
}
