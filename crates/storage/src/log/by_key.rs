//! Leads a look-up through a log, by the key index where there is one.
//!
//! An index only says which batches to read. They are read and verified as for a consumer.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{Tasks, log_limited};
use millrace_model::{Offset, Uuid};

use super::Log;
use crate::batch::{self, Header};
use crate::error::ReadError;
use crate::key_format::entries::{Entries, Mark};
use crate::key_format::{key_fingerprint, short_hash};
use crate::keys::cache::Item;
use crate::keys::reading::MAX_RECENT_BYTES;
use crate::keys::search::{self, KeySearch, LookUpBudget};
use crate::segment_files::{KeyIndex, SegmentFiles};
use crate::segment_view::SegmentView;

/// Bytes of one read of a scan.
const SCAN_BYTES: u64 = 1 << 20;

/// What a read of a scan takes beyond its estimate.
const SCAN_MARGIN_BYTES: u64 = 32 << 10;

/// How often one request goes on after a log has changed under it, or has lacked an index of aborted
/// transactions. After that the client asks again.
const MAX_ROUNDS: usize = 64;

/// A look-up in one log.
pub struct LogSearch {
    /// The log.
    pub log: Arc<Log>,
    /// The search. It pauses where its next offset lies before the log's start.
    pub search: KeySearch,
    /// Why the search cannot go on.
    pub failure: Option<ReadError>,
}

/// Why a search has stopped before its end.
enum Stop {
    /// The aborted transactions of this segment must be loaded first.
    NeedsAborted(Arc<SegmentFiles>),
    Failed(ReadError),
}

impl From<ReadError> for Stop {
    fn from(error: ReadError) -> Stop {
        Stop::Failed(error)
    }
}

/// Goes on with each search until it is complete or must pause. Usually one call of a blocking thread
/// does all of them.
pub async fn look_up(
    tasks: &Tasks,
    mut searches: Vec<LogSearch>,
    budget: &mut LookUpBudget,
) -> Vec<LogSearch> {
    for _ in 0..MAX_ROUNDS {
        let mut left = *budget;
        let round = tasks.blocking(move || {
            let mut stops = Vec::new();
            let mut last = LastHash::default();
            let going = searches.iter_mut().enumerate().filter(|(_, one)| one.failure.is_none());
            for (place, LogSearch { log, search, .. }) in going {
                let hash = last.of(log.id().topic.0, &search.key);
                let stopped = Walk { log, search, budget: &mut left }.run(hash);
                stops.extend(stopped.err().map(|stop| (place, stop)));
            }
            (searches, left, stops)
        });
        let stops;
        (searches, *budget, stops) = round.await;
        if stops.is_empty() {
            break;
        }
        for (place, stop) in stops {
            let one = &mut searches[place];
            let outcome = match stop {
                Stop::NeedsAborted(segment) => one.log.load_txn_index(segment).await,
                Stop::Failed(error) => Err(error),
            };
            let is_final = |error: &ReadError| {
                !matches!(error, ReadError::Changed | ReadError::OutOfRange { .. })
            };
            one.failure = outcome.err().filter(is_final);
        }
    }
    searches
}

/// The hash of the last search's key. The searches of a request share one key, which may be long.
#[derive(Default)]
struct LastHash(Option<(Uuid, Bytes, u32)>);

impl LastHash {
    fn of(&mut self, topic: Uuid, key: &Bytes) -> u32 {
        self.0.take_if(|(other_topic, other, _)| {
            (*other_topic, other.as_ptr_range()) != (topic, key.as_ptr_range())
        });
        let hashed = || (topic, key.clone(), short_hash(key_fingerprint(topic, key)));
        self.0.get_or_insert_with(hashed).2
    }
}

/// A search at work, on a thread that may wait for the disk.
struct Walk<'a> {
    log: &'a Log,
    search: &'a mut KeySearch,
    budget: &'a mut LookUpBudget,
}

