//! Where a group begins, and what administrators do to its state.

use millrace_model::ErrorCode::{
    self, FencedLeaderEpoch, FencedStateEpoch, GroupIdNotFound, NonEmptyGroup, NotLeaderOrFollower,
    UnknownTopicOrPartition,
};
use millrace_model::Timestamp;
use millrace_protocol::batch::BatchBuilder;
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::{
    alter_share_group_offsets_request as alter,
    alter_share_group_offsets_response::AlterShareGroupOffsetsResponse,
    create_partitions_request::{CreatePartitionsRequest, CreatePartitionsTopic},
    create_partitions_response::CreatePartitionsResponse,
    delete_groups_request::DeleteGroupsRequest,
    delete_groups_response::DeleteGroupsResponse,
    delete_share_group_offsets_request as delete,
    delete_share_group_offsets_response::DeleteShareGroupOffsetsResponse,
    delete_topics_request::DeleteTopicsRequest,
    delete_topics_response::DeleteTopicsResponse,
    find_coordinator_request::FindCoordinatorRequest,
    find_coordinator_response::FindCoordinatorResponse,
    initialize_share_group_state_request as initialize,
    initialize_share_group_state_response::InitializeShareGroupStateResponse,
    produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData},
    produce_response::ProduceResponse,
    read_share_group_state_request as read,
    read_share_group_state_response::{PartitionResult, ReadShareGroupStateResponse},
    write_share_group_state_request as write,
    write_share_group_state_response::WriteShareGroupStateResponse,
};

use super::members::describe;
use super::records::filled;
use super::worker::{ACCEPT, GROUP, OK, Queue};
use crate::groups::code;
use crate::records::produce;

/// Sets the start offset of a partition. Returns the error of the request, or else of the partition.
async fn reset(queue: &mut Queue, partition: i32, offset: i64) -> ErrorCode {
    let partitions = vec![alter::AlterShareGroupOffsetsRequestPartition::new(partition, offset)];
    let topics = vec![alter::AlterShareGroupOffsetsRequestTopic::new("t".into(), partitions)];
    let request = alter::AlterShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics,
        ..Default::default()
    };
    let answer: AlterShareGroupOffsetsResponse = queue.admin.ask(0, &request).await;
    code(answer.responses.first().map_or(answer.error_code, |topic| topic.partitions[0].error_code))
}

async fn delete_offsets(queue: &mut Queue) -> ErrorCode {
    let topics = vec![delete::DeleteShareGroupOffsetsRequestTopic::new("t".into())];
    let request = delete::DeleteShareGroupOffsetsRequest {
        group_id: GROUP.into(),
        topics,
        ..Default::default()
    };
    let answer: DeleteShareGroupOffsetsResponse = queue.admin.ask(0, &request).await;
    code(answer.responses.first().map_or(answer.error_code, |topic| topic.error_code))
}

async fn delete_group(queue: &mut Queue) -> ErrorCode {
    let request = DeleteGroupsRequest { groups_names: vec![GROUP.into()], ..Default::default() };
    code(queue.admin.ask::<_, DeleteGroupsResponse>(2, &request).await.results[0].error_code)
}

pub async fn write_state(
    queue: &mut Queue,
    state_epoch: i32,
    start_offset: i64,
    state_batches: Vec<write::StateBatch>,
) -> ErrorCode {
    let data = write::PartitionData {
        state_epoch,
        leader_epoch: -1,
        start_offset,
        state_batches,
        ..Default::default()
    };
    let topics = vec![write::WriteStateData::new(queue.topic, vec![data])];
    let request =
        write::WriteShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
    let answer: WriteShareGroupStateResponse = queue.admin.ask(1, &request).await;
    code(answer.results[0].partitions[0].error_code)
}

