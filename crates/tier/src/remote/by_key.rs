//! Look-up by key in a tier. A remote segment's attached object is its key index; a segment without a
//! usable one is scanned.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use millrace_model::Offset;
use millrace_storage::{KeySearch, LookUpBudget, batches_by_index, key_fingerprint};
use tokio::time::Instant;

use super::Remote;
use crate::error::TierError;
use crate::limits::MAX_REQUEST_BYTES;
use crate::manifest::RemoteSegment;
use crate::names::TierRef;

/// A scan downloads so many blocks in one request, as far as they fit.
const BLOCKS_AT_ONCE: usize = 16;

/// Takes the records that a reader must not see out of whole batches. It may decompress.
pub type ReadFilter = Arc<dyn Fn(Bytes) -> Bytes + Send + Sync>;

/// A search at work in a tier.
struct Walk<'a> {
    remote: &'a Remote,
    tier: &'a TierRef,
    filter: ReadFilter,
    search: &'a mut KeySearch,
    budget: &'a mut LookUpBudget,
    deadline: Instant,
}

impl Remote {
    /// Goes on with a search for as long as its next offset lies in the tier and before `below`. It
    /// pauses soon after `deadline`.
    pub async fn look_up(
        &self,
        tier: &TierRef,
        below: Offset,
        filter: ReadFilter,
        search: &mut KeySearch,
        budget: &mut LookUpBudget,
        deadline: Instant,
    ) -> Result<(), TierError> {
        let manifest = self.manifest(tier).await?;
        let segments = &manifest.segments;
        search.offsets.start = search.offsets.start.max(tier.pointer.start);
        let mut walk = Walk { remote: self, tier, filter, search, budget, deadline };
        while let Some(at) = walk.search.next_offset(walk.budget).filter(|at| *at < below) {
            if at >= tier.pointer.end {
                return Err(TierError::Changed);
            }
            let place = segments.partition_point(|segment| segment.end <= at);
            match segments.get(place) {
                Some(segment) if segment.base <= at => walk.search_segment(segment).await?,
                // Compaction leaves gaps.
                next => {
                    let start =
                        place.checked_sub(1).map_or(Offset::ZERO, |last| segments[last].end);
                    walk.search.pass(&(start..next.map_or(tier.pointer.end, |next| next.base)));
                }
            }
            if walk.is_late() {
                break;
            }
        }
        Ok(())
    }

    /// Whether a remote segment may hold a record with one of these keys. It is false only if an
    /// intact key index says so.
    pub async fn may_hold_any(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        fingerprints: &[u64],
    ) -> bool {
        let (batches, _) = self.batches_with(tier, segment, fingerprints).await;
        batches.is_none_or(|batches| !batches.is_empty())
    }

    /// What a segment's key index says, if it has a usable one, and the bytes that were read of it.
    async fn batches_with(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        fingerprints: &[u64],
    ) -> (Option<Vec<Offset>>, u64) {
        let read_bytes = AtomicU64::new(0);
        let read = |range: Range<u64>| {
            read_bytes.fetch_add(range.end - range.start, Ordering::Relaxed);
            async move { self.attached(tier, segment, range).await.ok() }
        };
        let offsets = segment.base..segment.end;
        let batches = batches_by_index(tier.id.topic.0, fingerprints, offsets, read).await;
        (batches, read_bytes.load(Ordering::Relaxed))
    }
}

impl Walk<'_> {
    fn is_late(&self) -> bool {
        self.remote.0.host.clock.now() >= self.deadline
    }

    /// Searches at least one block of the segment with the next offset, or passes the segment.
    async fn search_segment(&mut self, segment: &RemoteSegment) -> Result<(), TierError> {
        let Walk { remote, tier, .. } = *self;
        let fingerprint = [key_fingerprint(tier.id.topic.0, &self.search.key)];
        let (hits, read_bytes) = remote.batches_with(tier, segment, &fingerprint).await;
        self.search.count_read(read_bytes, self.budget);
        if hits.as_ref().is_some_and(Vec::is_empty) {
            self.search.pass(&(segment.base..segment.end));
            return Ok(());
        }
        let index = remote.index(tier, segment).await?;
        let mut numbers: Vec<usize> = match &hits {
            Some(hits) => hits.iter().filter_map(|hit| index.block_at(*hit)).collect(),
            None => (0..index.blocks.len()).collect(),
        };
        let left = self.search.offsets.clone();
        numbers.dedup();
        numbers
            .retain(|at| index.blocks[*at].base < left.end && index.blocks[*at].end > left.start);
        if !self.search.oldest_first {
            numbers.reverse();
        }
        let mut downloaded = None;
        for number in numbers {
            let group = number / BLOCKS_AT_ONCE;
            if hits.is_none() && downloaded.replace(group) != Some(group) {
                let last = ((group + 1) * BLOCKS_AT_ONCE).min(index.blocks.len()) - 1;
                let first = &index.blocks[group * BLOCKS_AT_ONCE];
                let before = index.blocks[last].position.saturating_sub(first.position) as usize;
                // An error counts only in a block that the search comes to.
                let _ =
                    remote.block_after(tier, segment, last, before.min(MAX_REQUEST_BYTES)).await;
            }
            let covered = index.blocks[number].base..index.blocks[number].end;
            let block = remote.block(tier, segment, number).await?;
            let filter = self.filter.clone();
            let aborted = index.aborted_in(covered.clone());
            let placeholder = KeySearch::new(Bytes::new(), false, covered.clone(), 0);
            let mut search = std::mem::replace(self.search, placeholder);
            let mut budget = *self.budget;
            let searching = remote.0.host.tasks.blocking(move || {
                let parts = [filter(block)];
                let outcome = search.search_batches(&parts, &covered, &aborted, &mut budget);
                (search, budget, outcome)
            });
            let outcome;
            (*self.search, *self.budget, outcome) = searching.await;
            outcome.map_err(|error| TierError::Damaged(error.to_string()))?;
            if self.search.next_offset(self.budget).is_none() || self.is_late() {
                return Ok(());
            }
        }
        self.search.pass(&(segment.base..segment.end));
        Ok(())
    }
}
