//! Look-up by key in a tier, with and without key indexes.

use millrace_model::{ProducerEpoch, Sequence};
use millrace_storage::{KeyIndexBuilder, KeySearch, LookUpBudget, key_fingerprint};
use tokio::time::Instant;

use super::*;

const KEYS: i64 = 23;

/// Batches of two records, whose keys repeat. Those within [`ABORTED`] belong to it.
struct Keyed;

fn key_at(offset: i64) -> Bytes {
    format!("key-{}", offset % KEYS).into()
}

fn is_aborted(offset: i64) -> bool {
    (36..44).contains(&offset)
}

impl Source for Keyed {
    fn batches<'a>(&'a self, offsets: Range<Offset>, _: &'a Tasks) -> Reading<'a, Vec<Bytes>> {
        let base = offsets.start.get() / 2 * 2;
        let options = BatchOptions { transactional: is_aborted(base), ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        if is_aborted(base) {
            builder.number(ABORTED.producer, ProducerEpoch(0), Sequence(0));
        }
        (base..base + 2).for_each(|at| builder.push(time_of(at), Some(&key_at(at)), None, &[]));
        let mut batch = builder.build().unwrap();
        stamp(&mut batch, Offset(base), EPOCH);
        Box::pin(async move { Ok(vec![batch.freeze()]) })
    }

    fn aborted(&self, offsets: Range<Offset>) -> Reading<'_, Vec<AbortedTransaction>> {
        NUMBERS.aborted(offsets)
    }

    fn producers(&self, at: Offset) -> Reading<'_, Bytes> {
        NUMBERS.producers(at)
    }
}

async fn keyed(is_indexed: bool) -> Bench {
    let mut bench = Bench::new(SMALL).await;
    bench.restart(Some(FIRST_KEY));
    let topic = bench.tier.id.topic.0;
    let attachment =
        || is_indexed.then(|| Box::new(KeyIndexBuilder::new(topic)) as Box<dyn Attachment>);
    let mut draft = bench.draft().await;
    let segments = [0..40, 40..60, 60..200].map(|range| Offset(range.start)..Offset(range.end));
    draft.upload(&Keyed, &segments, &attachment).await.unwrap();
    bench.commit(draft).await;
    bench.restart(Some(FIRST_KEY));
    bench
}

/// The offsets of a key, found in steps that each stop as early as they can, and the bytes read.
async fn offsets_of(bench: &Bench, key: Bytes, oldest_first: bool) -> (Vec<i64>, u64) {
    let mut search = KeySearch::new(key, oldest_first, bench.tier.pointer.start..Offset(200), 100);
    while !search.offsets.is_empty() {
        let all = std::sync::Arc::new(|batches| batches);
        let before = search.offsets.clone();
        let mut budget = LookUpBudget::default();
        let now = Instant::now();
        bench
            .remote
            .look_up(&bench.tier, Offset(200), all, &mut search, &mut budget, now)
            .await
            .unwrap();
        assert_ne!(search.offsets, before);
    }
    (search.found.iter().map(|record| record.offset.get()).collect(), search.read_bytes)
}

async fn assert_finds_all(bench: &Bench) {
    for number in 0..KEYS {
        let kept = bench.tier.pointer.start.get()..200;
        let mut expected =
            Vec::from_iter(kept.filter(|at| at % KEYS == number && !is_aborted(*at)));
        assert_eq!(offsets_of(bench, key_at(number), true).await.0, expected);
        expected.reverse();
        assert_eq!(offsets_of(bench, key_at(number), false).await.0, expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_look_up_finds_the_committed_records_from_the_start_on() {
    for is_indexed in [false, true] {
        let mut bench = keyed(is_indexed).await;
        assert_finds_all(&bench).await;
        bench.tier.pointer.start = Offset(47);
        assert_finds_all(&bench).await;
        let (found, read_bytes) = offsets_of(&bench, "absent".into(), false).await;
        assert!(found.is_empty());
        assert_eq!(read_bytes < 1_000, is_indexed, "{read_bytes}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_or_damaged_key_index_changes_no_answer() {
    let mut bench = keyed(true).await;
    let segments = bench.remote.manifest(&bench.tier).await.unwrap().segments.clone();
    let absent = [key_fingerprint(bench.tier.id.topic.0, b"absent")];
    let present = [absent[0], key_fingerprint(bench.tier.id.topic.0, &key_at(38))];
    assert!(!bench.remote.may_hold_any(&bench.tier, &segments[0], &absent).await);
    assert!(bench.remote.may_hold_any(&bench.tier, &segments[0], &present).await);
    for (segment, content) in segments.iter().zip([None, Some(Bytes::from(vec![1; 500]))]) {
        let key = object_key(&bench.tier.prefix, segment.index, ObjectKind::Attached);
        bench.bucket.set_object(&key, content);
    }
    bench.restart(Some(FIRST_KEY));
    assert!(bench.remote.may_hold_any(&bench.tier, &segments[0], &absent).await);
    assert_finds_all(&bench).await;
}
