//! Transactions in Produce, Fetch, ListOffsets, DescribeProducers and WriteTxnMarkers.

mod returning;

use millrace_model::ErrorCode::{self, InvalidProducerEpoch, InvalidTxnState};
use millrace_model::{ProducerEpoch, ProducerId, Sequence, Timestamp};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches};
use millrace_protocol::messages::{
    describe_producers_request::{DescribeProducersRequest, TopicRequest},
    describe_producers_response::DescribeProducersResponse,
    fetch_request::{FetchPartition, FetchRequest, FetchTopic},
    fetch_response::FetchResponse,
    list_offsets_request::{ListOffsetsPartition, ListOffsetsRequest, ListOffsetsTopic},
    list_offsets_response::ListOffsetsResponse,
    produce_request::{PartitionProduceData, ProduceRequest, TopicProduceData},
    produce_response::ProduceResponse,
    write_txn_markers_request::{
        WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    },
    write_txn_markers_response::WriteTxnMarkersResponse,
};

use crate::groups::code;
use crate::support::wire::Wire;
use crate::transaction_coordinator::producer::{NAME, Producer};
use crate::transaction_coordinator::start;

const OK: ErrorCode = ErrorCode::None;
/// A marker is decades younger than these records, and would begin a segment. A fetch ends with its segment.
const ONE_SEGMENT: &str = "log.roll.ms=9223372036854775807\n";

/// Sends one transactional record to partition 0.
pub async fn write(
    producer: &mut Producer,
    version: i16,
    transactional_id: Option<&str>,
    sequence: i32,
) -> ErrorCode {
    let mut batch = BatchBuilder::new(BatchOptions { transactional: true, ..Default::default() });
    batch.number(ProducerId(producer.id), ProducerEpoch(producer.epoch), Sequence(sequence));
    batch.push(Timestamp(1_000), Some(&producer.epoch.to_be_bytes()), Some(b"value"), &[]);
    let batch = batch.build().unwrap();
    let partition_data = vec![PartitionProduceData { records: Some(&batch), ..Default::default() }];
    let topic_data = vec![TopicProduceData { name: NAME, partition_data, ..Default::default() }];
    let request = ProduceRequest {
        transactional_id,
        acks: -1,
        timeout_ms: 10_000,
        topic_data,
        ..Default::default()
    };
    let answer: ProduceResponse = producer.wire.ask(version, &request).await;
    code(answer.responses[0].partition_responses[0].error_code)
}

/// Fetches from offset 0: the number of batches, the last stable offset, and the first offsets of the
/// aborted transactions.
async fn fetch(
    wire: &mut Wire,
    isolation_level: i8,
    max_wait_ms: i32,
) -> (usize, i64, Option<Vec<i64>>) {
    fetch_as(wire, -1, isolation_level, max_wait_ms).await
}

async fn fetch_as(
    wire: &mut Wire,
    replica_id: i32,
    isolation_level: i8,
    max_wait_ms: i32,
) -> (usize, i64, Option<Vec<i64>>) {
    let partitions = vec![FetchPartition { partition_max_bytes: 1 << 20, ..Default::default() }];
    let topics = vec![FetchTopic { topic: NAME, partitions, ..Default::default() }];
    let request = FetchRequest {
        replica_id,
        isolation_level,
        max_wait_ms,
        min_bytes: 1,
        topics,
        ..Default::default()
    };
    let data = wire.ask::<_, FetchResponse>(12, &request).await.responses[0].partitions.remove(0);
    let count = data.records.unwrap().as_bytes().map_or(0, |bytes| batches(bytes).count());
    let aborted = data
        .aborted_transactions
        .map(|all| all.iter().map(|transaction| transaction.first_offset).collect());
    (count, data.last_stable_offset, aborted)
}

async fn latest(wire: &mut Wire, isolation_level: i8) -> i64 {
    let partition = ListOffsetsPartition { timestamp: -1, ..Default::default() };
    let topics = vec![ListOffsetsTopic::new(NAME.into(), vec![partition])];
    let request =
        ListOffsetsRequest { replica_id: -1, isolation_level, topics, ..Default::default() };
    wire.ask::<_, ListOffsetsResponse>(7, &request).await.topics[0].partitions[0].offset
}

