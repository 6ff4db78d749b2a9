//! Consumers of every kind read cold records as they read local ones.

use tempfile::TempDir;

use super::*;
use crate::share_groups::offsets::{read_state, write_state};
use crate::share_groups::worker::{ACCEPT, Queue, REJECT};
use crate::transaction_coordinator;
use crate::transactional_log::write;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_consumer_reads_through_tier_and_log_also_after_a_restart() {
    let mut tiered = Tiered::filled("").await;
    assert_eq!(tiered.read_from(0).await, every_third(0..27));
    let mut tiered = tiered.restart().await;
    tiered.delay(30);
    // Cold records leave at once and without local ones, though the fetch would wait for more.
    let request = FetchRequest { max_wait_ms: 600_000, min_bytes: 1 << 20, ..fetch_from(22) };
    let data = ask(&mut tiered.wire, &request).await;
    assert_eq!(code(data.error_code), OK);
    assert_eq!((bases(&data), data.log_start_offset, data.high_watermark), (vec![21], 0, 27));
    assert_eq!(tiered.read_from(4).await, every_third(3..27));
    assert_eq!(code(tiered.fetch(28).await.error_code), ErrorCode::OffsetOutOfRange);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_fetch_without_a_wait_of_its_own_waits_for_the_store() {
    let mut tiered = Tiered::filled("remote.fetch.max.wait.ms=60000\n").await;
    tiered.delay(30);
    let request = FetchRequest { max_wait_ms: 0, min_bytes: 0, replica_id: -2, ..fetch_from(6) };
    assert_eq!(bases(&ask(&mut tiered.wire, &request).await), [6, 9]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_session_waits_for_cold_records_and_a_dormant_replica_serves_them() {
    let mut tiered = Tiered::filled("millrace.replica.idle.ms=50\n").await;
    let id = id_of(&tiered.node);
    until(|| tiered.node.broker.node().broker().replicas.dormant(id).is_some()).await;
    assert_eq!(tiered.offsets([-2, -4, -5, -6]).await, [0, 24, 23, 24]);
    tiered.delay(30);
    let mut session_id = 0;
    for (session_epoch, from) in [(0, 0), (1, 12), (2, 18)] {
        let request = FetchRequest { session_id, session_epoch, ..fetch_from(from) };
        let answer: FetchResponse = tiered.wire.ask(12, &request).await;
        session_id = answer.session_id;
        assert_ne!(session_id, 0);
        assert_eq!(bases(&answer.responses[0].partitions[0]), [from, from + 3]);
    }
}

fn in_folder(folder: &TempDir) -> String {
    QUICK.replace("/unused", &folder.path().display().to_string())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_transaction_stays_local_and_an_aborted_one_is_named() {
    let folder = TempDir::new().unwrap();
    let (node, mut producer) = transaction_coordinator::start(&in_folder(&folder)).await;
    set(&node, &TIERED).await;
    let mut wire = node.connect().await;
    let now = node.broker.node().host.clock.wall().get();
    for _ in 0..3 {
        produce(&mut wire, "t", now).await;
    }
    assert_eq!(write(&mut producer, 12, Some("t"), 0).await, OK);
    for _ in 0..6 {
        produce(&mut wire, "t", now).await;
    }
    wait_for_local_start(&node, 6).await;
    assert_eq!(node.broker.node().image().tier(id_of(&node)).unwrap().end.get(), 6);

    assert_eq!(producer.end(5, false).await, OK);
    let replica = node.broker.node().broker().replicas.awake(id_of(&node)).await.unwrap();
    until(|| replica.log().bounds().log_start.get() > 12).await;
    for (isolation_level, expected) in [(0, None), (1, Some(vec![9]))] {
        let data = ask(&mut wire, &FetchRequest { isolation_level, ..fetch_from(9) }).await;
        assert_eq!(bases(&data)[0], 9);
        let aborted = data
            .aborted_transactions
            .map(|all| Vec::from_iter(all.iter().map(|one| one.first_offset)));
        assert_eq!(aborted, expected);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_group_begins_in_the_tier_and_copies_a_cold_dead_letter() {
    let folder = TempDir::new().unwrap();
    let mut queue = Queue::start(&in_folder(&folder), 1).await;
    set(&queue.node, &TIERED).await;
    create_with(&mut queue.admin, "dlq.t", &[("errors.deadletterqueue.group.enable", "true")])
        .await;
    queue.set("errors.deadletterqueue.topic.name", "dlq.t").await;
    queue.set("errors.deadletterqueue.copy.record.enable", "true").await;
    queue.set("share.auto.offset.reset", "by_duration:PT1H").await;
    let now = queue.node.broker.node().host.clock.wall().get();
    for age_ms in [7_200_000, 0, 0, 0, 0] {
        produce(&mut queue.admin, "t", now - age_ms).await;
    }
    wait_for_local_start(&queue.node, 12).await;

    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(3).await, [(3, 5, 1)]);
    assert_eq!(worker.acknowledge(&[(3, 5, &[ACCEPT, REJECT, ACCEPT])]).await, OK);
    assert_eq!(worker.fetch(3).await, [(6, 8, 1)]);
    let mut request = fetch(1);
    request.topics[0].topic = "dlq.t";
    let records = ask(&mut queue.admin, &request).await.records.unwrap();
    let batch = batches(records.as_bytes().unwrap()).next().unwrap().unwrap();
    let letters = batch.records(1 << 20).unwrap();
    assert_eq!(letters.iter().next().unwrap().unwrap().value, Some(&[1; 100][..]));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_share_group_goes_back_to_the_end_of_an_epoch_that_only_the_tier_has() {
    let folder = TempDir::new().unwrap();
    let mut queue = Queue::start(&in_folder(&folder), 1).await;
    set(&queue.node, &TIERED).await;
    let now = queue.node.broker.node().host.clock.wall().get();
    for _ in 0..2 {
        produce(&mut queue.admin, "t", now).await;
    }
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(3).await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 2, &[ACCEPT])]).await, OK);
    // As if the group had finished the offsets up to 8, and an unclean election had then cut the log at 6.
    let state_epoch = read_state(&mut queue, -1).await.state_epoch;
    assert_eq!(write_state(&mut queue, state_epoch, 9, Vec::new()).await, OK);
    let mut queue = queue.restart().await;
    for _ in 0..5 {
        produce(&mut queue.admin, "t", now).await;
    }
    wait_for_local_start(&queue.node, 18).await;
    assert_eq!(read_state(&mut queue, -1).await.start_offset, 9);
    assert_eq!(queue.join("b").await.fetch(3).await, [(6, 8, 1)]);
}
