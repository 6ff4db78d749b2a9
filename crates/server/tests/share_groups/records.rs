//! Records are acquired, acknowledged, and delivered again.

use millrace_model::ErrorCode::{
    InvalidRecordState, InvalidRequest, InvalidShareSessionEpoch, ShareSessionLimitReached,
    ShareSessionNotFound, UnknownTopicId, UnknownTopicOrPartition,
};
use millrace_model::{Offset, PartitionId, Timestamp, Uuid};
use millrace_protocol::batch::{BatchBuilder, BatchOptions, batches, restored};
use millrace_protocol::messages::alter_partition_reassignments_request::{
    AlterPartitionReassignmentsRequest, ReassignablePartition, ReassignableTopic,
};
use millrace_protocol::messages::alter_partition_reassignments_response::AlterPartitionReassignmentsResponse;
use millrace_protocol::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, ShareFetchRequest,
};
use millrace_protocol::messages::share_fetch_response::PartitionData;

use super::worker::{ACCEPT, OK, Queue, REJECT, RELEASE, RENEW, Verdicts, acquired, data_of};
use crate::empty_batches::{append, append_bytes};
use crate::groups::code;
use crate::quotas;
use crate::records::{delete, produce, produce_to};
use crate::support::second_broker::SecondBroker;

/// A queue of one partition with so many batches of three records.
pub async fn filled(properties: &str, batches: usize) -> Queue {
    let mut queue = Queue::start(properties, 1).await;
    for _ in 0..batches {
        produce(&mut queue.admin, "t", 1_000).await;
    }
    queue
}

