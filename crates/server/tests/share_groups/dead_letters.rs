//! Rejected and exhausted records become dead letters, however long that takes.

use std::os::unix::fs::FileExt;

use millrace_model::{ErrorCode, Timestamp};
use millrace_protocol::batch::{BatchBuilder, RecordHeader, batches};
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::fetch_response::FetchResponse;

use super::records::filled;
use super::worker::{ACCEPT, OK, Queue, REJECT, RELEASE};
use crate::configs::alter;
use crate::empty_batches::append_bytes;
use crate::fetching::fetch;
use crate::topics::create_with;

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const TOPIC_NAME: &str = "errors.deadletterqueue.topic.name";

/// Each record of `dlq.t` as its key, the length of its value, and its headers.
async fn letters(queue: &mut Queue) -> Vec<String> {
    let mut request = fetch(1);
    request.topics[0].topic = "dlq.t";
    let mut answer: FetchResponse = queue.admin.ask(12, &request).await;
    let records = answer.responses[0].partitions.remove(0).records.unwrap();
    let text = |bytes: Option<&[u8]>| {
        String::from_utf8_lossy(bytes.unwrap_or(b"null")).replace("__dlq.errors.", "")
    };
    let mut letters = Vec::new();
    for batch in batches(records.as_bytes().unwrap()) {
        for record in batch.unwrap().records(1 << 20).unwrap().iter().map(Result::unwrap) {
            let headers = record
                .headers()
                .map(|header| format!(" {}={}", text(Some(header.key)), text(header.value)));
            letters.push(format!(
                "{} {:?}{}",
                text(record.key),
                record.value.map(<[u8]>::len),
                String::from_iter(headers)
            ));
        }
    }
    letters
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_waits_for_its_topic_and_outlasts_a_restart() {
    let mut queue = filled("", 0).await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    queue.set("errors.deadletterqueue.copy.record.enable", "true").await;
    queue.set("share.delivery.count.limit", "2").await;
    let mut batch = BatchBuilder::compressed(Compression::Gzip);
    for (key, bytes) in [("rejected", 5), ("fine", 6), ("poison", 7), ("large", 2_000)] {
        let header = RecordHeader { key: b"own", value: Some(b"header") };
        batch.push(Timestamp(1_000), Some(key.as_bytes()), Some(&vec![0; bytes]), &[header]);
    }
    append_bytes(&mut queue.admin, -1, &batch.build().unwrap()).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(4).await, [(0, 3, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 3, &[REJECT, ACCEPT, RELEASE, REJECT])]).await, OK);
    assert_eq!(worker.fetch(4).await, [(2, 2, 2)]);
    assert_eq!(worker.acknowledge(&[(2, 2, &[RELEASE])]).await, OK);
    queue.wait_for_metric("share_pending_dead_letters 3").await;

    let mut queue = queue.restart().await;
    create_with(&mut queue.admin, "dlq.t", &[("max.message.bytes", "1000")]).await;
    let mut worker = queue.connect("a").await;
    assert_eq!(worker.poll().await, []);
    assert_eq!(queue.progress().await, [(0, 3)]);
    alter(&mut queue.admin, false, &[(2, "dlq.t", &[(ENABLE, 0, Some("true"))])]).await;
    queue.wait_for_progress(&[(4, 0)]).await;
    let rejected = "delivery.count=1 message=Offset rejected by client.";
    let exhausted = "delivery.count=2 message=Offset delivery count exceeded the threshold.";
    assert_eq!(
        letters(&mut queue).await,
        [
            format!(
                "rejected Some(5) own=header topic=t partition=0 offset=0 group=workers {rejected}"
            ),
            format!(
                "poison Some(7) own=header topic=t partition=0 offset=2 group=workers {exhausted}"
            ),
            format!("null None topic=t partition=0 offset=3 group=workers {rejected}"),
        ]
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_leader_writes_dead_letters_although_no_worker_comes() {
    let mut queue = filled("", 1).await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 0, &[REJECT])]).await, OK);

    let mut queue = queue.restart().await;
    create_with(&mut queue.admin, "dlq.t", &[(ENABLE, "true")]).await;
    queue.wait_for_progress(&[(1, 2)]).await;
    assert!(letters(&mut queue).await[0].starts_with("null None topic=t partition=0 offset=0 "));
    queue.wait_for_metric("share_partitions 0").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_copy_that_compression_makes_too_large_holds_up_no_dead_letter() {
    const MAX_MESSAGE_BYTES: usize = 1_048_588;
    let mut queue = filled("", 0).await;
    create_with(&mut queue.admin, "dlq.t", &[(ENABLE, "true"), ("compression.type", "snappy")])
        .await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    queue.set("errors.deadletterqueue.copy.record.enable", "true").await;
    // The letter of this noise fits the topic, but not with the framing of snappy.
    let states = std::iter::successors(Some(1_u64), |state| {
        Some(state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1))
    });
    let noise = states.map(|state| state.to_be_bytes()[0]).take(MAX_MESSAGE_BYTES - 480);
    let mut batch = BatchBuilder::compressed(Compression::None);
    for value in [Vec::from_iter(noise), vec![0; 5]] {
        batch.push(Timestamp(1_000), None, Some(&value), &[]);
    }
    append_bytes(&mut queue.admin, -1, &batch.build().unwrap()).await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(2).await, [(0, 1, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 1, &[REJECT])]).await, OK);
    queue.wait_for_progress(&[(2, 0)]).await;
    let letters = letters(&mut queue).await;
    assert!(letters[0].starts_with("null None topic=t partition=0 offset=0 "), "{letters:?}");
    assert!(letters[1].starts_with("null Some(5) topic=t partition=0 offset=1 "), "{letters:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_broker_makes_the_topic_and_a_group_may_give_its_letters_up() {
    let mut queue = filled("errors.deadletterqueue.auto.create.topics.enable=true\n", 1).await;
    assert!(queue.try_set(TOPIC_NAME, "__consumer_offsets").await.contains("must not start with"));
    queue.set(TOPIC_NAME, "dlq.t").await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(2).await, [(0, 1, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 0, &[REJECT])]).await, OK);
    queue.wait_for_progress(&[(1, 2)]).await;
    assert!(letters(&mut queue).await[0].starts_with("null None topic=t partition=0 offset=0 "));

    queue.set(TOPIC_NAME, "without.prefix").await;
    queue.join("b").await;
    assert!(queue.node.broker.node().image().topic_named("without.prefix").is_none());
    assert_eq!(worker.acknowledge(&[(1, 1, &[REJECT])]).await, OK);
    queue.wait_for_metric("share_pending_dead_letters 1").await;
    queue.set(TOPIC_NAME, "").await;
    queue.wait_for_progress(&[(2, 1)]).await;
    queue.wait_for_metric("share_dead_letters_total 1").await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_letter_keeps_its_copy_when_an_earlier_batch_is_damaged() {
    let mut queue = filled("", 0).await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    queue.set("errors.deadletterqueue.copy.record.enable", "true").await;
    for key in ["damaged", "rejected", "last"] {
        let mut batch = BatchBuilder::compressed(Compression::None);
        batch.push(Timestamp(1_000), Some(key.as_bytes()), Some(b"value"), &[]);
        append_bytes(&mut queue.admin, -1, &batch.build().unwrap()).await;
    }
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(3).await, [(0, 2, 1)]);
    assert_eq!(worker.acknowledge(&[(0, 2, &[ACCEPT, REJECT, ACCEPT])]).await, OK);

    let mut queue = queue.restart().await;
    // The first batch gets a base offset behind the end of the log, where a search ends.
    let segment = queue.node.path().join("t-0/00000000000000000000.log");
    let file = std::fs::OpenOptions::new().write(true).open(segment).unwrap();
    file.write_all_at(&64_i64.to_be_bytes(), 0).unwrap();
    create_with(&mut queue.admin, "dlq.t", &[(ENABLE, "true")]).await;
    queue.wait_for_progress(&[(3, 0)]).await;
    let letters = letters(&mut queue).await;
    assert!(
        letters[0].starts_with("rejected Some(5) topic=t partition=0 offset=1 "),
        "{letters:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_late_accept_of_a_dead_letter_is_not_confirmed() {
    let mut queue = filled("", 1).await;
    create_with(&mut queue.admin, "dlq.t", &[(ENABLE, "true")]).await;
    queue.set(TOPIC_NAME, "dlq.t").await;
    queue.set("share.delivery.count.limit", "2").await;
    queue.set("share.record.lock.duration.ms", "1000").await;
    let mut worker = queue.join("a").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 1)]);
    queue.wait_for_metric("share_timed_out_records_total 1").await;
    assert_eq!(worker.fetch(1).await, [(0, 0, 2)]);
    queue.wait_for_progress(&[(1, 2)]).await;
    assert_eq!(worker.acknowledge(&[(0, 0, &[ACCEPT])]).await, ErrorCode::InvalidRecordState);
}
