//! Reads the replicas of a partition side by side, in the order of offsets.
//!
//! Compaction keeps the base offset of a batch, so that offset pairs the batches. Records are
//! decoded only on demand.

use std::collections::VecDeque;
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use futures::future::try_join_all;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_protocol::batch::{BatchError, BatchHeader, ControlType, Record, RecordSet};

/// Replicas of one partition: bit N stands for the replica at place N of its [`Logs`].
pub type Set = u64;

/// The places of the replicas in a set.
pub fn places(set: Set) -> impl Iterator<Item = usize> {
    (0..Set::BITS as usize).filter(move |place| set & (1 << place) != 0)
}

/// The logs of one partition. They may grow, be compacted and lose their start at any time.
pub trait Logs {
    /// How many replicas there are; at least one.
    fn count(&self) -> usize;

    /// The first offset on the leader's disk now.
    async fn start(&self) -> Result<i64, Unreadable>;

    /// The leader's high watermark now.
    async fn end(&self) -> Result<i64, Unreadable>;

    /// The log start offset of one replica now.
    async fn start_of(&self, place: usize) -> Result<i64, Unreadable>;

    /// Committed batches of one replica that end behind `from`, in order. `from` is below `goal`,
    /// and `goal` was a high watermark. No batch means that the replica has none before `goal`.
    async fn read(&self, place: usize, from: i64, goal: i64) -> Result<Vec<Batch>, Unreadable>;

    /// All replicas.
    fn all(&self) -> Set {
        Set::MAX >> (Set::BITS as usize - self.count())
    }
}

/// Why a comparison did not come to its end.
#[derive(Debug)]
pub struct Unreadable {
    /// The place of the replica at fault, if a single replica is.
    pub place: Option<usize>,
    pub why: String,
}

/// A whole batch whose checksum is right.
#[derive(Clone)]
pub struct Batch {
    pub header: BatchHeader,
    pub bytes: Bytes,
}

/// A position in all logs.
pub struct Merge<'a, L> {
    logs: &'a L,
    from: i64,
    /// For each replica, the offset behind its last fetched batch, and the batches not merged yet.
    streams: Vec<(i64, VecDeque<Batch>)>,
}

/// The batches that begin at one offset.
pub struct Group {
    /// Each distinct batch, with the replicas that have it. There is at least one.
    variants: Vec<(Set, Batch)>,
    /// Records before this offset are ignored.
    from: i64,
}

/// One offset that some replica has a record for.
#[derive(Debug)]
pub struct MergedOffset {
    pub offset: i64,
    /// The replicas that have a record at this offset.
    pub holders: Set,
    /// If the replicas' records differ, the replicas of each content; otherwise empty.
    pub versions: Vec<Set>,
    /// A hash of the key.
    pub key: Option<u128>,
    pub is_tombstone: bool,
    /// The type of a transaction's marker.
    pub marker: Option<ControlType>,
    /// The record's timestamp, in milliseconds since 1970.
    pub timestamp: i64,
}

impl<'a, L: Logs> Merge<'a, L> {
    /// A merge of `logs` that begins at the offset `from`.
    pub fn new(logs: &'a L, from: i64) -> Merge<'a, L> {
        Merge { logs, from, streams: vec![(from, VecDeque::new()); logs.count()] }
    }

    /// The next batches that begin before `goal`.
    pub async fn next(&mut self, goal: i64) -> Result<Option<Group>, Unreadable> {
        let logs = self.logs;
        let streams = self.streams.iter_mut().enumerate();
        let dry = streams.filter(|(_, (next, batches))| batches.is_empty() && *next < goal);
        let reads = dry.map(async |(place, (next, batches))| {
            *batches = Box::pin(logs.read(place, *next, goal)).await?.into();
            *next = batches.back().map_or(goal, |last| last.header.next_offset().get());
            Ok(())
        });
        try_join_all(reads).await?;
        let heads = self.streams.iter().filter_map(|(_, batches)| batches.front());
        let base = heads.map(|batch| batch.header.base_offset).min();
        let Some(base) = base.filter(|base| base.get() < goal) else { return Ok(None) };
        let mut variants: Vec<(Set, Batch)> = Vec::new();
        for (place, (_, batches)) in self.streams.iter_mut().enumerate() {
            let Some(batch) = batches.pop_front_if(|batch| batch.header.base_offset == base) else {
                continue;
            };
            match variants.iter_mut().find(|(_, known)| known.header.crc == batch.header.crc) {
                Some((holders, _)) => *holders |= 1 << place,
                None => variants.push((1 << place, batch)),
            }
        }
        Ok(Some(Group { variants, from: self.from }))
    }
}

impl Group {
    /// The header of the batch with the most records.
    pub fn header(&self) -> &BatchHeader {
        let headers = self.variants.iter().map(|(_, batch)| &batch.header);
        headers.max_by_key(|header| header.record_count).expect("a group has a batch")
    }

