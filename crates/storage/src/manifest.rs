//! The manifest: what a log consists of. `FILES.md` describes the file, and the order in which it is written.
//!
//! A batch names no partition, and its checksum covers neither its offset nor its leader epoch. So segment files
//! cannot show whether they are the ones that this log wrote. The manifest says what each of them must contain.

pub(crate) mod change;
pub(crate) mod codec;
pub(crate) mod file;

use std::ops::Range;

use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId};

use crate::batch::Header;

/// The state of one log, apart from its batches.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Manifest {
    pub(crate) id: PartitionId,
    /// The run of the node that made the last edit. See [`crate::OwnRuns`].
    pub(crate) run: u64,
    pub(crate) facts: LogFacts,
    /// The first offset of each leader epoch that has a batch.
    pub(crate) epochs: Vec<(LeaderEpoch, Offset)>,
    /// The segments, by rising base. There is at least one.
    pub(crate) segments: Vec<(Offset, SegmentEntry)>,
}

/// The numbers that a manifest holds for the log as a whole.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LogFacts {
    /// The log start. In a tiered log, this is the local start.
    pub(crate) start: Offset,
    /// Behind this offset, the batches leave no gap and lack no record.
    pub(crate) gaps_end: Offset,
    /// See [`crate::Log::dropped_end`].
    pub(crate) dropped_end: Offset,
    /// See [`crate::Log::compacted_end`].
    pub(crate) compacted_end: Offset,
    /// See [`crate::Log::note_match`].
    pub(crate) matched: Option<Matched>,
    /// The number of the last erasure that the log has been through.
    pub(crate) erasure: u32,
    /// From this offset on, the batches may not be the ones that this replica wrote. They must be fetched again.
    pub(crate) unproven_from: Option<Offset>,
    /// The random number that this log's entries in the journal have; 0 if none counts. A log gets a new one before
    /// it could write other bytes to a position: after a truncation, and after it was opened.
    pub(crate) journal_key: u64,
}

/// What a manifest says of one segment.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentEntry {
    /// These batches are synced, so the file must begin with them.
    pub(crate) synced: Prefix,
    /// Longer prefixes that were not synced when the edit was made. A crash may have lost them.
    pub(crate) announced: Vec<Prefix>,
    pub(crate) growth: Growth,
    /// The segment ends before the next one begins, and that is no damage.
    pub(crate) ends_early: bool,
}

/// Which batches may follow the synced ones of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Growth {
    /// The first of them must be announced. The segment is new, or was truncated.
    #[default]
    Announced,
    /// Batches that continue the offsets and have the expected epoch need no announcement.
    Open,
    /// None. The segment is closed, and its indexes are synced too.
    Closed,
}

/// The first batches of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Prefix {
    /// Bytes of the batches.
    pub(crate) size: u64,
    pub(crate) batches: BatchSummary,
}

/// Identifies a series of batches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct BatchSummary {
    /// The offset that follows the last batch, or the segment's base if there is no batch.
    pub(crate) end: Offset,
    /// The checksum of the first batch. Each read compares it.
    pub(crate) first_checksum: u32,
    /// Bytes of the last batch; 0 if damage hides it.
    pub(crate) last_bytes: u32,
    /// The hash of the last batch. A start compares it.
    pub(crate) last_hash: u64,
    /// The sum of the hashes of the batches. The scrub and compaction compare it.
    pub(crate) digest: u64,
    /// The digest leaves out the batches before this position, because the import has not read them.
    pub(crate) undigested_bytes: u64,
}

/// What is known of a log before its files are read.
pub(crate) struct Known {
    /// Its entries are kept if they match their files.
    pub(crate) manifest: Manifest,
    /// The manifest has the epochs and the gaps of the batches before this offset.
    pub(crate) described_end: Offset,
    /// The batches before this offset were synced, so no crash explains a fault there.
    pub(crate) durable_end: Offset,
    /// The manifest is older than the segments after this base, so no crash explains a gap before them.
    pub(crate) last_listed: Offset,
    /// Whether these offsets between two segments are missing by right.
    pub(crate) is_accepted_gap: Box<dyn Fn(Range<Offset>) -> bool>,
}

impl Manifest {
    /// The manifest of a log without batches.
    pub(crate) fn empty(id: PartitionId, run: u64, start: Offset) -> Manifest {
        Manifest {
            id,
            run,
            facts: LogFacts { start, ..LogFacts::default() },
            epochs: Vec::new(),
            segments: vec![(start, SegmentEntry::synced(Prefix::empty(start), Growth::Announced))],
        }
    }

    /// The entry of the segment at `base`.
    pub(crate) fn segment(&self, base: Offset) -> Option<&SegmentEntry> {
        let place = self.segments.binary_search_by_key(&base, |(base, _)| *base).ok()?;
        Some(&self.segments[place].1)
    }

    /// The segments from the one that holds `start` on.
    pub(crate) fn segments_from(&self, start: Offset) -> &[(Offset, SegmentEntry)] {
        let after = self.segments.partition_point(|(base, _)| *base <= start);
        &self.segments[after.saturating_sub(1)..]
    }

    /// The base of the last segment.
    pub(crate) fn last_base(&self) -> Offset {
        self.segments.last().map_or(Offset::ZERO, |(base, _)| *base)
    }

