//! A fetch session reads only active partitions, and still learns of all that changes in the others.

use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::delete_topics_request::DeleteTopicsRequest;
use millrace_protocol::messages::delete_topics_response::DeleteTopicsResponse;
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::fetch_response::{FetchResponse, PartitionData};

use crate::acl_changes::{allow, create_acls};
use crate::fetching::{fetch, produce_to};
use crate::groups::code;
use crate::metrics::{HTTP, expect};
use crate::records;
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

const VERSION: i16 = 12;
const OPEN_AUTHORIZER: &str = "allow.everyone.if.no.acl.found=true\n\
    authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n";

/// A consumer of all partitions of topic `t`, in one session.
struct Consumer {
    wire: Wire,
    session_id: i32,
    session_epoch: i32,
    /// The partitions and offsets that the next request names.
    changed: Vec<(i32, i64)>,
}

impl Consumer {
    /// Fetches until no partition has news.
    async fn start(node: &TestNode, partitions: i32) -> Consumer {
        let changed = (0..partitions).map(|index| (index, 0)).collect();
        let wire = node.connect().await;
        let mut consumer = Consumer { wire, session_id: 0, session_epoch: 0, changed };
        while !consumer.poll().await.is_empty() {}
        consumer
    }

    async fn send(&mut self, max_wait_ms: i32) -> i32 {
        let partitions = self.changed.drain(..).map(|(partition, fetch_offset)| FetchPartition {
            partition,
            fetch_offset,
            partition_max_bytes: 1 << 20,
            ..Default::default()
        });
        let request = FetchRequest {
            max_wait_ms,
            session_id: self.session_id,
            session_epoch: self.session_epoch,
            topics: vec![FetchTopic {
                topic: "t",
                partitions: partitions.collect(),
                ..Default::default()
            }],
            ..fetch(1)
        };
        self.session_epoch += 1;
        self.wire.send(VERSION, &request).await
    }

    async fn receive(&mut self, sent: i32) -> Vec<PartitionData> {
        let response: FetchResponse = self.wire.receive(VERSION, sent).await;
        assert_eq!(code(response.error_code), ErrorCode::None);
        self.session_id = response.session_id;
        let topics = response.responses.into_iter();
        let partitions: Vec<_> = topics.flat_map(|topic| topic.partitions).collect();
        for data in &partitions {
            if data.records.as_ref().is_some_and(|records| !records.is_empty()) {
                self.changed.push((data.partition_index, data.high_watermark));
            }
        }
        partitions
    }

    async fn poll(&mut self) -> Vec<PartitionData> {
        let sent = self.send(0).await;
        self.receive(sent).await
    }

    /// Fetches until `count` partitions have this error.
    async fn expect_error(&mut self, count: usize, error: ErrorCode) {
        let has_error = |data: &&PartitionData| code(data.error_code) == error;
        while self.poll().await.iter().filter(has_error).count() < count {}
    }
}

async fn partitions_read(node: &TestNode) -> u64 {
    let text = expect(node, "fetched_partitions_total").await;
    let mut lines = text.lines();
    let count = lines.find_map(|line| line.strip_prefix("millrace_fetched_partitions_total "));
    count.unwrap().parse().unwrap()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_record_costs_a_session_the_reads_of_two_partitions() {
    const PARTITIONS: i32 = 100;
    let node = TestNode::start(HTTP).await;
    let mut producer = node.connect().await;
    create(&mut producer, "t", PARTITIONS).await;
    let mut consumer = Consumer::start(&node, PARTITIONS).await;
    let mut costs = Vec::new();
    for index in 0..20 {
        let before = partitions_read(&node).await;
        let sent = consumer.send(60_000).await;
        produce_to(&mut producer, index, 10).await;
        let answered = consumer.receive(sent).await;
        assert_eq!(answered.len(), 1, "{answered:?}");
        assert_eq!(consumer.changed, [(index, 1)]);
        costs.push(partitions_read(&node).await - before);
    }
    // The partition of the record, and the one that the request names. A new image costs more.
    costs.sort_unstable();
    assert_eq!(costs[costs.len() / 2], 2, "{costs:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn idle_partitions_report_log_starts_deletions_and_denials() {
    let node = TestNode::start(OPEN_AUTHORIZER).await;
    let mut admin = node.connect().await;
    create(&mut admin, "t", 2).await;
    produce_to(&mut admin, 0, 10).await;
    let mut consumer = Consumer::start(&node, 2).await;
    assert_eq!(records::delete(&mut admin, 2, "t", 1).await, (0, 1));
    while !consumer.poll().await.iter().any(|data| data.log_start_offset == 1) {}

    let sent = consumer.send(600_000).await;
    let topic_names = vec!["t".into()];
    let deletion = DeleteTopicsRequest { topic_names, timeout_ms: 10_000, ..Default::default() };
    let _: DeleteTopicsResponse = admin.ask(5, &deletion).await;
    assert!(consumer.receive(sent).await.iter().any(|data| data.error_code != 0));
    consumer.expect_error(2, ErrorCode::UnknownTopicOrPartition).await;

    create(&mut admin, "t", 2).await;
    consumer.changed.push((0, 0));
    while !consumer.poll().await.is_empty() {}
    let sent = consumer.send(600_000).await;
    produce_to(&mut admin, 1, 10).await;
    consumer.receive(sent).await;
    assert_eq!(consumer.changed, [(1, 1)], "the session watches the new topic of that name");
    while !consumer.poll().await.is_empty() {}

    let of_another_user = allow("x", Operation::Read, ResourceKind::Topic, "t");
    assert_eq!(create_acls(&mut admin, 3, vec![of_another_user]).await, [ErrorCode::None]);
    consumer.expect_error(2, ErrorCode::TopicAuthorizationFailed).await;
}
