//! Fetches, searches and the cache.

use futures::future::join_all;
use millrace_objects::ObjectError;
use tokio::time::Instant;

use super::*;

#[tokio::test(start_paused = true)]
async fn every_offset_is_read_back_with_any_limit() {
    for keys in [None, Some(FIRST_KEY)] {
        let bench = Bench::filled(keys).await;
        for (from, max_bytes) in [(51, 1), (0, 300), (39, 1 << 20), (99, 0)] {
            let read = bench.read_from(from, max_bytes).await.unwrap();
            assert_eq!(read, NUMBERS.between(from / 2 * 2..100), "{from}");
        }
        let bounded = ColdRequest { upper: Offset(4), ..bench.request(0, 1 << 20) };
        let ColdRead::Batches(parts, _) = bench.fetch(bounded).await else { panic!("no batches") };
        assert_eq!(parts.concat(), NUMBERS.between(0..4));
    }
}

#[tokio::test(start_paused = true)]
async fn both_segments_name_a_transaction_that_spans_them() {
    let bench = Bench::filled(None).await;
    for (from, is_named) in [(34, false), (36, true), (40, true), (44, true), (46, false)] {
        let read = bench.fetch(bench.request(from, 1)).await;
        let ColdRead::Batches(_, aborted) = read else { panic!("no batches") };
        assert_eq!(aborted, Vec::from_iter(is_named.then_some(ABORTED)), "{from}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_reader_diverges_only_beyond_the_end_of_its_epoch() {
    let bench = Bench::filled(None).await;
    let after =
        |from| ColdRequest { last_fetched_epoch: Some(LeaderEpoch(1)), ..bench.request(from, 1) };
    assert!(matches!(bench.fetch(after(40)).await, ColdRead::Batches(..)));
    assert!(matches!(
        bench.fetch(after(42)).await,
        ColdRead::Diverging(LeaderEpoch(1), Offset(40))
    ));
}

#[tokio::test(start_paused = true)]
async fn searches_by_time_leave_out_deleted_records() {
    let mut bench = Bench::filled(None).await;
    let all = Offset(100);
    for (start, time, first, largest) in
        [(0, 1_050, 7, 5_000), (7, 0, 7, 5_000), (9, 1_050, 50, 1_099), (9, 0, 9, 1_099)]
    {
        bench.tier.pointer.start = Offset(start);
        let found = bench.remote.offset_for_timestamp(&bench.tier, Timestamp(time), all).await;
        assert_eq!(
            found,
            Ok(Some((Offset(first), time_of(first), LeaderEpoch(first as i32 / 20))))
        );
        assert_eq!(bench.remote.max_timestamp(&bench.tier, all).await, Ok(Timestamp(largest)));
    }
    assert_eq!(
        bench.remote.offset_for_timestamp(&bench.tier, Timestamp(1_100), all).await,
        Ok(None)
    );
}

#[tokio::test(start_paused = true)]
async fn a_dead_store_fails_a_reader_only_after_the_patience_and_never_for_good() {
    let bench = Bench::filled(None).await;
    bench.bucket.set_faults(Faults { is_dead: true, ..Faults::default() });
    let began = Instant::now();
    let error = bench.read_from(0, 1).await.unwrap_err();
    assert!(matches!(error, TierError::Store(ObjectError::Unavailable(_))), "{error}");
    assert!(began.elapsed() >= SMALL.patience);
    assert_eq!(bench.remote.store().health.problems(Duration::MAX).len(), 1);

    bench.bucket.set_faults(Faults::default());
    tokio::time::sleep(Duration::from_secs(60)).await;
    assert_eq!(bench.read_from(0, 1_000).await.unwrap(), NUMBERS.between(0..100));
    assert!(bench.remote.store().health.problems(Duration::MAX).is_empty());
}

#[tokio::test(start_paused = true)]
async fn an_object_is_missing_only_from_a_store_with_the_identity() {
    let mut bench = Bench::filled(None).await;
    bench.bucket.set_object("home/t/0/9-1.log", None);
    let error = bench.read_from(0, 1).await.unwrap_err();
    assert!(matches!(&error, TierError::Missing(why) if why.contains("9-1.log")), "{error}");
    assert_eq!(bench.remote.store().health.unreadable(&|_| true).len(), 1);
    assert_eq!(bench.read_from(40, 1).await.unwrap(), NUMBERS.between(40..100));

    bench.restart(None);
    bench.bucket.set_object("home/identity", None);
    let error = bench.read_from(0, 1).await.unwrap_err();
    assert!(matches!(error, TierError::Store(ObjectError::WrongBucket(_))), "{error}");
    assert!(Draft::begin(&bench.remote, &bench.tier, EPOCH, TopicFacts::default()).await.is_err());
}

#[tokio::test(start_paused = true)]
async fn a_damaged_object_is_reported_until_its_block_is_read_well() {
    let bench = Bench::filled(None).await;
    let reported = || bench.remote.store().health.unreadable(&|_| true).len();
    let key = "home/t/0/9-1.log";
    let whole = bench.bucket.object(key).unwrap();
    bench.bucket.set_object(key, Some([&[1][..], &whole[1..]].concat().into()));
    assert!(matches!(bench.read_from(0, 1).await, Err(TierError::Damaged(_))));
    assert_eq!(bench.read_from(10, 1).await.unwrap(), NUMBERS.between(10..100));
    assert_eq!(reported(), 1);
    bench.bucket.set_object(key, Some(whole));
    tokio::time::sleep(SMALL.retry_pause).await;
    assert_eq!(bench.read_from(0, 1).await.unwrap(), NUMBERS.between(0..100));
    assert_eq!(reported(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_manifest_that_is_larger_than_the_cache_does_not_starve_its_reader() {
    let mut bench = Bench::new(Options { cache_bytes: 4_000, ..SMALL }).await;
    bench.upload(&NUMBERS, &Vec::from_iter((0..=100).step_by(2))).await;
    bench.restart(None);
    let read = tokio::time::timeout(Duration::from_secs(600), bench.read_from(0, 1)).await;
    assert_eq!(read.unwrap().unwrap(), NUMBERS.between(0..100));
}

const LARGE: Options = Options { part_bytes: 16 << 20, block_bytes: 256 << 10, ..SMALL };

#[tokio::test(start_paused = true)]
async fn one_reader_is_not_bound_by_the_latency_of_the_store() {
    let mut bench = Bench::new(Options { cache_bytes: 256 << 20, ..LARGE }).await;
    bench.upload(&Numbers(120_000), &[0, 400, 800, 1_200]).await;
    bench.restart(None);
    bench.delay(50);
    let began = Instant::now();
    bench.fetch(bench.request(0, 1 << 20)).await;
    assert!(began.elapsed() < Duration::from_millis(300));
    let bytes = bench.read_from(0, 1 << 20).await.unwrap().len();
    let rate = bytes as f64 / began.elapsed().as_secs_f64();
    assert!(rate > 200e6, "{rate} bytes a second");
    let downloaded = &bench.remote.store().counters.fetch_bytes;
    assert!(downloaded.load(std::sync::atomic::Ordering::Relaxed) < bytes as u64 * 101 / 100);
}

#[tokio::test(start_paused = true)]
async fn many_readers_finish_within_a_small_cache() {
    let mut bench = Bench::new(LARGE).await;
    let numbers = Numbers(40_000);
    bench.upload(&numbers, &[0, 50, 100]).await;
    bench.restart(None);
    bench.delay(50);
    let reader = async |from: i64| {
        assert!(bench.read_from(from, 300_000).await.unwrap() == numbers.between(from..100));
    };
    let watcher = async {
        loop {
            assert!(bench.remote.cached_bytes() <= LARGE.cache_bytes * 5 / 4);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::select! {
        biased;
        _ = join_all((0..100).step_by(10).map(&reader)) => {}
        () = watcher => {}
        () = tokio::time::sleep(Duration::from_secs(60)) => panic!("the readers starve"),
    }
}

#[tokio::test(start_paused = true)]
async fn a_download_outlives_its_fetch_unless_the_partition_is_forgotten() {
    let bench = Bench::filled(None).await;
    bench.delay(1_000);
    for is_forgotten in [true, false] {
        assert!(matches!(
            bench.remote.read(&bench.tier, &bench.request(0, 1)),
            ColdRead::Pending(_)
        ));
        if is_forgotten {
            bench.remote.forget(bench.tier.id);
        }
        tokio::time::sleep(Duration::from_secs(2)).await;
        assert_eq!(bench.remote.cached_manifest(&bench.tier).is_none(), is_forgotten);
    }
}

#[tokio::test(start_paused = true)]
async fn downloads_keep_to_the_rate() {
    let bench = Bench::filled(None).await;
    bench.remote.set_limits(10, u64::MAX, 500);
    let began = Instant::now();
    let bytes = bench.read_from(0, 1).await.unwrap().len();
    assert!(began.elapsed().as_secs() >= (bytes as u64 - 1_400) / 500, "{:?}", began.elapsed());
}
