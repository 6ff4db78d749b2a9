//! Reads a tier backwards, for a search for the newest record of a key.

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::Offset;
use millrace_storage::AbortedTransaction;

use super::Remote;
use crate::error::TierError;
use crate::limits::MAX_REQUEST_BYTES;
use crate::manifest::{Manifest, RemoteSegment};
use crate::names::TierRef;

/// The segments of a tier from the newest to the oldest, and the blocks of each in the same order.
pub struct Scan {
    remote: Remote,
    tier: TierRef,
    manifest: Arc<Manifest>,
    /// The place of the current segment; the number of segments to read before the first.
    segment: usize,
    /// Blocks that begin here or later are read, or are not wanted.
    below: Offset,
    has_begun: bool,
}

/// Whole batches in the order of the log. Some may lie outside of the wanted offsets.
pub struct ScannedBlock {
    /// The batches.
    pub batches: Bytes,
    /// The aborted transactions that overlap them.
    pub aborted: Vec<AbortedTransaction>,
}

impl Remote {
    /// Begins a scan of the offsets from the tier's start to before `below`.
    pub async fn newest_first(&self, tier: &TierRef, below: Offset) -> Result<Scan, TierError> {
        let manifest = self.manifest(tier).await?;
        let segment = manifest.segments.partition_point(|segment| segment.base < below);
        Ok(Scan {
            remote: self.clone(),
            tier: tier.clone(),
            manifest,
            segment,
            below,
            has_begun: false,
        })
    }
}

impl Scan {
    /// Goes to the newest segment at first, and then to the one before the current.
    pub fn next_segment(&mut self) -> Option<RemoteSegment> {
        self.has_begun = false;
        self.segment = self.segment.checked_sub(1)?;
        let segment = &self.manifest.segments[self.segment];
        self.has_begun = segment.end > self.tier.pointer.start;
        self.has_begun.then(|| segment.clone())
    }

    /// The current segment's newest block that has not been read; `None` if none is left.
    pub async fn next_block(&mut self) -> Result<Option<ScannedBlock>, TierError> {
        if !self.has_begun {
            return Ok(None);
        }
        let segment = &self.manifest.segments[self.segment];
        let index = self.remote.index(&self.tier, segment).await?;
        let unread = index.blocks.partition_point(|block| block.base < self.below);
        let is_kept = |number: &usize| index.blocks[*number].end > self.tier.pointer.start;
        let Some(number) = unread.checked_sub(1).filter(is_kept) else { return Ok(None) };
        let block = index.blocks[number];
        let before = MAX_REQUEST_BYTES.saturating_sub(block.bytes as usize);
        let batches = self.remote.block_after(&self.tier, segment, number, before).await?;
        self.below = block.base;
        Ok(Some(ScannedBlock { batches, aborted: index.aborted_in(block.base..block.end) }))
    }
}
