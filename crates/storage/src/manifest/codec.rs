//! The bytes of a manifest: a series of [frames](millrace_host::frame), each with one Protobuf [`Edit`].
//!
//! The first edit has the whole state, and each later one has what changed. A directory with keys seals its edits,
//! because they have checksums of plain records.

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_host::encryption::DirectoryKeys;
use millrace_host::frame::{self, Format};
use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId, TopicId, Uuid};
use prost::Message;

use super::{BatchSummary, Growth, LogFacts, Manifest, Prefix, SegmentEntry};

const PLAIN: Format = Format(*b"MANI");
const SEALED: Format = Format(*b"MANS");

#[derive(Clone, PartialEq, Message)]
struct Edit {
    /// The CRC32C of the previous frame's content; 0 in the first edit.
    #[prost(fixed32, tag = "1")]
    previous: u32,
    #[prost(fixed64, tag = "2")]
    run: u64,
    /// Only the first edit has the topic id and the partition.
    #[prost(bytes = "vec", tag = "3")]
    topic: Vec<u8>,
    #[prost(int32, tag = "4")]
    partition: i32,
    #[prost(message, optional, tag = "5")]
    facts: Option<StoredFacts>,
    #[prost(int32, repeated, tag = "6")]
    removed_epochs: Vec<i32>,
    /// The first offsets of new or changed epochs.
    #[prost(btree_map = "int32, int64", tag = "7")]
    epochs: BTreeMap<i32, i64>,
    #[prost(int64, repeated, tag = "8")]
    removed_segments: Vec<i64>,
    /// New or changed segments, by their bases.
    #[prost(btree_map = "int64, message", tag = "9")]
    segments: BTreeMap<i64, StoredSegment>,
}

#[derive(Clone, PartialEq, Message)]
struct StoredFacts {
    #[prost(int64, tag = "1")]
    start: i64,
    #[prost(int64, tag = "2")]
    gaps_end: i64,
    #[prost(int64, tag = "3")]
    dropped_end: i64,
    #[prost(int64, tag = "4")]
    compacted_end: i64,
    #[prost(int64, optional, tag = "5")]
    matched_end: Option<i64>,
    #[prost(int32, tag = "6")]
    matched_epoch: i32,
    #[prost(int32, tag = "7")]
    matched_last_epoch: i32,
    #[prost(uint32, tag = "8")]
    erasure: u32,
    #[prost(int64, optional, tag = "9")]
    unproven_from: Option<i64>,
    #[prost(fixed64, tag = "10")]
    journal_key: u64,
}

#[derive(Clone, PartialEq, Message)]
struct StoredSegment {
    #[prost(message, required, tag = "1")]
    synced: StoredPrefix,
    #[prost(message, repeated, tag = "2")]
    announced: Vec<StoredPrefix>,
    #[prost(bool, tag = "3")]
    is_open: bool,
    #[prost(bool, tag = "4")]
    is_closed: bool,
    #[prost(bool, tag = "5")]
    ends_early: bool,
}

#[derive(Clone, PartialEq, Message)]
struct StoredPrefix {
    #[prost(uint64, tag = "1")]
    size: u64,
    #[prost(int64, tag = "2")]
    end: i64,
    #[prost(fixed32, tag = "3")]
    first_checksum: u32,
    #[prost(uint32, tag = "4")]
    last_bytes: u32,
    #[prost(fixed64, tag = "5")]
    last_hash: u64,
    #[prost(fixed64, tag = "6")]
    digest: u64,
    #[prost(uint64, tag = "7")]
    undigested_bytes: u64,
}

/// Where the intact frames of a file end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct ChainEnd {
    /// Bytes of the frames.
    pub(crate) length: u64,
    /// Bytes of the first frame.
    pub(crate) first_length: u64,
    /// The checksum that the next edit must name.
    checksum: u32,
}

impl ChainEnd {
    fn followed_by(self, content: &[u8]) -> ChainEnd {
        let length = self.length + (frame::HEAD_BYTES + content.len()) as u64;
        let first_length = if self.length == 0 { length } else { self.first_length };
        ChainEnd { length, first_length, checksum: crc32c::crc32c(content) }
    }
}