    /// The offsets that are missing between two segments by right.
    pub(crate) fn accepted_gaps(&self) -> Vec<Range<Offset>> {
        let pairs = self.segments.windows(2).filter(|pair| pair[0].1.ends_early);
        pairs.map(|pair| pair[0].1.newest().batches.end..pair[1].0).collect()
    }

    /// Whether the log has a batch, even a deleted one.
    pub(crate) fn has_batches(&self) -> bool {
        self.segments.iter().any(|(_, entry)| entry.newest().size > 0)
    }

    /// No crash explains a log that ends before this offset.
    pub(crate) fn synced_end(&self) -> Offset {
        let mut end = Offset::ZERO;
        for (_, entry) in &self.segments {
            end = entry.synced.batches.end;
            if !entry.announced.is_empty() {
                break;
            }
        }
        end
    }

    /// Ends the log with the synced batches `kept` of the segment at `base`.
    pub(crate) fn truncate(&mut self, base: Offset, kept: Prefix) {
        let end = kept.batches.end;
        self.segments.retain(|(other, _)| *other < base);
        self.segments.push((base, SegmentEntry::synced(kept, Growth::Announced)));
        self.epochs.retain(|(_, start)| *start < end);
        self.facts.truncate(base, end);
        self.facts.journal_key = 0;
    }
}

impl LogFacts {
    /// The log ends at `end` now, in the segment at `base`.
    pub(crate) fn truncate(&mut self, base: Offset, end: Offset) {
        self.gaps_end = self.gaps_end.min(end);
        self.dropped_end = self.dropped_end.min(end);
        // The active segment is not compacted, whatever its file has held before.
        self.compacted_end = self.compacted_end.min(base);
        self.unproven_from = self.unproven_from.filter(|from| *from < end);
    }

    /// Doubts the batches from `from` on.
    pub(crate) fn doubt(&mut self, from: Offset) {
        self.unproven_from = Some(self.unproven_from.map_or(from, |before| before.min(from)));
        // Older segments may be back, so the next compaction must map their keys.
        self.compacted_end = self.compacted_end.min(from);
    }
}

impl SegmentEntry {
    /// The entry of a segment whose batches are all synced.
    pub(crate) fn synced(synced: Prefix, growth: Growth) -> SegmentEntry {
        SegmentEntry { synced, announced: Vec::new(), growth, ends_early: false }
    }

    /// The longest prefix that the entry knows.
    pub(crate) fn newest(&self) -> Prefix {
        self.announced.last().copied().unwrap_or(self.synced)
    }

    /// Announces that the segment has grown to `current`. Prefixes up to `synced_end` become the synced one.
    pub(crate) fn announce(&mut self, current: Prefix, synced_end: Offset) {
        if self.newest() != current {
            self.announced.push(current);
        }
        self.confirm(synced_end);
    }

    /// Makes the last announced prefix that ends at or before `synced_end` the synced one.
    pub(crate) fn confirm(&mut self, synced_end: Offset) {
        let count = self.announced.partition_point(|prefix| prefix.batches.end <= synced_end);
        if let Some(synced) = self.announced.drain(..count).next_back() {
            self.synced = synced;
            self.growth = Growth::Open;
        }
    }
}

impl Prefix {
    /// The prefix without a batch, of the segment at `base`.
    pub(crate) fn empty(base: Offset) -> Prefix {
        Prefix { size: 0, batches: BatchSummary { end: base, ..BatchSummary::default() } }
    }

    /// An empty prefix that equals this one when the same batches are added to it.
    pub(crate) fn emptied(self, base: Offset) -> Prefix {
        let mut empty = Prefix::empty(base);
        empty.batches.undigested_bytes = self.batches.undigested_bytes;
        empty
    }

    /// The prefix of `size` bytes between these two batches, without a digest.
    pub(crate) fn between(size: u64, first: &Header, last: &Header) -> Prefix {
        let mut batches = BatchSummary { undigested_bytes: u64::MAX, ..BatchSummary::default() };
        batches.add(0, first);
        batches.add(size - last.size as u64, last);
        Prefix { size, batches: BatchSummary { undigested_bytes: size, ..batches } }
    }

    /// Adds the next batch.
    pub(crate) fn add(&mut self, header: &Header) {
        self.batches.add(self.size, header);
        self.size += header.size as u64;
    }
}

impl BatchSummary {
    /// Adds the batch that begins at `position`.
    pub(crate) fn add(&mut self, position: u64, header: &Header) {
        if position == 0 {
            self.first_checksum = header.crc;
        }
        self.end = header.next_offset();
        self.last_bytes = u32::try_from(header.size).unwrap_or(0);
        self.last_hash = hash_of(header);
        if position >= self.undigested_bytes {
            self.digest = self.digest.wrapping_add(self.last_hash);
        }
    }
}

/// A hash of a batch's offset, leader epoch, length and checksum. It is part of the file's format.
pub(crate) fn hash_of(header: &Header) -> u64 {
    let words = [
        header.base_offset.get().cast_unsigned(),
        u64::from(header.leader_epoch.get().cast_unsigned()) << 32 | u64::from(header.crc),
        header.size as u64,
    ];
    words.into_iter().fold(0, |state, word| mix(state ^ word))
}

/// One step of SplitMix64.
fn mix(word: u64) -> u64 {
    let word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let word = (word ^ word >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ word >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ word >> 31
}
