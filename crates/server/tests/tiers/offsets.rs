//! ListOffsets, OffsetForLeaderEpoch, DeleteRecords and retention see tier and log as one.

use super::*;
use crate::records::{delete, end_of_epoch};

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn list_offsets_answers_from_tier_and_log() {
    let mut tiered = Tiered::start("", &[]).await;
    assert_eq!(tiered.offsets([-1, -2, -3, -4, -5, -6]).await, [0, 0, -1, 0, -1, -1]);
    tiered.produce(0..3).await;
    assert_eq!(tiered.offsets([-1, -2, -3, -4, -5, -6]).await, [3, 0, 0, 0, -1, 0]);
    let began = tiered.began;
    produce(&mut tiered.wire, "t", began + 1_000).await;
    tiered.produce(6..27).await;
    wait_for_local_start(&tiered.node, 24).await;
    assert_eq!(tiered.offsets([-1, -2, -3, -4, -5, -6]).await, [27, 0, 3, 24, 23, 24]);
    assert_eq!(tiered.offsets([0, began + 13, began + 1_001]).await, [0, 3, -1]);

    assert_eq!(delete(&mut tiered.wire, 2, "t", 7).await, (0, 7));
    assert_eq!(tiered.offsets([-2, -3, -4, -5]).await, [7, 24, 24, 23]);
    assert_eq!(tiered.offsets([0, began + 13, began + 22]).await, [7, 15, 24]);
    assert_eq!(code(tiered.fetch(6).await.error_code), ErrorCode::OffsetOutOfRange);
    assert_eq!(tiered.read_from(7).await, every_third(6..27));
    until(|| tiered.manifest().is_some_and(|(_, manifest)| manifest.segments.len() == 3)).await;
    tiered.wait_until_tidy().await;

    assert_eq!(delete(&mut tiered.wire, 2, "t", 25).await, (0, 25));
    assert_eq!(tiered.offsets([-2, -4, -5, -6]).await, [25, 25, -1, 25]);
    tiered.produce(27..33).await;
    wait_for_local_start(&tiered.node, 30).await;
    assert_eq!(tiered.read_from(25).await, every_third(24..33));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_epoch_that_only_the_tier_has_ends_where_it_did() {
    let mut tiered = Tiered::start("", &[]).await;
    tiered.produce(0..9).await;
    let (_, _, first) = tiered.list(-1, 0).await;
    let mut tiered = tiered.restart().await;
    tiered.produce(9..27).await;
    let (_, _, second) = tiered.list(-1, 0).await;
    wait_for_local_start(&tiered.node, 24).await;
    assert_eq!(tiered.list(-2, 0).await, (OK, 0, first));
    let mut tiered = tiered.restart().await;
    assert_eq!(end_of_epoch(&mut tiered.wire, "t", first).await, (0, first, 9));
    assert_eq!(end_of_epoch(&mut tiered.wire, "t", second).await, (0, second, 27));
    for (from, end_offset) in [(9, -1), (12, 9)] {
        let mut request = fetch_from(from);
        request.topics[0].partitions[0].last_fetched_epoch = first;
        assert_eq!(ask(&mut tiered.wire, &request).await.diverging_epoch.end_offset, end_offset);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn retention_counts_each_byte_once_and_goes_by_the_times_of_the_records() {
    let mut tiered = Tiered::start("", &[("local.retention.bytes", "-2")]).await;
    let old = tiered.began - 7_200_000;
    for _ in 0..3 {
        produce(&mut tiered.wire, "t", old).await;
    }
    tiered.produce(9..27).await;
    until(|| tiered.pointer().end.get() == 24).await;

    set(&tiered.node, &[("retention.ms", "3600000")]).await;
    until(|| tiered.pointer().cleaned.get() > 0).await;
    assert_eq!(tiered.pointer().start.get(), 6, "the second segment has a young record");

    // The tier has three segments, all of which are local too, and one batch follows them.
    let batch = tiered.pointer().bytes / 6;
    set(&tiered.node, &[("retention.bytes", &(5 * batch).to_string())]).await;
    until(|| tiered.pointer().cleaned.get() > 6).await;
    assert_eq!((tiered.pointer().start.get(), tiered.pointer().bytes), (12, 4 * batch));
    wait_for_local_start(&tiered.node, 12).await;
    tiered.wait_until_tidy().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn work_that_has_waited_does_not_apply_a_retention_that_was_taken_back() {
    let mut tiered = Tiered::filled("remote.log.manager.copier.thread.pool.size=1\n").await;
    // An upload of another topic holds the only turn.
    tiered.delay(600_000);
    create_with(&mut tiered.wire, "u", &TIERED).await;
    for _ in 0..3 {
        produce(&mut tiered.wire, "u", tiered.began).await;
    }
    until(|| tiered.report().lagging_partitions == 1).await;
    set(&tiered.node, &[("retention.ms", "1000")]).await;
    tiered.produce(27..39).await;
    until(|| tiered.report().lagging_partitions == 2).await;
    set(&tiered.node, &[("retention.ms", "-1")]).await;

    tiered.bucket.set_faults(Faults::default());
    let disable = [
        ("remote.storage.enable", 0, Some("false")),
        ("remote.log.delete.on.disable", 0, Some("true")),
    ];
    let answer = alter(&mut tiered.wire, false, &[(2, "u", &disable)]).await;
    assert!(answer[0].starts_with('0'), "{answer:?}");
    until(|| tiered.pointer().end.get() >= 30).await;
    assert_eq!(tiered.pointer().start.get(), 0);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn records_that_are_not_copied_expire_without_a_store() {
    let mut tiered = Tiered::start("", &[]).await;
    tiered.bucket.set_faults(Faults { fail_percent: 100, ..Faults::default() });
    let old = tiered.began - 7_200_000;
    for _ in 0..3 {
        produce(&mut tiered.wire, "t", old).await;
    }
    tiered.produce(9..15).await;
    set(&tiered.node, &[("retention.ms", "3600000")]).await;
    wait_for_local_start(&tiered.node, 6).await;
    assert_eq!(tiered.offsets([-2, -5]).await, [6, -1]);
    assert_eq!(tiered.read_from(6).await, every_third(6..15));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_segment_waits_for_the_lag_of_its_topic_and_an_idle_one_is_closed() {
    let lags = [
        ("remote.copy.lag.ms", "3600000"),
        ("remote.copy.lag.bytes", "1500"),
        ("local.retention.bytes", "-2"),
    ];
    let mut tiered = Tiered::start("", &lags).await;
    tiered.produce(0..21).await;
    until(|| tiered.pointer().end.get() > 0 && tiered.report().lag_bytes == 0).await;
    assert_eq!(tiered.pointer().end.get(), 6);
    set(&tiered.node, &[("remote.copy.lag.ms", "1000"), ("segment.ms", "100")]).await;
    until(|| tiered.pointer().end.get() == 21).await;
    assert_eq!(tiered.offsets([-5, -6]).await, [20, -1]);
}