/// The frame that changes the manifest `before`, whose frames reach `end`, into `after`. Without `before`, it is the
/// first frame of a file. Also returns the new end.
pub(crate) fn encode(
    before: Option<(&Manifest, ChainEnd)>,
    after: &Manifest,
    keys: Option<&DirectoryKeys>,
) -> (Bytes, ChainEnd) {
    let (before, end) = before.unzip();
    let end = end.unwrap_or_default();
    let mut edit = Edit { previous: end.checksum, run: after.run, ..Edit::default() };
    if before.is_none() {
        edit.topic = after.id.topic.0.0.to_vec();
        edit.partition = after.id.index;
    }
    if before.map(|before| before.facts) != Some(after.facts) {
        edit.facts = Some(StoredFacts::of(after.facts));
    }
    let epochs = before.map_or(&[][..], |before| &before.epochs);
    if epochs != after.epochs {
        edit.removed_epochs = removed(epochs, &after.epochs).map(|epoch| epoch.get()).collect();
        let changed = changed(epochs, &after.epochs);
        edit.epochs = changed.map(|(epoch, start)| (epoch.get(), start.get())).collect();
    }
    let segments = before.map_or(&[][..], |before| &before.segments);
    edit.removed_segments = removed(segments, &after.segments).map(|base| base.get()).collect();
    edit.segments = changed(segments, &after.segments)
        .map(|(base, entry)| (base.get(), StoredSegment::of(entry)))
        .collect();

    let plain = edit.encode_to_vec();
    let Some(keys) = keys else { return (PLAIN.encode(&plain), end.followed_by(&plain)) };
    let mut sealed = Vec::new();
    keys.seal_into(&SEALED.0, &plain, &mut sealed);
    (SEALED.encode(&sealed), end.followed_by(&sealed))
}

/// Applies the edits up to the first frame that is not intact, or that none of the `keys` opens. `None` if that
/// leaves no log.
pub(crate) fn decode(file: &[u8], keys: &[DirectoryKeys]) -> Option<(Manifest, ChainEnd)> {
    let mut end = ChainEnd::default();
    let mut id = None;
    let mut run = 0;
    let mut facts = LogFacts::default();
    let mut epochs = BTreeMap::new();
    let mut segments = BTreeMap::new();
    while let Some((edit, content)) = next_edit(&file[end.length as usize..], keys)
        && edit.previous == end.checksum
    {
        if id.is_none() {
            let topic = TopicId(Uuid(edit.topic.try_into().ok()?));
            id = Some(PartitionId { topic, index: edit.partition });
        }
        run = edit.run;
        facts = edit.facts.as_ref().map_or(facts, StoredFacts::facts);
        edit.removed_epochs.iter().for_each(|epoch| _ = epochs.remove(epoch));
        epochs.extend(edit.epochs);
        edit.removed_segments.iter().for_each(|base| _ = segments.remove(base));
        segments.extend(edit.segments);
        end = end.followed_by(content);
    }
    let epochs = epochs.into_iter().map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
    let segments = Vec::from_iter(segments.iter().map(|(base, one)| (Offset(*base), one.entry())));
    let manifest = Manifest { id: id?, run, facts, epochs: epochs.collect(), segments };
    (!manifest.segments.is_empty()).then_some((manifest, end))
}

/// Whether a file has an edit that only a key opens.
pub(crate) fn has_sealed_edit(file: &[u8]) -> bool {
    SEALED.is_in(file)
}

/// The edit at the beginning of `bytes`, and the content of its frame.
fn next_edit<'a>(bytes: &'a [u8], keys: &[DirectoryKeys]) -> Option<(Edit, &'a [u8])> {
    if let Some(plain) = PLAIN.content_of(bytes) {
        return Some((Edit::decode(plain).ok()?, plain));
    }
    let sealed = SEALED.content_of(bytes)?;
    let plain = keys.iter().find_map(|keys| keys.unseal(&SEALED.0, sealed).ok())?;
    Some((Edit::decode(&plain[..]).ok()?, sealed))
}

fn find<'a, K: Ord, V>(sorted: &'a [(K, V)], key: &K) -> Option<&'a V> {
    let place = sorted.binary_search_by(|(other, _)| other.cmp(key)).ok()?;
    Some(&sorted[place].1)
}

/// The keys of a sorted list that a later one lacks.
fn removed<'a, K: Ord, V>(before: &'a [(K, V)], after: &[(K, V)]) -> impl Iterator<Item = &'a K> {
    before.iter().map(|(key, _)| key).filter(move |key| find(after, key).is_none())
}

/// The entries of a sorted list that an earlier one lacks.
fn changed<'a, K: Ord, V: PartialEq>(
    before: &[(K, V)],
    after: &'a [(K, V)],
) -> impl Iterator<Item = &'a (K, V)> {
    after.iter().filter(move |(key, value)| find(before, key) != Some(value))
}

impl StoredFacts {
    fn of(facts: LogFacts) -> StoredFacts {
        StoredFacts {
            start: facts.start.get(),
            gaps_end: facts.gaps_end.get(),
            dropped_end: facts.dropped_end.get(),
            compacted_end: facts.compacted_end.get(),
            matched_end: facts.matched.map(|matched| matched.end.get()),
            matched_epoch: facts.matched.map_or(0, |matched| matched.epoch.get()),
            matched_last_epoch: facts.matched.map_or(0, |matched| matched.last_epoch.get()),
            erasure: facts.erasure,
            unproven_from: facts.unproven_from.map(Offset::get),
            journal_key: facts.journal_key,
        }
    }