async fn abort_by_tool(
    producer: &mut Producer,
    producer_epoch: i16,
    coordinator_epoch: i32,
) -> ErrorCode {
    let producer_id = producer.id;
    let topics = vec![WritableTxnMarkerTopic::new(NAME.into(), vec![0])];
    let markers = vec![WritableTxnMarker {
        producer_id,
        producer_epoch,
        coordinator_epoch,
        topics,
        ..Default::default()
    }];
    let request = WriteTxnMarkersRequest { markers, ..Default::default() };
    let answer: WriteTxnMarkersResponse = producer.wire.ask(2, &request).await;
    code(answer.markers[0].topics[0].partitions[0].error_code)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn batches_are_verified_and_read_when_their_transaction_has_ended() {
    let (node, mut producer) = start(ONE_SEGMENT).await;
    let producer = &mut producer;
    let reader = &mut node.connect().await;
    let id = Some(NAME);
    assert_eq!(write(producer, 12, None, 0).await, ErrorCode::TransactionalIdAuthorizationFailed);
    assert_eq!(write(producer, 12, Some("other"), 0).await, ErrorCode::InvalidProducerIdMapping);
    assert_eq!(write(producer, 10, id, 0).await, InvalidTxnState);
    assert_eq!(write(producer, 11, id, 0).await, ErrorCode::TransactionAbortable);
    assert_eq!(producer.add(3, NAME, &[0]).await, [OK]);
    assert_eq!(write(producer, 3, id, 0).await, OK);
    assert_eq!(fetch(reader, 0, 0).await, (1, 0, None));
    assert_eq!(fetch(reader, 1, 0).await, (0, 0, Some(vec![])));
    assert_eq!(fetch_as(reader, -2, 0, 0).await, (1, 0, None));
    assert_eq!(fetch_as(reader, -2, 1, 0).await, (0, 0, Some(vec![])), "a debugging consumer");
    assert_eq!((latest(reader, 0).await, latest(reader, 1).await), (1, 0));
    let woken = tokio::join!(fetch(reader, 1, 30_000), producer.end(4, false));
    assert_eq!(woken, ((2, 2, Some(vec![0])), OK));

    assert_eq!(write(producer, 12, id, 1).await, OK, "the leader adds the partition");
    assert_eq!(producer.end(5, true).await, OK);
    assert_eq!(write(producer, 12, id, 0).await, OK, "it waits for the marker");
    assert_eq!(fetch(reader, 1, 0).await, (4, 4, Some(vec![0])));
    producer.epoch -= 1;
    assert_eq!(write(producer, 12, id, 2).await, InvalidProducerEpoch);
}

/// A client without KIP-890 keeps its epoch after an abort, and may use a sequence again.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_aborted_batch_does_not_stand_for_one_of_the_next_transaction() {
    let (_node, mut producer) = start("").await;
    let producer = &mut producer;
    let id = Some(NAME);
    assert_eq!(producer.add(3, NAME, &[0]).await, [OK]);
    assert_eq!(write(producer, 11, id, 0).await, OK);
    assert_eq!(write(producer, 11, id, 0).await, OK, "a duplicate in the open transaction");
    assert_eq!(producer.end(4, false).await, OK);
    producer.wait_for("CompleteAbort").await;
    assert_eq!(producer.add(3, NAME, &[0]).await, [OK]);
    assert_eq!(write(producer, 11, id, 0).await, ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(write(producer, 11, id, 1).await, OK);
    assert_eq!(write(producer, 11, id, 0).await, ErrorCode::OutOfOrderSequenceNumber);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_tool_finds_and_aborts_a_transaction_that_no_coordinator_knows() {
    let (_node, mut producer) =
        start(&format!("{ONE_SEGMENT}transaction.partition.verification.enable=false")).await;
    let producer = &mut producer;
    assert_eq!(write(producer, 12, Some(NAME), 0).await, OK);
    assert_eq!(producer.end(5, true).await, OK);
    producer.wait_for("CompleteCommit").await;
    assert_eq!(write(producer, 11, Some(NAME), 0).await, OK);

    let topics = vec![TopicRequest::new(NAME.into(), vec![0])];
    let request = DescribeProducersRequest { topics, ..Default::default() };
    let answer: DescribeProducersResponse = producer.wire.ask(0, &request).await;
    let found = &answer.topics[0].partitions[0].active_producers[0];
    assert_eq!((found.producer_epoch, found.coordinator_epoch), (1, 0));
    assert_eq!(found.current_txn_start_offset, 2);
    assert_eq!(abort_by_tool(producer, 0, 0).await, InvalidProducerEpoch);
    assert_eq!(abort_by_tool(producer, 1, -1).await, ErrorCode::TransactionCoordinatorFenced);
    assert_eq!(abort_by_tool(producer, 1, 0).await, OK);
    assert_eq!(fetch(&mut producer.wire, 1, 0).await, (4, 4, Some(vec![2])));
}