fn base_offsets(data: &PartitionData) -> Vec<i64> {
    let bytes = data.records.as_ref().unwrap().as_bytes().unwrap();
    batches(bytes).map(|batch| batch.unwrap().base_offset().get()).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn confirmed_acknowledgements_and_counts_survive_a_restart() {
    let mut queue = filled("", 3).await;
    let mut worker = queue.join("a").await;
    let data = worker.fetch_data(|request| request.max_records = 4).await;
    assert_eq!((acquired(&data), base_offsets(&data)), (vec![(0, 5, 1)], vec![0, 3]));
    assert_eq!(worker.acknowledge(&[(0, 3, &[ACCEPT, RELEASE, REJECT, ACCEPT])]).await, OK);
    assert_eq!(queue.progress().await, [(1, 6)]);
    let mut other = queue.join("b").await;
    assert_eq!(other.fetch(2).await, [(1, 1, 2), (6, 6, 1)]);
    queue
        .wait_for_metric("share_lag_records{group=\"workers\",topic=\"t\",partition=\"0\"} 6")
        .await;
    queue.wait_for_metric("share_acknowledged_records_total{type=\"accept\"} 2").await;
    assert_eq!(worker.acknowledge(&[(4, 5, &[ACCEPT])]).await, OK);

    let mut queue = queue.restart().await;
    let mut worker = queue.connect("a").await;
    let again = worker.fetch(9).await;
    // The stop closes the sessions, and may save that.
    assert!(
        matches!(again[..], [(1, 1, 2), (6, 8, 1)] | [(1, 1, 3), (6, 6, 2), (7, 8, 1)]),
        "{again:?}"
    );
    assert_eq!(worker.acknowledge(&[(1, 1, &[ACCEPT])]).await, OK);
    assert_eq!(queue.progress().await, [(6, 3)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_carries_acknowledgements_in_both_versions() {
    let mut queue = filled("", 3).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(3).await, [(0, 2, 1)]);
    for version in 1..=2 {
        let next = 3 * i64::from(version);
        let mut request = worker.request(1);
        let batch = AcknowledgementBatch {
            first_offset: next - 3,
            last_offset: next - 1,
            acknowledge_types: vec![ACCEPT],
            ..Default::default()
        };
        request.topics[0].partitions[0].acknowledgement_batches.push(batch);
        let data = data_of(worker.wire.ask(version, &request).await);
        assert_eq!((data.acknowledge_error_code, acquired(&data)), (0, vec![(next, next + 2, 1)]));
        assert_eq!(queue.progress().await, [(next, 9 - next)]);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_end_with_their_session_their_connection_or_their_time() {
    let mut queue = filled("", 1).await;
    queue.set("share.delivery.count.limit", "10").await;
    let mut first = queue.join("a").await;
    assert_eq!(first.fetch(3).await, [(0, 2, 1)]);
    // A new session keeps the locks, also when the old connection closes.
    let mut successor = queue.connect("a").await;
    assert_eq!(successor.poll().await, []);
    drop(first);
    assert_eq!(successor.acknowledge(&[(0, 0, &[ACCEPT])]).await, OK);
    successor.session_epoch = -1;
    assert_eq!(successor.acknowledge(&[]).await, OK);

    let mut second = queue.connect("b").await;
    assert_eq!(second.fetch(3).await, [(1, 2, 2)]);
    let waiting = second.request(3);
    second.wire.send(2, &waiting).await;
    drop(second);
    let mut third = queue.connect("c").await;
    assert_eq!(third.fetch(3).await, [(1, 2, 3)]);

    queue.set("share.record.lock.duration.ms", "1000").await;
    assert_eq!(third.acknowledge(&[(2, 2, &[RENEW])]).await, OK);
    // Only the renewed lock is short, or that of the next worker might run out too.
    queue.set("share.record.lock.duration.ms", "30000").await;
    assert_eq!(queue.connect("d").await.fetch(3).await, [(2, 2, 4)]);
    queue.wait_for_metric("share_timed_out_records_total 1").await;
    queue.set("share.renew.acknowledge.enable", "false").await;
    assert_eq!(third.acknowledge(&[(1, 1, &[RENEW])]).await, InvalidRecordState);
    drop(third);
    queue.wait_for_metric("share_partitions 0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_waiting_fetch_gets_new_records_once_they_reach_its_min_bytes() {
    let mut queue = filled("", 0).await;
    let mut worker = queue.join("a").await;
    let request = worker.request(3);
    let sent = worker.wire.send(2, &request).await;
    produce(&mut queue.admin, "t", 1_000).await;
    assert_eq!(acquired(&data_of(worker.wire.receive(2, sent).await)), [(0, 2, 1)]);
    let request = ShareFetchRequest { min_bytes: 1_000, ..worker.request(100) };
    let sent = worker.wire.send(2, &request).await;
    for _ in 0..3 {
        produce(&mut queue.admin, "t", 1_000).await;
    }
    assert_eq!(acquired(&data_of(worker.wire.receive(2, sent).await)), [(3, 11, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_worker_that_is_behind_does_not_wait_for_its_min_bytes() {
    let queue = filled("", 5).await;
    let mut worker = queue.join("a").await;
    let request = ShareFetchRequest {
        min_bytes: 1_000,
        max_bytes: 1_000,
        max_wait_ms: i32::MAX,
        ..worker.request(100)
    };
    assert_eq!(acquired(&data_of(worker.wire.ask(2, &request).await)), [(0, 5, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_get_kafkas_codes_and_change_nothing() {
    let queue = filled("group.share.max.share.sessions=2\n", 2).await;
    let mut worker = queue.connect("a").await;
    let mut stateless = OK;
    while stateless == OK {
        stateless = code(worker.fetch_data(|request| request.max_wait_ms = 50).await.error_code);
    }
    assert_eq!(stateless, UnknownTopicOrPartition);
    let mut other = queue.join("b").await;
    assert_eq!(worker.fetch(3).await, [(0, 2, 1)]);
    assert_eq!(other.fetch(1).await, [(3, 3, 1)]);
    let refused: [(&[Verdicts<'_>], _); 8] = [
        (&[(1, 1, &[ACCEPT]), (0, 0, &[ACCEPT])], InvalidRequest),
        (&[(1, 0, &[ACCEPT])], InvalidRequest),
        (&[(0, 2, &[ACCEPT, ACCEPT])], InvalidRequest),
        (&[(0, 0, &[])], InvalidRequest),
        (&[(0, 0, &[5])], InvalidRequest),
        (&[(0, 0, &[ACCEPT]), (4, 4, &[ACCEPT])], InvalidRequest),
        (&[(0, i64::MAX, &[ACCEPT])], InvalidRequest),
        (&[(0, 3, &[ACCEPT])], InvalidRecordState),
    ];
    for (batches, error) in refused {
        assert_eq!(worker.acknowledge(batches).await, error, "{batches:?}");
    }
    assert_eq!(worker.acknowledge(&[(0, 2, &[RELEASE])]).await, OK);

    let mut third = queue.connect("c").await;
    let opening = ShareFetchRequest { max_wait_ms: 10, ..third.request(1) };
    let changes: [(fn(&mut ShareFetchRequest), _); 8] = [
        (|request| request.group_id = None, InvalidRequest),
        (|request| request.member_id = Some("m".repeat(37)), InvalidRequest),
        (|request| request.is_renew_ack = true, InvalidRequest),
        (|request| request.share_acquire_mode = 2, InvalidRequest),
        (
            |request| {
                request.topics[0].partitions[0].acknowledgement_batches.push(Default::default())
            },
            InvalidRequest,
        ),
        (|request| request.share_session_epoch = 1, ShareSessionNotFound),
        (|request| request.share_session_epoch = -1, ShareSessionNotFound),
        (|_| {}, ShareSessionLimitReached),
    ];
    for (change, error) in changes {
        let mut request = opening.clone();
        change(&mut request);
        assert_eq!(code(third.send(&request).await.error_code), error, "{request:?}");
    }
    for epoch in [0, 99] {
        other.session_epoch = epoch;
        assert_eq!(other.acknowledge(&[]).await, InvalidShareSessionEpoch);
    }
    other.session_epoch = 0;
    other.topic = Uuid([7; 16]);
    assert_eq!(
        code(other.fetch_data(|request| request.max_wait_ms = 10).await.error_code),
        UnknownTopicId
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn markers_aborted_records_and_holes_are_finished_without_delivery() {
    let mut queue = filled("", 0).await;
    queue.set("share.isolation.level", "read_committed").await;
    append(&mut queue.admin, 0, "rettareree", 2_000).await;
    let mut thinned =
        BatchBuilder::new(BatchOptions { base_offset: Offset(10), ..Default::default() });
    for delta in [0, 1, 4] {
        thinned.push_at(delta, Timestamp(1_000), None, Some(b"value"), &[]);
    }
    append_bytes(&mut queue.admin, restored::ACKS, &thinned.build().unwrap()).await;
    let mut worker = queue.join("a").await;
    let data = worker.fetch_data(|_| {}).await;
    assert_eq!(acquired(&data), [(0, 0, 1), (5, 5, 1), (7, 7, 1), (10, 11, 1), (14, 14, 1)]);
    assert_eq!(base_offsets(&data), [0, 5, 7, 10]);
    let all = [0, 5, 7, 10, 11, 14].map(|offset| (offset, offset, &[ACCEPT][..]));
    assert_eq!(worker.acknowledge(&all).await, OK);
    assert_eq!(queue.progress().await, [(15, 0)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_record_does_not_stop_its_partition_and_outlasts_retention() {
    let mut queue = filled("", 80).await;
    queue.set("share.partition.max.record.locks", "100").await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(500).await, [(0, 99, 1)]);
    assert_eq!(worker.poll().await, []);
    assert_eq!(worker.acknowledge(&[(1, 99, &[ACCEPT])]).await, OK);
    assert_eq!(worker.fetch(500).await, [(100, 198, 1)]);
    assert_eq!(delete(&mut queue.admin, 2, "t", 230).await, (0, 230));
    assert_eq!(worker.acknowledge(&[(0, 0, &[ACCEPT]), (100, 198, &[ACCEPT])]).await, OK);
    assert_eq!(worker.fetch(500).await, [(230, 239, 1)]);
    queue.wait_for_metric("share_expired_records_total 31").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_throttled_fetch_locks_nothing() {
    let queue = filled("", 60).await;
    quotas::set(&queue.node, &[("client-id", Some("slow"))], "consumer_byte_rate", 10.0).await;
    let mut worker = queue.join("a").await;
    worker.wire.client_id = "slow";
    let mut next = 0;
    loop {
        let request = worker.request(3);
        let answer = worker.send(&request).await;
        if answer.throttle_time_ms > 0 {
            assert_eq!(acquired(&data_of(answer)), []);
            break;
        }
        assert_eq!(acquired(&data_of(answer)), [(next, next + 2, 1)]);
        next += 3;
    }
    assert_eq!(queue.connect("b").await.fetch(1).await, [(next, next, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_of_no_bytes_locks_nothing() {
    let queue = filled("", 1).await;
    let mut worker = queue.join("a").await;
    assert_eq!(acquired(&worker.fetch_data(|request| request.max_bytes = 0).await), []);
    assert_eq!(worker.fetch(3).await, [(0, 2, 1)]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_an_acknowledgement_of_records_needs_a_loaded_partition() {
    let queue = filled("", 1).await;
    let mut worker = queue.join("a").await;
    let mut request = worker.request(500);
    request.topics.clear();
    request.max_wait_ms = 0;
    assert_eq!(code(worker.send(&request).await.error_code), OK);
    assert_ne!(worker.acknowledge(&[(0, 0, &[ACCEPT])]).await, OK);
    assert_eq!(worker.acknowledge(&[]).await, OK);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_last_attempt_shares_its_answer_with_no_other_partition() {
    let mut queue = Queue::start("", 2).await;
    queue.set("share.delivery.count.limit", "2").await;
    for index in 0..2 {
        produce_to(&mut queue.admin, "t", index, 1_000).await;
    }
    let mut worker = queue.join("a").await;
    worker.assignment(2).await;
    // Each worker ends with all that it got, until every record had its last attempt.
    let mut last_attempts = 0;
    while last_attempts < 6 {
        let mut request = worker.request(500);
        request.topics[0]
            .partitions
            .push(FetchPartition { partition_index: 1, ..Default::default() });
        let answer = worker.send(&request).await;
        let partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        let got = Vec::from_iter(partitions.flat_map(|data| &data.acquired_records));
        if got.iter().any(|range| range.delivery_count == 2) {
            assert!(got.len() == 1 && got[0].first_offset == got[0].last_offset, "{got:?}");
            last_attempts += 1;
        }
        worker.session_epoch = -1;
        assert_eq!(worker.acknowledge(&[]).await, OK);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn locks_outlast_the_removal_of_a_follower() {
    let mut queue = filled("", 1).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(2).await, [(0, 1, 1)]);
    let threads = SecondBroker::beside(&queue.node, "log.retention.ms=-1\n");
    let second = threads.start().await;
    second.ready().await.unwrap();
    let id = PartitionId { topic: queue.topic.into(), index: 0 };
    let mut images = queue.node.broker.node().quorum.images();
    let first_epoch = images.borrow().partition(id).unwrap().leader_epoch;
    for replicas in [vec![1, 2], vec![1]] {
        let count = replicas.len();
        let moved = ReassignablePartition { replicas: Some(replicas), ..Default::default() };
        let topics = vec![ReassignableTopic::new("t".into(), vec![moved])];
        let request = AlterPartitionReassignmentsRequest { topics, ..Default::default() };
        let _: AlterPartitionReassignmentsResponse = queue.admin.ask(0, &request).await;
        images.wait_for(|image| image.partition(id).unwrap().isr.len() == count).await.unwrap();
    }
    assert!(images.borrow().partition(id).unwrap().leader_epoch > first_epoch);
    produce(&mut queue.admin, "t", 1_000).await;
    assert_eq!(queue.connect("b").await.fetch(1).await, [(2, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 1, &[ACCEPT])]).await, OK);
}
