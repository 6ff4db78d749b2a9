//! A look-up by key goes on from the local log into the tier.

use millrace_protocol::batch::batches;
use millrace_protocol::messages::look_up_key_request::{LookUpKeyRequest, LookUpPartition};

use super::*;
use crate::look_up::{ask, newest, offsets, write};

/// Key `a` is at the offsets 0, 2, 4 and so on up to 18, and key `old` only at 1. Each batch of two
/// records fills a segment.
async fn keyed(is_indexed: &str) -> Tiered {
    // The records are of 1970. After a restart their age would close the active segment.
    let settings = [("millrace.key.index", is_indexed), ("segment.ms", "9000000000000")];
    let mut tiered = Tiered::start("", &settings).await;
    let value = "x".repeat(300);
    for other in ["old"].into_iter().chain(["b"; 9]) {
        write(&mut tiered.wire, "t", &[("a", Some(&value)), (other, Some(&value))]).await;
    }
    wait_for_local_start(&tiered.node, 18).await;
    tiered
}

async fn history(wire: &mut Wire, key: &'static str, oldest_first: bool) -> Vec<i64> {
    let mut all = Vec::new();
    let mut cursor = -1;
    loop {
        let partitions = vec![LookUpPartition::new(0, cursor)];
        let request =
            LookUpKeyRequest { oldest_first, max_records: 4, partitions, ..newest("t", key) };
        let page = ask(wire, &request).await;
        all.extend(offsets(&page));
        cursor = page.cursor;
        if page.is_complete {
            return all;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_history_spans_tier_and_log_and_indexes_go_along() {
    for is_indexed in ["false", "true"] {
        let mut tiered = keyed(is_indexed).await.restart().await;
        tiered.wait_until_tidy().await;
        let attached = tiered.bucket.content().into_keys().filter(|key| key.ends_with(".attached"));
        assert_eq!(attached.count(), if is_indexed == "true" { 9 } else { 0 });
        let wire = &mut tiered.wire;
        assert_eq!(history(wire, "a", true).await, Vec::from_iter((0..10).map(|n| 2 * n)));
        assert_eq!(history(wire, "a", false).await, Vec::from_iter((0..10).rev().map(|n| 2 * n)));
        let old = ask(wire, &newest("t", "old")).await;
        assert_eq!((offsets(&old), old.log_start_offset), (vec![1], 0));
        assert_eq!(old.scanned_bytes < 3_000, is_indexed == "true", "{}", old.scanned_bytes);
        assert_eq!(crate::records::delete(wire, 2, "t", 13).await, (0, 13));
        assert_eq!(history(wire, "a", true).await, [14, 16, 18]);
        assert!(history(wire, "old", false).await.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dead_store_fails_only_the_look_ups_that_need_it() {
    let mut tiered = keyed("true").await.restart().await;
    tiered.bucket.set_faults(Faults { is_dead: true, ..Faults::default() });
    assert_eq!(offsets(&ask(&mut tiered.wire, &newest("t", "a")).await), [18]);
    let failed = ask(&mut tiered.wire, &newest("t", "old")).await;
    assert_eq!(code(failed.error_code), ErrorCode::KafkaStorageError);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_erasure_hides_a_key_in_the_tier_too() {
    let mut tiered = keyed("true").await;
    open_erasure(&tiered.node, "a");
    assert_eq!(history(&mut tiered.wire, "a", true).await, [0; 0]);
    assert_eq!(history(&mut tiered.wire, "old", true).await, [1]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_open_erasure_keeps_a_key_of_the_tier_out_of_dead_letters() {
    let tiered = keyed("true").await;
    open_erasure(&tiered.node, "a");
    let id = id_of(&tiered.node);
    let broker = tiered.node.broker.node().broker();
    let replica = broker.replicas.awake(id).await.unwrap();
    let epoch = replica.offsets(None, false).unwrap().leader_epoch;
    let batch = broker.partitions.get(id).batch_at(&replica, epoch, Offset::ZERO).await;
    let batch = batch.unwrap().unwrap();
    let records = batches(&batch).next().unwrap().unwrap();
    let records = records.records(1 << 20).unwrap();
    let keys = Vec::from_iter(records.iter().map(|record| record.unwrap().key));
    assert_eq!(keys, [Some(&b"old"[..])]);
}
