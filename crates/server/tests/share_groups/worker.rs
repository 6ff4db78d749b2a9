//! A node with the queue `t`, and share consumers that send each request by hand.

use std::time::{Duration, Instant};

use millrace_model::{ErrorCode, Uuid};
use millrace_protocol::messages::{
    describe_share_group_offsets_request::{
        DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequestGroup,
    },
    describe_share_group_offsets_response::DescribeShareGroupOffsetsResponse,
    share_acknowledge_request::{
        AcknowledgePartition, AcknowledgeTopic, AcknowledgementBatch, ShareAcknowledgeRequest,
    },
    share_acknowledge_response::ShareAcknowledgeResponse,
    share_fetch_request::{FetchPartition, FetchTopic, ShareFetchRequest},
    share_fetch_response::{PartitionData, ShareFetchResponse},
    share_group_heartbeat_request::ShareGroupHeartbeatRequest,
    share_group_heartbeat_response::ShareGroupHeartbeatResponse,
};

use crate::configs::alter;
use crate::consumer_groups::http_get;
use crate::groups::{ALONE, code, find};
use crate::support::node::TestNode;
use crate::support::wire::Wire;
use crate::topics::create;

/// What a single node needs for share groups.
pub const SHARE_ALONE: &str = "share.coordinator.state.topic.replication.factor=1\n\
    share.coordinator.state.topic.min.isr=1\nshare.coordinator.state.topic.num.partitions=2\n";

pub const GROUP: &str = "workers";
pub const OK: ErrorCode = ErrorCode::None;
pub const ACCEPT: i8 = 1;
pub const RELEASE: i8 = 2;
pub const REJECT: i8 = 3;
pub const RENEW: i8 = 4;

/// The first offset, the last offset and the delivery count of acquired records.
pub type Acquired = Vec<(i64, i64, i16)>;

/// The first offset, the last offset and the acknowledge types of a batch.
pub type Verdicts<'a> = (i64, i64, &'a [i8]);

pub struct Queue {
    pub node: TestNode,
    pub admin: Wire,
    pub topic: Uuid,
}

pub struct Worker {
    pub wire: Wire,
    pub member: &'static str,
    pub session_epoch: i32,
    pub topic: Uuid,
}

/// The pause between two looks at a state; fails if the wait has lasted too long.
pub async fn pause(began: Instant, state: impl std::fmt::Debug) {
    assert!(began.elapsed() < Duration::from_secs(30), "still {state:?}");
    tokio::time::sleep(Duration::from_millis(10)).await;
}

impl Queue {
    /// Starts a node with further properties. The group begins at the log start.
    pub async fn start(properties: &str, partitions: i32) -> Queue {
        let own = "log.retention.ms=-1\nmillrace.http.listener=127.0.0.1:0\n\
            group.share.min.record.lock.duration.ms=1000\n";
        let node = TestNode::start(&format!("{ALONE}{SHARE_ALONE}{own}{properties}")).await;
        let mut admin = node.connect().await;
        let topic = create(&mut admin, "t", partitions).await;
        find(&mut admin, GROUP).await;
        let mut queue = Queue { node, admin, topic };
        queue.set("share.auto.offset.reset", "earliest").await;
        queue
    }

    pub async fn restart(self) -> Queue {
        let node = self.node.restart().await;
        let mut admin = node.connect().await;
        find(&mut admin, GROUP).await;
        Queue { node, admin, topic: self.topic }
    }

    /// Sets a setting of the group; returns the error, if any.
    pub async fn try_set(&mut self, name: &str, value: &str) -> String {
        alter(&mut self.admin, false, &[(32, GROUP, &[(name, 0, Some(value))])]).await.remove(0)
    }

    /// Sets a setting of the group, and waits until the broker obeys it.
    pub async fn set(&mut self, name: &str, value: &str) {
        let settings =
            |node: &TestNode| node.broker.node().broker().coordinators.queues.settings_of(GROUP);
        let before = settings(&self.node);
        let answer = self.try_set(name, value).await;
        let began = Instant::now();
        while std::sync::Arc::ptr_eq(&before, &settings(&self.node)) {
            pause(began, &answer).await;
        }
    }

    /// A worker that is no member, and has no session yet.
    pub async fn connect(&self, member: &'static str) -> Worker {
        Worker { wire: self.node.connect().await, member, session_epoch: 0, topic: self.topic }
    }

    /// A member that has got its partitions.
    pub async fn join(&self, member: &'static str) -> Worker {
        let mut worker = self.connect(member).await;
        worker.assignment(1).await;
        worker
    }

