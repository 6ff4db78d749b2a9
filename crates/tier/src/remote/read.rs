//! Reads cold records for a fetch, from the cache alone (TIER-13 to TIER-15).

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{LeaderEpoch, Offset};
use millrace_protocol::batch::batches;
use millrace_storage::AbortedTransaction;
use tokio::time::Instant;

use super::Remote;
use super::download::{Download, Miss, Pending};
use crate::cache::{Cache, Failure, Item, Purpose, State, Value};
use crate::core::{epochs, prefetch};
use crate::index::SegmentIndex;
use crate::manifest::{Manifest, RemoteSegment};
use crate::names::{ObjectKind, TierRef};
use crate::store::count;

/// What a fetch wants of a tier.
#[derive(Clone, Copy, Debug)]
pub struct ColdRequest {
    /// The first offset.
    pub from: Offset,
    /// No batch reaches beyond this offset.
    pub upper: Offset,
    /// The reader gets the records from here on from the local log, so none is read ahead.
    pub local_start: Offset,
    /// The most bytes of batches.
    pub max_bytes: usize,
    /// Whether the first batch is returned even if it is larger.
    pub at_least_one: bool,
    /// Whether the reader needs the aborted transactions.
    pub read_committed: bool,
    /// The leader epoch of the record before `from`, as the reader knows it (KIP-320).
    pub last_fetched_epoch: Option<LeaderEpoch>,
}

/// What a fetch finds.
#[derive(Debug)]
pub enum ColdRead {
    /// Runs of whole batches of one segment, and the aborted transactions in them. There are none if
    /// the request has no room.
    Batches(Vec<Bytes>, Vec<AbortedTransaction>),
    /// The reader has records that the log has lost: the last common epoch, and its end.
    Diverging(LeaderEpoch, Offset),
    /// The tier ends at the requested offset or before.
    Beyond,
    /// The records are on their way.
    Pending(Pending),
    /// An object is missing or damaged, or the store has failed for too long.
    Failed(Failure),
}

/// The batches that a read has taken so far.
struct Taken {
    parts: Vec<Bytes>,
    bytes: usize,
    next: Offset,
}

impl Taken {
    /// Takes the wanted batches of a block. Returns whether it has taken the last one.
    fn add(&mut self, block: &Bytes, request: &ColdRequest) -> bool {
        let mut run = 0..0;
        for header in batches(block).map_while(|batch| batch.ok()?.header().ok()) {
            if header.next_offset() <= request.from {
                run = run.end + header.size..run.end + header.size;
                continue;
            }
            let is_forced = request.at_least_one && self.bytes == 0;
            let fits = is_forced || self.bytes + header.size <= request.max_bytes;
            if !fits || header.next_offset() > request.upper {
                break;
            }
            run.end += header.size;
            self.bytes += header.size;
            self.next = header.next_offset();
        }
        let is_used_up = run.end == block.len();
        // A small slice would keep its whole block in memory, beyond all budgets.
        if run.len() >= block.len() / 2 {
            self.parts.push(block.slice(run));
        } else if !run.is_empty() {
            self.parts.push(Bytes::copy_from_slice(&block[run]));
        }
        is_used_up
    }
}

fn block_item(tier: &TierRef, segment: &RemoteSegment, number: usize) -> Item {
    Item::of(tier, segment.index, ObjectKind::Part, number)
}

/// The download of block `first` and the absent blocks behind it, until there are `wanted` bytes.
fn blocks_from(
    cache: &Cache,
    now: Instant,
    tier: &TierRef,
    segment: &RemoteSegment,
    index: &Arc<SegmentIndex>,
    first: usize,
    wanted: usize,
) -> Download {
    let is_absent = |number| cache.state(&block_item(tier, segment, number), now).is_none();
    let numbers = prefetch::request(&index.blocks, first, wanted, &is_absent);
    Download::Blocks(segment.clone(), index.clone(), numbers)
}

impl Remote {
    /// Never waits. What the cache lacks begins to download.
    pub fn read(&self, tier: &TierRef, request: &ColdRequest) -> ColdRead {
        let now = self.0.host.clock.now();
        let is_final = |failure: &Failure| {
            failure.error.is_of_object() || now - failure.since >= self.0.options.patience
        };
        match self.try_read(tier, request) {
            Ok(read) => read,
            // A reader waits for a new look at an object, which may have been restored.
            Err(Miss::Waiting(_, Some(failure)))
                if is_final(&failure) && !failure.error.is_of_object() =>
            {
                ColdRead::Failed(failure)
            }
            Err(Miss::Waiting(pending, _)) => ColdRead::Pending(pending),
            Err(Miss::Failed(failure)) if is_final(&failure) => ColdRead::Failed(failure),
            Err(Miss::Failed(failure)) => ColdRead::Pending(Pending::Until(failure.retry_at)),
        }
    }