pub async fn read_state(queue: &mut Queue, leader_epoch: i32) -> PartitionResult {
    let partitions = vec![read::PartitionData { leader_epoch, ..Default::default() }];
    let topics = vec![read::ReadStateData::new(queue.topic, partitions)];
    let request =
        read::ReadShareGroupStateRequest { group_id: GROUP.into(), topics, ..Default::default() };
    queue.admin.ask::<_, ReadShareGroupStateResponse>(0, &request).await.results[0]
        .partitions
        .remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn latest_is_the_end_at_the_assignment_and_an_added_partition_begins_at_its_start() {
    let mut queue = filled("", 1).await;
    queue.set("share.auto.offset.reset", "latest").await;
    let mut worker = queue.join("a").await;
    produce(&mut queue.admin, "t", 1_000).await;
    assert_eq!(worker.fetch(9).await, [(3, 5, 1)]);
    let topics = vec![CreatePartitionsTopic::new("t".into(), 2, None)];
    let request = CreatePartitionsRequest { topics, timeout_ms: 10_000, ..Default::default() };
    assert_eq!(
        queue.admin.ask::<_, CreatePartitionsResponse>(3, &request).await.results[0].error_code,
        0
    );
    let mut batch = BatchBuilder::compressed(Compression::None);
    batch.push(Timestamp(1_000), None, None, &[]);
    let batch = batch.build().unwrap();
    let partition_data =
        vec![PartitionProduceData { index: 1, records: Some(&batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: "t", partition_data, ..Default::default() }];
    let request = ProduceRequest { acks: -1, timeout_ms: 10_000, topic_data, ..Default::default() };
    let produced: ProduceResponse = queue.admin.ask(9, &request).await;
    assert_eq!(produced.responses[0].partition_responses[0].error_code, 0);
    assert_eq!(worker.assignment(2).await, [0, 1]);
    assert_eq!(queue.progress().await, [(3, 3), (0, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_group_may_begin_at_an_age() {
    let mut queue = filled("", 1).await;
    let now = queue.node.broker.node().host.clock.wall().get();
    produce(&mut queue.admin, "t", now - 60_000).await;
    queue.set("share.auto.offset.reset", "by_duration:PT1H").await;
    assert_eq!(queue.join("a").await.fetch(9).await, [(3, 5, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_empty_group_is_reset_and_deleted_although_a_session_holds_its_window() {
    let mut queue = filled("", 2).await;
    assert_eq!(queue.progress().await, []);
    assert_eq!(delete_offsets(&mut queue).await, GroupIdNotFound);
    assert_eq!(reset(&mut queue, 1, 0).await, UnknownTopicOrPartition);
    assert_eq!(reset(&mut queue, 0, 4).await, OK);
    let mut idle = queue.join("a").await;
    assert_eq!(idle.fetch(9).await, [(4, 5, 1)]);
    assert_eq!(idle.acknowledge(&[(4, 5, &[ACCEPT])]).await, OK);
    assert_eq!(reset(&mut queue, 0, 1).await, NonEmptyGroup);
    assert_eq!(delete_offsets(&mut queue).await, NonEmptyGroup);
    assert_eq!(delete_group(&mut queue).await, NonEmptyGroup);
    idle.beat(-1).await;
    assert_eq!(reset(&mut queue, 0, 1).await, OK);
    assert_eq!(queue.progress().await, [(1, 5)]);
    assert_eq!(queue.connect("b").await.fetch(9).await, [(1, 5, 1)]);

    assert_eq!(delete_offsets(&mut queue).await, OK);
    assert_eq!(delete_offsets(&mut queue).await, UnknownTopicOrPartition);
    assert_eq!(code(read_state(&mut queue, -1).await.error_code), UnknownTopicOrPartition);
    assert_eq!(reset(&mut queue, 0, 2).await, OK);
    assert_eq!(delete_group(&mut queue).await, OK);
    assert_eq!(code(describe(&mut queue, GROUP).await.error_code), GroupIdNotFound);
    assert_eq!(code(read_state(&mut queue, -1).await.error_code), UnknownTopicOrPartition);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_keeps_its_session_gets_the_records_of_a_reset() {
    let mut queue = filled("", 1).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(9).await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 2, &[ACCEPT])]).await, OK);
    worker.beat(-1).await;
    assert_eq!(reset(&mut queue, 0, 1).await, OK);
    assert_eq!(worker.assignment(1).await, [0]);
    assert_eq!(worker.fetch(9).await, [(1, 2, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_state_of_a_deleted_topic_is_dropped() {
    let mut queue = filled("millrace.metrics.group.lags=0\n", 1).await;
    queue.set("share.assignment.interval.ms", "0").await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 1)]);
    queue.wait_for_metric("left_out{of=\"share_lags\"} 1").await;
    let request = DeleteTopicsRequest {
        topic_names: vec!["t".into()],
        timeout_ms: 10_000,
        ..Default::default()
    };
    assert_eq!(
        queue.admin.ask::<_, DeleteTopicsResponse>(5, &request).await.responses[0].error_code,
        0
    );
    queue.wait_for_metric("left_out{of=\"share_lags\"} 0").await;
    queue.wait_for_metric("share_partitions 0").await;
    assert_eq!(worker.beat(0).await.assignment.unwrap().topic_partitions, []);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn kafkas_apis_for_the_state_fence_the_leader() {
    let mut queue = filled("", 3).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 1)]);
    let coordinator_keys = vec![format!("a:group:{}:0", queue.topic), "no key".to_owned()];
    let request = FindCoordinatorRequest { key_type: 2, coordinator_keys, ..Default::default() };
    let found = queue.admin.ask::<_, FindCoordinatorResponse>(6, &request).await.coordinators;
    assert_eq!((found[0].node_id, code(found[1].error_code)), (1, ErrorCode::InvalidRequest));

    let partitions =
        vec![initialize::PartitionData { state_epoch: 7, start_offset: 2, ..Default::default() }];
    let topics = vec![initialize::InitializeStateData::new(queue.topic, partitions)];
    let request = initialize::InitializeShareGroupStateRequest {
        group_id: GROUP.into(),
        topics,
        ..Default::default()
    };
    let answer: InitializeShareGroupStateResponse = queue.admin.ask(0, &request).await;
    assert_eq!(answer.results[0].partitions[0].error_code, 0);
    for (state_epoch, error) in [(6, FencedStateEpoch), (7, OK)] {
        let state_batches = vec![write::StateBatch {
            first_offset: 4,
            last_offset: 6,
            delivery_state: 2,
            ..Default::default()
        }];
        assert_eq!(write_state(&mut queue, state_epoch, 3, state_batches).await, error);
    }
    assert_eq!(worker.acknowledge(&[(0, 0, &[ACCEPT])]).await, NotLeaderOrFollower);
    assert_eq!(worker.fetch(9).await, [(3, 3, 1), (7, 8, 1)]);
    let state = read_state(&mut queue, 9).await;
    assert_eq!((state.state_epoch, state.start_offset, state.state_batches.len()), (7, 3, 1));
    assert_eq!(code(read_state(&mut queue, 8).await.error_code), FencedLeaderEpoch);
}