    /// The start offset and the lag of each partition of the group.
    pub async fn progress(&mut self) -> Vec<(i64, i64)> {
        let groups = vec![DescribeShareGroupOffsetsRequestGroup::new(GROUP.into(), None)];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        let answer: DescribeShareGroupOffsetsResponse = self.admin.ask(1, &request).await;
        assert_eq!(answer.groups[0].error_code, 0);
        let partitions = answer.groups[0].topics.iter().flat_map(|topic| &topic.partitions);
        partitions.map(|partition| (partition.start_offset, partition.lag)).collect()
    }

    pub async fn wait_for_progress(&mut self, expected: &[(i64, i64)]) {
        let began = Instant::now();
        loop {
            match self.progress().await {
                found if found == expected => return,
                found => pause(began, found).await,
            }
        }
    }

    /// Waits until the page of metrics has this line, behind `millrace_`.
    pub async fn wait_for_metric(&self, line: &str) {
        let port = self.node.broker.http_port().unwrap();
        let began = Instant::now();
        while !http_get(port, "/metrics").await.contains(&format!("millrace_{line}\n")) {
            pause(began, format!("no {line}")).await;
        }
    }
}

impl Worker {
    pub async fn beat(&mut self, member_epoch: i32) -> ShareGroupHeartbeatResponse {
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: self.member.into(),
            member_epoch,
            subscribed_topic_names: (member_epoch == 0).then(|| vec!["t".into()]),
            ..Default::default()
        };
        self.wire.ask(1, &request).await
    }

    /// Joins again until the member has at least so many partitions, and returns them.
    pub async fn assignment(&mut self, least: usize) -> Vec<i32> {
        let began = Instant::now();
        loop {
            let answer = self.beat(0).await;
            assert_eq!(code(answer.error_code), OK, "{answer:?}");
            match answer.assignment.unwrap().topic_partitions.pop() {
                Some(topic) if topic.partitions.len() >= least => return topic.partitions,
                found => pause(began, found).await,
            }
        }
    }

    /// The session's next fetch of partition 0, which waits long.
    pub fn request(&mut self, max_records: i32) -> ShareFetchRequest {
        self.session_epoch += 1;
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.into()),
            share_session_epoch: self.session_epoch - 1,
            max_wait_ms: 30_000,
            min_bytes: 1,
            max_records,
            topics: vec![FetchTopic::new(self.topic, vec![FetchPartition::default()])],
            ..Default::default()
        }
    }

    pub async fn send(&mut self, request: &ShareFetchRequest) -> ShareFetchResponse {
        self.wire.ask(2, request).await
    }

    /// Fetches until partition 0 has no error of a new leader.
    pub async fn fetch_data(&mut self, change: impl Fn(&mut ShareFetchRequest)) -> PartitionData {
        let began = Instant::now();
        loop {
            let mut request = self.request(500);
            change(&mut request);
            let data = data_of(self.send(&request).await);
            if code(data.error_code) != ErrorCode::NotLeaderOrFollower {
                return data;
            }
            pause(began, data).await;
        }
    }

    /// Fetches up to so many records, exactly.
    pub async fn fetch(&mut self, max_records: i32) -> Acquired {
        acquired(
            &self
                .fetch_data(|request| {
                    request.max_records = max_records;
                    request.share_acquire_mode = 1;
                })
                .await,
        )
    }

    /// Fetches what comes within a moment.
    pub async fn poll(&mut self) -> Acquired {
        acquired(&self.fetch_data(|request| request.max_wait_ms = 100).await)
    }

    /// Acknowledges ranges of partition 0. Returns the error of the request, or else of the partition.
    pub async fn acknowledge(&mut self, batches: &[Verdicts<'_>]) -> ErrorCode {
        let is_renew_ack = batches.iter().any(|(.., types)| types.contains(&RENEW));
        let batches =
            batches.iter().map(|&(first_offset, last_offset, types)| AcknowledgementBatch {
                first_offset,
                last_offset,
                acknowledge_types: types.to_vec(),
                ..Default::default()
            });
        let partitions = vec![AcknowledgePartition::new(0, batches.collect())];
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.member.into()),
            share_session_epoch: self.session_epoch,
            is_renew_ack,
            topics: vec![AcknowledgeTopic::new(self.topic, partitions)],
            ..Default::default()
        };
        self.session_epoch += 1;
        let answer: ShareAcknowledgeResponse = self.wire.ask(2, &request).await;
        code(
            answer
                .responses
                .first()
                .map_or(answer.error_code, |topic| topic.partitions[0].error_code),
        )
    }
}

/// The first partition of an answer without an error; an empty one if it has none.
pub fn data_of(mut answer: ShareFetchResponse) -> PartitionData {
    assert_eq!(code(answer.error_code), OK);
    answer.responses.pop().map(|mut topic| topic.partitions.remove(0)).unwrap_or_default()
}

pub fn acquired(data: &PartitionData) -> Acquired {
    assert_eq!(code(data.error_code), OK);
    let ranges = data.acquired_records.iter();
    ranges.map(|range| (range.first_offset, range.last_offset, range.delivery_count)).collect()
}
