//! Uploads, cleaning, keys and rewriting.

use std::sync::Arc;

use super::*;
use crate::limits::ATTACHED_PIECE_BYTES;

#[tokio::test(start_paused = true)]
async fn the_pointer_follows_uploads_and_the_log_start() {
    let mut bench = Bench::new(SMALL).await;
    bench.upload(&NUMBERS, &[11, 40]).await;
    bench.upload(&NUMBERS, &[40, 60]).await;
    let Tier { start, end, end_epoch, bytes, expires_from, .. } = bench.tier.pointer;
    assert_eq!((start, end, end_epoch), (Offset(11), Offset(60), LeaderEpoch(2)));
    assert_eq!((bytes, expires_from), (NUMBERS.between(10..60).len() as u64, time_of(39)));
    let manifest = bench.remote.manifest(&bench.tier).await.unwrap();
    let snapshot = bench.remote.snapshot(&bench.tier, &manifest).await.unwrap();
    assert_eq!(snapshot.unwrap(), "producers at 60");

    bench.tier.pointer.start = Offset(45);
    bench.commit(bench.draft().await).await;
    assert_eq!(bench.tier.pointer.bytes, NUMBERS.between(40..60).len() as u64);
    assert_eq!(bench.tier.pointer.cleaned, Offset(45));
    bench.assert_holds_only_what_is_named().await;

    bench.tier.pointer = Tier { start: Offset(70), end: Offset(70), ..bench.tier.pointer };
    bench.commit(bench.draft().await).await;
    assert_eq!(bench.bucket.content().len(), 3, "the identity, an empty manifest and its spare");
}

#[tokio::test(start_paused = true)]
async fn plain_and_sealed_segments_mix_and_a_rotation_writes_only_a_manifest() {
    let mut bench = Bench::new(SMALL).await;
    bench.upload(&NUMBERS, &[0, 40]).await;
    bench.restart(Some(FIRST_KEY));
    bench.upload(&NUMBERS, &[40, 60]).await;
    assert!(bench.has_text("value-0039") && !bench.has_text("value-004"));
    assert!(!bench.has_text("producers"));
    assert_eq!(bench.tier.pointer.key, key_tag("one"));

    bench.restart(Some(&format!("{SECOND_KEY}\n{FIRST_KEY}")));
    let writes = bench.bucket.counts().writes;
    bench.commit(bench.draft().await).await;
    assert_eq!(
        (bench.bucket.counts().writes, bench.tier.pointer.key),
        (writes + 2, key_tag("two"))
    );
    bench.restart(Some(SECOND_KEY));
    assert_eq!(bench.read_from(0, 500).await.unwrap(), NUMBERS.between(0..60));

    for keys in [None, Some(FIRST_KEY)] {
        bench.restart(keys);
        let error = bench.remote.manifest(&bench.tier).await.unwrap_err();
        assert!(matches!(&error, TierError::NoKey(why) if why.contains("key two")), "{error}");
    }
}

/// Attaches the batches, 100 times over.
struct Copies(Vec<u8>);

impl Attachment for Copies {
    fn add(&mut self, batches: &[u8]) {
        self.0.extend_from_slice(batches);
    }

    fn finish(self: Box<Self>) -> Option<Bytes> {
        Some(self.0.repeat(100).into())
    }
}

fn copies() -> Option<Box<dyn Attachment>> {
    Some(Box::new(Copies(Vec::new())))
}

#[tokio::test(start_paused = true)]
async fn an_attached_object_is_read_in_any_range() {
    for keys in [None, Some(FIRST_KEY)] {
        let mut bench = Bench::new(SMALL).await;
        bench.restart(keys);
        let mut draft = bench.draft().await;
        draft.upload(&NUMBERS, &[Offset(0)..Offset(40)], &copies).await.unwrap();
        bench.commit(draft).await;
        assert_eq!(bench.has_text("value-"), keys.is_none());
        let whole = NUMBERS.between(0..40).repeat(100);
        let segment = &bench.remote.manifest(&bench.tier).await.unwrap().segments[0];
        let piece = ATTACHED_PIECE_BYTES;
        for (from, to) in [(piece - 1, piece + 1), (5, 6), (piece, 2 * piece), (0, usize::MAX)] {
            let read = bench.remote.attached(&bench.tier, segment, from as u64..to as u64).await;
            assert!(read.unwrap() == whole[from..to.min(whole.len())], "{from}");
        }
    }
}

/// Empties the batch at this offset.
struct Without(i64);

impl BatchFilter for Without {
    fn may_change<'a>(
        &'a self,
        _: &'a Remote,
        _: &'a TierRef,
        _: &'a RemoteSegment,
    ) -> BoxFuture<'a, bool> {
        Box::pin(async { true })
    }

    fn filter(&self, batch: &[u8]) -> Result<Option<Bytes>, String> {
        Ok((headers(batch)[0].base_offset == Offset(self.0)).then(Bytes::new))
    }
}