    fn facts(&self) -> LogFacts {
        LogFacts {
            start: Offset(self.start),
            gaps_end: Offset(self.gaps_end),
            dropped_end: Offset(self.dropped_end),
            compacted_end: Offset(self.compacted_end),
            matched: self.matched_end.map(|end| Matched {
                epoch: LeaderEpoch(self.matched_epoch),
                end: Offset(end),
                last_epoch: LeaderEpoch(self.matched_last_epoch),
            }),
            erasure: self.erasure,
            unproven_from: self.unproven_from.map(Offset),
            journal_key: self.journal_key,
        }
    }
}

impl StoredSegment {
    fn of(entry: &SegmentEntry) -> StoredSegment {
        StoredSegment {
            synced: StoredPrefix::of(&entry.synced),
            announced: entry.announced.iter().map(StoredPrefix::of).collect(),
            is_open: entry.growth == Growth::Open,
            is_closed: entry.growth == Growth::Closed,
            ends_early: entry.ends_early,
        }
    }

    fn entry(&self) -> SegmentEntry {
        let growth = match (self.is_closed, self.is_open) {
            (true, _) => Growth::Closed,
            (false, true) => Growth::Open,
            (false, false) => Growth::Announced,
        };
        SegmentEntry {
            synced: self.synced.prefix(),
            announced: self.announced.iter().map(StoredPrefix::prefix).collect(),
            growth,
            ends_early: self.ends_early,
        }
    }
}

impl StoredPrefix {
    fn of(Prefix { size, batches }: &Prefix) -> StoredPrefix {
        StoredPrefix {
            size: *size,
            end: batches.end.get(),
            first_checksum: batches.first_checksum,
            last_bytes: batches.last_bytes,
            last_hash: batches.last_hash,
            digest: batches.digest,
            undigested_bytes: batches.undigested_bytes,
        }
    }

    fn prefix(&self) -> Prefix {
        let batches = BatchSummary {
            end: Offset(self.end),
            first_checksum: self.first_checksum,
            last_bytes: self.last_bytes,
            last_hash: self.last_hash,
            digest: self.digest,
            undigested_bytes: self.undigested_bytes,
        };
        Prefix { size: self.size, batches }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A log that rolls, moves its start and is truncated.
    fn history() -> Vec<Manifest> {
        let id = PartitionId { topic: TopicId(Uuid([7; 16])), index: 3 };
        let prefix = |size, end| Prefix {
            size,
            batches: BatchSummary { end: Offset(end), digest: size * 31, ..Default::default() },
        };
        let mut log = Manifest::empty(id, 1, Offset::ZERO);
        let mut all = vec![log.clone()];
        log.segments[0].1.announce(prefix(90, 4), Offset::ZERO);
        log.epochs.push((LeaderEpoch(2), Offset::ZERO));
        all.push(log.clone());
        log.segments[0].1 = SegmentEntry::synced(prefix(180, 8), Growth::Closed);
        log.segments.push((Offset(8), SegmentEntry::synced(prefix(70, 9), Growth::Open)));
        log.epochs.push((LeaderEpoch(5), Offset(8)));
        log.facts.doubt(Offset(8));
        log.run = 2;
        all.push(log.clone());
        log.facts.start = Offset(2);
        log.truncate(Offset::ZERO, prefix(90, 4));
        all.push(log);
        all
    }

    /// The file, and its length after each edit.
    fn written(history: &[Manifest]) -> (Vec<u8>, Vec<usize>) {
        let mut file = Vec::new();
        let mut lengths = Vec::new();
        let mut before = None;
        for manifest in history {
            let (frame, end) = encode(before, manifest, None);
            file.extend(frame);
            lengths.push(file.len());
            before = Some((manifest, end));
        }
        (file, lengths)
    }

    #[test]
    fn a_cut_or_a_flipped_bit_leaves_the_state_before_that_edit() {
        let history = history();
        let (file, lengths) = written(&history);
        assert_eq!(decode(&file, &[]).map(|(read, _)| read).as_ref(), history.last());
        for at in 0..file.len() {
            let intact = lengths.iter().filter(|length| **length <= at).count();
            let expected = intact.checked_sub(1).map(|last| history[last].clone());
            assert_eq!(decode(&file[..at], &[]).map(|(read, _)| read), expected);
            let mut flipped = file.clone();
            flipped[at] ^= 4;
            assert_eq!(decode(&flipped, &[]).map(|(read, _)| read), expected);
        }
    }

    #[test]
    fn an_edit_of_another_history_is_ignored() {
        let history = history();
        let (file, lengths) = written(&history);
        let without_second = [&file[..lengths[0]], &file[lengths[1]..]].concat();
        assert_eq!(decode(&without_second, &[]).map(|(read, _)| read), Some(history[0].clone()));
    }
}