    /// Whether all these replicas have the same batch.
    pub fn is_alike_on(&self, replicas: Set) -> bool {
        self.variants[0].0 == replicas
    }

    /// The replicas whose batch has a record.
    pub fn filled(&self) -> Set {
        let filled = self.variants.iter().filter(|(_, batch)| batch.header.record_count > 0);
        filled.fold(0, |set, (holders, _)| set | holders)
    }

    /// The records of all batches, in the order of their offsets.
    pub fn entries(&self, hasher: &RandomState) -> Result<Vec<MergedOffset>, Unreadable> {
        let mut all = Vec::new();
        for (holders, batch) in &self.variants {
            let unreadable = |error: BatchError| Unreadable {
                place: places(*holders).next(),
                why: format!(
                    "its batch at offset {} is malformed: {error}",
                    batch.header.base_offset
                ),
            };
            let records = RecordSet::of_batch(&batch.bytes, MAX_DECOMPRESSED_BATCH_BYTES);
            for record in records.map_err(unreadable)?.iter() {
                let record = record.map_err(unreadable)?;
                let content = if self.variants.len() > 1 { digest(&record, hasher) } else { 0 };
                all.push((content, MergedOffset::of(&record, &batch.header, *holders, hasher)));
            }
        }
        all.retain(|(_, entry)| entry.offset >= self.from);
        all.sort_by_key(|(content, entry)| (entry.offset, *content));
        all.dedup_by(|(content, entry), (kept_content, kept)| {
            let is_same = (entry.offset, content) == (kept.offset, kept_content);
            kept.holders |= if is_same { entry.holders } else { 0 };
            is_same
        });
        let mut entries = Vec::from_iter(all.into_iter().map(|(_, entry)| entry));
        entries.dedup_by(|entry, kept| {
            if entry.offset != kept.offset {
                return false;
            }
            if kept.versions.is_empty() {
                kept.versions.push(kept.holders);
            }
            kept.versions.push(entry.holders);
            kept.holders |= entry.holders;
            true
        });
        Ok(entries)
    }
}

impl MergedOffset {
    fn of(
        record: &Record<'_>,
        header: &BatchHeader,
        holders: Set,
        hasher: &RandomState,
    ) -> MergedOffset {
        MergedOffset {
            offset: record.offset.get(),
            holders,
            versions: Vec::new(),
            key: record.key.map(|key| wide_hash(hasher, &key)),
            is_tombstone: record.value.is_none(),
            marker: record.key.filter(|_| header.is_control()).and_then(ControlType::of_key),
            timestamp: record.timestamp.get(),
        }
    }
}

/// A hash that is wide enough to stand for its value.
pub fn wide_hash(hasher: &RandomState, value: &impl std::hash::Hash) -> u128 {
    let high = u128::from(hasher.hash_one((0_u8, value)));
    let low = u128::from(hasher.hash_one((1_u8, value)));
    (high << 64) | low
}

fn digest(record: &Record<'_>, hasher: &RandomState) -> u64 {
    let headers = Vec::from_iter(record.headers().map(|header| (header.key, header.value)));
    hasher.hash_one((record.key, record.value, headers))
}