#[tokio::test(start_paused = true)]
async fn a_filter_replaces_only_the_segments_that_it_changes() {
    let mut bench = Bench::filled(None).await;
    let before = bench.remote.manifest(&bench.tier).await.unwrap();
    let filter: Arc<dyn BatchFilter> = Arc::new(Without(58));
    let mut draft = bench.draft().await;
    let rewritten = draft.rewrite(Offset(0)..Offset(100), &filter, &copies).await.unwrap();
    assert_eq!(rewritten, (Rewritten { segments: 1, batches: 1, records: 2 }, None));
    bench.commit(draft).await;

    assert!(bench.has_text("value-0057") && !bench.has_text("value-0058"));
    bench.assert_holds_only_what_is_named().await;
    let after = bench.remote.manifest(&bench.tier).await.unwrap();
    let is_kept = |at: usize| before.segments[at].index == after.segments[at].index;
    assert_eq!([0, 1, 2].map(is_kept), [true, false, true]);
    let changed = &after.segments[1];
    assert_eq!((changed.max_timestamp, changed.expires_from), (time_of(57), time_of(59)));
    let read = headers(&bench.read_from(0, 500).await.unwrap());
    assert_eq!((read.len(), read[29].record_count), (50, 0));
    let (index, _) = read_segment("home/t/0/", changed, &|key| bench.bucket.object(key)).unwrap();
    assert_eq!(index.aborted, [ABORTED]);
}

#[tokio::test(start_paused = true)]
async fn a_lost_or_damaged_manifest_costs_no_record() {
    for content in [None, Some(Bytes::from_static(b"damaged"))] {
        let bench = Bench::filled(Some(FIRST_KEY)).await;
        let name = bench.tier.pointer.manifest.unwrap();
        bench
            .bucket
            .set_object(&object_key(&bench.tier.prefix, name, ObjectKind::Manifest), content);
        assert_eq!(bench.read_from(0, 500).await.unwrap(), NUMBERS.between(0..100));
    }
}

#[tokio::test(start_paused = true)]
async fn a_sealed_manifest_shows_no_checksum_of_records() {
    let mut bench = Bench::filled(Some(FIRST_KEY)).await;
    bench.restart(Some(FIRST_KEY));
    let manifest = bench.remote.manifest(&bench.tier).await.unwrap();
    assert!(manifest.segments.iter().all(|segment| segment.index_checksum == 0));
    assert_eq!(manifest.snapshot.as_ref().unwrap().checksum, 0);
    assert_eq!(bench.read_from(0, 500).await.unwrap(), NUMBERS.between(0..100));
    assert_eq!(
        bench.remote.snapshot(&bench.tier, &manifest).await.unwrap().unwrap(),
        "producers at 100"
    );
}

#[tokio::test(start_paused = true)]
async fn a_plain_manifest_does_not_pass_for_a_sealed_one_with_the_same_checksum() {
    let mut bench = Bench::filled(None).await;
    bench.restart(Some(FIRST_KEY));
    bench.tier.pointer.key = key_tag("one");
    let error = bench.read_from(0, 500).await.unwrap_err();
    assert!(matches!(&error, TierError::Damaged(why) if why.contains("master key")), "{error}");
}

#[tokio::test(start_paused = true)]
async fn an_old_pointer_finds_the_newest_manifest_even_with_a_lost_part_and_can_cut_it_back() {
    let mut bench = Bench::new(SMALL).await;
    // The folder must fit the manifests, whose topic has no name here.
    bench.tier.prefix = "home/-id/0/".into();
    bench.upload(&NUMBERS, &[0, 40]).await;
    let old = bench.tier.clone();
    bench.upload(&NUMBERS, &[40, 60]).await;
    let mut unfinished = bench.draft().await;
    unfinished.upload(&NUMBERS, &[Offset(60)..Offset(100)], &|| None).await.unwrap();
    let last_part = unfinished.finish().await.unwrap().manifest.segments[2].parts[0];
    let mut listed: std::collections::BTreeSet<Object> =
        bench.bucket.content().keys().filter_map(|key| parse_key(key)).collect();
    listed.remove(&(last_part, ObjectKind::Part));

    let (newer, manifest) = bench.remote.newer_tier(&old, &listed).await.unwrap().unwrap();
    assert_eq!((newer.pointer.end, manifest.missing_among(&listed)), (Offset(100), 1));
    let elsewhere = TierRef { prefix: "home/-id/1/".into(), ..old.clone() };
    for (key, content) in bench.bucket.content() {
        bench.bucket.set_object(&key.replace("/0/", "/1/"), Some(content));
    }
    assert!(bench.remote.newer_tier(&elsewhere, &listed).await.unwrap().is_none());
    let header = bench.remote.header_at(&newer, &manifest, Offset(45)).await.unwrap();
    assert_eq!(header.unwrap().base_offset, Offset(44));

    bench.tier = newer;
    let mut draft = bench.draft().await;
    draft.cut_back_to(old.pointer, &NUMBERS).await.unwrap();
    bench.commit(draft).await;
    assert_eq!(bench.read_from(0, 500).await.unwrap(), NUMBERS.between(0..40));
    let manifest = bench.remote.manifest(&bench.tier).await.unwrap();
    assert_eq!(
        bench.remote.snapshot(&bench.tier, &manifest).await.unwrap().unwrap(),
        "producers at 40"
    );
}

#[tokio::test(start_paused = true)]
async fn the_progress_of_a_rewriting_outlasts_other_changes_until_it_is_dropped() {
    let task = millrace_model::Uuid::ONE;
    let mut bench = Bench::filled(None).await;
    let mut draft = bench.draft().await;
    assert_eq!(draft.progress(task), Offset(0));
    [10, 40].into_iter().for_each(|offset| draft.note_progress(task, Offset(offset)));
    bench.commit(draft).await;
    let other = bench.draft().await;
    bench.commit(other).await;
    assert_eq!(bench.remote.manifest(&bench.tier).await.unwrap().topic_settings().count(), 0);
    let mut draft = bench.draft().await;
    assert_eq!(draft.progress(task), Offset(40));
    draft.drop_progress(|_| true);
    assert_eq!(draft.progress(task), Offset(0));
}