    fn try_read(&self, tier: &TierRef, request: &ColdRequest) -> Result<ColdRead, Miss> {
        let manifest = self.look_at_manifest(tier)?;
        if let Some(epoch) = request.last_fetched_epoch
            && let Some((known, end)) = epochs::end_of(&manifest.epochs, epoch, tier.pointer.start)
            && (known < epoch || end < request.from)
        {
            return Ok(ColdRead::Diverging(known, end));
        }
        let Some(segment) = manifest.segments_from(request.from).first() else {
            return Ok(ColdRead::Beyond);
        };
        let index = self.look_at_index(tier, segment)?;
        let first = index.block_at(request.from).expect("an index ends with its segment");
        let mut taken = Taken { parts: Vec::new(), bytes: 0, next: request.from };
        let mut block = self.look_at_block(tier, segment, &index, first, request.max_bytes)?;
        for number in first.. {
            let before = taken.bytes;
            let is_used_up = taken.add(&block, request);
            let now = self.0.host.clock.now();
            let mut cache = self.0.cache.lock();
            if taken.bytes > before {
                cache.touch(&block_item(tier, segment, number), now);
            }
            match cache.state(&block_item(tier, segment, number + 1), now) {
                Some(State::Ready(Value::Bytes(next))) if is_used_up => block = next.clone(),
                _ => break,
            }
        }
        if taken.bytes == 0 {
            return Ok(ColdRead::Batches(Vec::new(), Vec::new()));
        }
        count(&self.0.store.counters.cache_hits, 1);
        let offsets = request.from..taken.next;
        let window = self.0.readers.lock().note(tier.id, offsets.clone(), taken.bytes);
        self.read_ahead(tier, &manifest, taken.next, request.local_start, window);
        let aborted = if request.read_committed { index.aborted_in(offsets) } else { Vec::new() };
        Ok(ColdRead::Batches(taken.parts, aborted))
    }

    /// A block, which does not count as read yet. A download takes `wanted` bytes.
    pub(super) fn look_at_block(
        &self,
        tier: &TierRef,
        segment: &RemoteSegment,
        index: &Arc<SegmentIndex>,
        number: usize,
        wanted: usize,
    ) -> Result<Bytes, Miss> {
        let item = block_item(tier, segment, number);
        let download =
            |cache: &Cache, now| blocks_from(cache, now, tier, segment, index, number, wanted);
        match self.look(tier, item, false, &download)? {
            Value::Bytes(block) => Ok(block),
            _ => unreachable!("an item's kind decides its value"),
        }
    }

    /// Begins the downloads for the `window` bytes behind `from`, as far as memory and turns allow.
    fn read_ahead(
        &self,
        tier: &TierRef,
        manifest: &Manifest,
        from: Offset,
        local_start: Offset,
        window: usize,
    ) {
        let now = self.0.host.clock.now();
        let mut started = Vec::new();
        let mut cache = self.0.cache.lock();
        let mut begin = |cache: &mut Cache, download| {
            let reserved = self.reserve(cache, tier, download, Purpose::Prefetch, now);
            reserved.map(|reserved| started.push(reserved)).is_some()
        };
        let mut left = window;
        'segments: for segment in manifest.segments_from(from) {
            if left == 0 || segment.base >= local_start {
                break;
            }
            let state = cache.state(&Item::of(tier, segment.index, ObjectKind::Index, 0), now);
            let Some(State::Ready(Value::Index(index))) = state.cloned() else {
                if state.is_none() && !begin(&mut cache, Download::Index(segment.clone())) {
                    break;
                }
                left = left.saturating_sub(usize::try_from(segment.bytes).unwrap_or(usize::MAX));
                continue;
            };
            for number in index.block_at(from).unwrap_or(usize::MAX)..index.blocks.len() {
                if left == 0 || index.blocks[number].base >= local_start {
                    break 'segments;
                }
                left = left.saturating_sub(index.blocks[number].bytes as usize);
                if cache.state(&block_item(tier, segment, number), now).is_none() {
                    let blocks = blocks_from(&cache, now, tier, segment, &index, number, window);
                    if !begin(&mut cache, blocks) {
                        break 'segments;
                    }
                }
            }
        }
        drop(cache);
        started.into_iter().for_each(|reserved| self.start(tier, reserved));
    }
}