impl Walk<'_> {
    fn run(&mut self, hash: u32) -> Result<(), Stop> {
        while let Some(at) = self.next_offset() {
            let state = self.log.state();
            if at < state.log_start {
                break;
            }
            if at >= state.log_end {
                return Err(ReadError::Changed.into());
            }
            let place = state.floor(at);
            let segment = state.view(place);
            if at < segment.base() {
                self.search.pass(&(state.log_start..segment.base()));
                continue;
            }
            let end = state.segments.get(place + 1).map_or(state.log_end, |next| next.base);
            let all = segment.base().max(state.log_start)..end;
            let offsets = (end.get() - segment.base().get()).unsigned_abs();
            let density = Density { bytes: state.segments[place].size, offsets };
            let has_index = state.settings.key_index;
            drop(state);
            let unindexed =
                if has_index { self.use_index(&segment, hash, &all)? } else { Some(all.start) };
            if let Some(start) = unindexed {
                self.scan(start.max(all.start)..all.end, density)?;
            }
        }
        Ok(())
    }

    fn next_offset(&self) -> Option<Offset> {
        self.search.next_offset(self.budget)
    }

    /// Searches on by a segment's index, within `all` its offsets. If the index does not cover the next
    /// offset, returns where the rest of the segment begins.
    fn use_index(
        &mut self,
        segment: &SegmentView,
        hash: u32,
        all: &Range<Offset>,
    ) -> Result<Option<Offset>, Stop> {
        let index = segment.key_index(self.log.id().topic.0);
        let indexed = index.end(segment.base());
        while let Some(at) = self.next_offset().filter(|at| all.contains(at)) {
            let run = index.runs.get(index.runs.partition_point(|run| run.end.offset <= at));
            let (covered, batches) = if let Some(run) = run {
                let mut read = 0;
                let batches = index.batches_with(run, hash, &self.log.context.key_cache, &mut read);
                self.search.count_read(read, self.budget);
                let Some(batches) = batches else {
                    self.distrust(segment, &index);
                    return Ok(Some(all.start));
                };
                (run.offsets(), batches)
            } else {
                let Some(recent) = self.recent(segment, indexed) else {
                    return Ok(Some(indexed.offset));
                };
                if at >= recent.end.offset {
                    return Ok(Some(recent.end.offset));
                }
                (recent.offsets(), recent.batches_with(hash))
            };
            self.read_hits(covered.start.max(all.start)..covered.end, &batches)?;
        }
        Ok(None)
    }

    fn distrust(&self, segment: &SegmentView, index: &KeyIndex) {
        segment.files.distrust_key_index(index);
        self.log.call_indexer();
        if segment.files.check().is_ok() {
            log_limited!(info, self.log.id(), directory = %self.log.path().display(),
                base = %segment.base(), "a segment's key index cannot be used; rebuilding it. No record is affected");
        }
    }

    /// The entries of the written batches behind the last run; `None` if they are many, or damaged.
    fn recent(&mut self, segment: &SegmentView, indexed: Mark) -> Option<Arc<Entries>> {
        if segment.size > indexed.position + MAX_RECENT_BYTES {
            self.log.call_indexer();
            return None;
        }
        let cache = &self.log.context.key_cache;
        let place = (segment.files.number, indexed.position);
        let known = match cache.get(place) {
            Some(Item::Recent(known)) => known,
            _ => Arc::new(Entries::behind(indexed)),
        };
        if known.end.position >= segment.size || known.is_full() {
            return Some(known);
        }
        let mut longer = Entries::clone(&known);
        let unpacked = longer.read(self.log.id().topic.0, segment, MAX_RECENT_BYTES).ok()?;
        longer.pairs.shrink_to_fit();
        let longer = Arc::new(longer);
        cache.insert(place, Item::Recent(longer.clone()));
        self.search.count_read(longer.end.position - known.end.position + unpacked, self.budget);
        Some(longer)
    }

    /// Searches the batches with these base offsets. No other batch among `covered` has the key.
    fn read_hits(&mut self, covered: Range<Offset>, batches: &[Offset]) -> Result<(), Stop> {
        let mut has_read = false;
        for step in 0..batches.len() {
            let place = if self.search.oldest_first { step } else { batches.len() - 1 - step };
            let end = batches.get(place + 1).map_or(covered.end, |next| *next);
            let hit = batches[place].max(covered.start)..end;
            let from = hit.start.max(self.search.offsets.start);
            if from >= hit.end.min(self.search.offsets.end) {
                continue;
            }
            if has_read && self.next_offset().is_none() {
                return Ok(());
            }
            has_read = true;
            let (parts, generation) = self.read(from, 1)?;
            if !self.search_batches(&parts, &hit, generation)? {
                return Ok(());
            }
        }
        self.search.pass(&covered);
        Ok(())
    }

    /// Searches the next batches among `offsets`, which lie in one segment.
    fn scan(&mut self, offsets: Range<Offset>, density: Density) -> Result<(), Stop> {
        let start = offsets.start.max(self.search.offsets.start);
        let end = offsets.end.min(self.search.offsets.end);
        // A log is read forward only, so a search for the newest guesses where to begin.
        let guess = start.max(end.plus(-density.offsets_in(SCAN_BYTES * 3 / 4)));
        let mut from = if self.search.oldest_first { start } else { guess };
        while from < end {
            let estimate = density.bytes_of(end.get() - from.get()).saturating_mul(4) / 3;
            let (parts, generation) =
                self.read(from, estimate.min(SCAN_BYTES) + SCAN_MARGIN_BYTES)?;
            let first = parts.first().and_then(|part| batch::whole_batches(part).next());
            let last = parts.last().and_then(|part| batch::whole_batches(part).last());
            let reached = last.map_or(end, |(_, header)| header.next_offset());
            if self.search.oldest_first || reached >= end {
                let base = first.map_or(from, |(_, header)| header.base_offset);
                let covered = base.clamp(start, from)..reached;
                return self.search_batches(&parts, &covered, generation).map(drop);
            }
            self.search.count_read(parts.iter().map(|part| part.len() as u64).sum(), self.budget);
            from = reached.max(from.plus((end.get() - from.get()) / 2));
        }
        Ok(())
    }

    /// The batches from the one that holds `from` on, at least one, and the log's generation.
    fn read(&self, from: Offset, max_bytes: u64) -> Result<(Vec<Bytes>, u64), ReadError> {
        let plan = self.log.read(from, max_bytes as usize, Offset(i64::MAX), true)?;
        let generation = plan.generation;
        Ok((plan.load_verified_here()?, generation))
    }

    /// Returns whether the search has passed all of `covered`.
    fn search_batches(
        &mut self,
        parts: &[Bytes],
        covered: &Range<Offset>,
        generation: u64,
    ) -> Result<bool, Stop> {
        let log = self.log;
        self.search.search_with(parts, covered, self.budget, |header: &Header| {
            let from = header.base_offset;
            let to = header.next_offset();
            let mut aborted = Vec::new();
            match log.state().collect_aborted(generation, from, to, &mut aborted)? {
                Some(unread) => Err(Stop::NeedsAborted(unread)),
                None => Ok(search::is_aborted(header, &aborted)),
            }
        })
    }
}

/// How many bytes a segment has for how many offsets.
#[derive(Clone, Copy)]
struct Density {
    bytes: u64,
    offsets: u64,
}

impl Density {
    fn offsets_in(self, bytes: u64) -> i64 {
        let offsets = bytes.saturating_mul(self.offsets) / self.bytes.max(1);
        offsets.clamp(1, u32::MAX.into()).cast_signed()
    }

    fn bytes_of(self, offsets: i64) -> u64 {
        offsets.unsigned_abs().saturating_mul(self.bytes) / self.offsets.max(1)
    }
}
