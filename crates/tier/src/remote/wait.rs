//! Reads that wait for the store. Each makes one attempt.

use std::ops::Range;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};

use super::Remote;
use super::download::{Download, Miss};
use crate::cache::{Cache, Item, Value};
use crate::error::TierError;
use crate::index::SegmentIndex;
use crate::limits::{ATTACHED_PIECE_BYTES, MAX_DESCRIPTION_BYTES, MAX_REQUEST_BYTES};
use crate::manifest::{Manifest, RemoteSegment};
use crate::names::{ObjectKind, TierRef, object_key};

/// Looks into the cache until the item is there, or its download has failed.
async fn wait_for<T>(look: impl Fn() -> Result<T, Miss>) -> Result<T, TierError> {
    loop {
        let pending = match look() {
            Ok(value) => return Ok(value),
            Err(Miss::Failed(failure)) => return Err(failure.error),
            Err(Miss::Waiting(pending, _)) => pending,
        };
        pending.wait().await;
    }
}

impl Remote {
    /// The tier's manifest; an empty one if the pointer names none.
    pub async fn manifest(&self, tier: &TierRef) -> Result<Arc<Manifest>, TierError> {
        wait_for(|| self.look_at_manifest(tier)).await
    }

    /// The index of a segment of the tier.
    pub async fn index(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
    ) -> Result<Arc<SegmentIndex>, TierError> {
        wait_for(|| self.look_at_index(tier, segment)).await
    }

    /// The batches of a block, by its place in the segment's index.
    pub async fn block(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        block: usize,
    ) -> Result<Bytes, TierError> {
        self.block_after(tier, segment, block, 0).await
    }

    /// Like [`Remote::block`]. A download also takes up to `before` bytes of the blocks before it.
    pub(super) async fn block_after(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        block: usize,
        before: usize,
    ) -> Result<Bytes, TierError> {
        let index = self.index(tier, segment).await?;
        let Some(last) = index.blocks.get(block) else {
            return Err(TierError::Local(format!("the remote segment has no block {block}")));
        };
        let item = |number| Item::of(tier, segment.index, ObjectKind::Part, number);
        let download = |cache: &Cache, now| {
            let belongs = |number: &usize| {
                let earlier = &index.blocks[*number];
                earlier.part == last.part
                    && (last.position - earlier.position) as usize <= before
                    && cache.state(&item(*number), now).is_none()
            };
            let first = (0..block).rev().take_while(belongs).last().unwrap_or(block);
            Download::Blocks(segment.clone(), index.clone(), first..block + 1)
        };
        wait_for(|| self.look(tier, item(block), true, &download).map(into_bytes)).await
    }

    /// Some bytes of a segment's attached object. They are fewer if it ends before `range` does.
    pub async fn attached(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        range: Range<u64>,
    ) -> Result<Bytes, TierError> {
        let whole = ATTACHED_PIECE_BYTES as u64;
        let end = range.end.min(segment.attached_bytes);
        let pieces = end.div_ceil(whole) as usize;
        let item = |number| Item::of(tier, segment.index, ObjectKind::Attached, number);
        let mut content = BytesMut::new();
        let mut position = range.start;
        while position < end {
            let first = (position / whole) as usize;
            let download = |cache: &Cache, now| {
                let later = (first + 1..pieces).take(MAX_REQUEST_BYTES / ATTACHED_PIECE_BYTES - 1);
                let absent = later.take_while(|number| cache.state(&item(*number), now).is_none());
                Download::Pieces(segment.clone(), first..first + 1 + absent.count())
            };
            let look = || self.look(tier, item(first), true, &download).map(into_bytes);
            let piece = wait_for(look).await?;
            let start = first as u64 * whole;
            let until = (end - start).min(whole);
            content.extend_from_slice(&piece[(position - start) as usize..until as usize]);
            position = start + until;
        }
        Ok(content.freeze())
    }

    /// The state of the producers at the end of `manifest`, as in a `.snapshot` file (TIER-8).
    pub async fn snapshot(
        &self,
        tier: &TierRef,
        manifest: &Manifest,
    ) -> Result<Option<Bytes>, TierError> {
        let Some(snapshot) = &manifest.snapshot else { return Ok(None) };
        let object = (snapshot.name, ObjectKind::Snapshot);
        let key = object_key(&tier.prefix, object.0, object.1);
        let turn = self.0.misses.enter().await;
        let stored = self.0.store.read(&key, 0..MAX_DESCRIPTION_BYTES as u64).await;
        drop(turn);
        let content = stored.and_then(|stored| {
            let content = snapshot.seal.open(&tier.prefix, object, 0, &stored)?;
            if !snapshot.seal.is_sealed() && crc32c::crc32c(&content) != snapshot.checksum {
                return Err(TierError::damaged(&key, "its checksum does not match"));
            }
            Ok(content)
        });
        self.0.store.health.note_object(tier, object, content.as_ref().err());
        content.map(Some)
    }
}

fn into_bytes(value: Value) -> Bytes {
    match value {
        Value::Bytes(bytes) => bytes,
        _ => unreachable!("an item's kind decides its value"),
    }
}
