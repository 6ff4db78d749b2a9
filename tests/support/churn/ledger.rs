//! What the clients know about each log, and what follows from it for an answer or a file.
//!
//! A record is *placed* when its offset is known: it was acknowledged, or a reader saw it. Any other
//! record that was sent may be in the log or not, at any offset, since a request can arrive late.
//! Producers never send a record twice. The rules give a broker the benefit of each such doubt.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;

use millrace_model::{LeaderEpoch, TopicId};

use super::Topic;
use super::batches::{Batch, Record};

/// What compaction may add to a record: its time is then counted from the delete horizon.
const MAX_GROWTH_BYTES: u64 = 8;

/// What the clients of one run know.
#[derive(Default)]
pub struct Ledger {
    /// Broken promises that were found so far.
    pub findings: Vec<String>,
    /// Brokers whose disks got a fault. They may answer with errors of the disk.
    pub faulty_disks: BTreeSet<i32>,
    /// Whether wall clocks of brokers jump, so that retention by time cannot be judged.
    pub clocks_jump: bool,
    /// What the conclusion still waits for, by topic or group.
    pub pending: BTreeMap<String, String>,
    /// How often each thing succeeded.
    pub counts: BTreeMap<&'static str, u64>,
    pub(super) has_load_ended: bool,
    /// For each group, the offsets that it may have.
    pub(super) groups: BTreeMap<String, super::offsets::Group>,
    pub(super) logs: BTreeMap<TopicId, Log>,
    pub(super) serials: u32,
}

/// What is known about one log. A topic that is made anew has another one.
pub(super) struct Log {
    pub(super) topic: Topic,
    /// By serial number.
    sent: BTreeMap<u32, Sent>,
    /// Serial numbers by offset.
    placed: BTreeMap<i64, u32>,
    keys: BTreeMap<Option<Vec<u8>>, Key>,
    unplaced_bytes: u64,
    /// The highest offset in any DeleteRecords.
    pub(super) delete_asked: i64,
    /// The last DeleteRecords that was acknowledged.
    pub(super) delete_acked: Option<Deletion>,
    /// The last one after which the same leader acknowledged a new batch, and the offset of that batch.
    /// The whole ISR has heard of it then, and no replica outside the ISR is eligible to lead. Until then
    /// an eligible replica that was down may be elected with the records, as in Kafka.
    pub(super) delete_firm: Option<(Deletion, i64)>,
    /// The highest log start that a broker has named.
    pub(super) start: i64,
}

/// An acknowledged DeleteRecords.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deletion {
    pub(super) before: i64,
    /// The leader that acknowledged the deletion.
    pub(super) broker: i32,
    pub(super) leader_epoch: LeaderEpoch,
}

struct Sent {
    record: Record,
    timestamp_ms: i64,
    /// The record's share of its batch, rounded up.
    bytes: u64,
    offset: Option<i64>,
}

#[derive(Default)]
struct Key {
    /// The highest offset of a placed record.
    newest: i64,
    unplaced: u32,
    unplaced_tombstones: u32,
}

impl Ledger {
    /// Tells the clients to end.
    pub fn end_load(&mut self) {
        self.has_load_ended = true;
    }

    pub(super) fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    pub(super) fn log(&mut self, id: TopicId, topic: &Topic) -> &mut Log {
        self.logs.entry(id).or_insert_with(|| Log {
            topic: topic.clone(),
            sent: BTreeMap::new(),
            placed: BTreeMap::new(),
            keys: BTreeMap::new(),
            unplaced_bytes: 0,
            delete_asked: 0,
            delete_acked: None,
            delete_firm: None,
            start: 0,
        })
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.counts.iter().map(|(what, count)| format!("{count} {what}"));
        out.write_str(&Vec::from_iter(counts).join(", "))
    }
}

impl Log {
    /// The offset after the last placed record.
    pub(super) fn end(&self) -> i64 {
        self.placed.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Notes the records of a batch before it is sent.
    pub(super) fn send(&mut self, records: &[Record], batch_bytes: usize, timestamp_ms: i64) {
        // Compaction may leave a record alone in its batch, but never makes the batch much larger.
        let bytes = batch_bytes.div_ceil(records.len()) as u64 + MAX_GROWTH_BYTES;
        for record in records {
            let key = self.keys.entry(record.key.clone()).or_default();
            key.unplaced += 1;
            key.unplaced_tombstones += u32::from(record.value.is_none());
            self.unplaced_bytes += bytes;
            let sent = Sent { record: record.clone(), timestamp_ms, bytes, offset: None };
            self.sent.insert(record.serial.expect("the workload numbers its records"), sent);
        }
    }

    /// Notes that a record is committed at this offset.
    ///
    /// # Errors
    /// If that contradicts what is known.
    pub(super) fn place(&mut self, offset: i64, record: &Record) -> Result<(), String> {
        let sent = record.serial.and_then(|serial| Some((serial, self.sent.get_mut(&serial)?)));
        let Some((serial, sent)) = sent.filter(|(_, sent)| sent.record == *record) else {
            return Err(format!("a record was never sent to this log: {record:?} at {offset}"));
        };
        match (sent.offset, self.placed.get(&offset)) {
            (Some(known), _) if known == offset => return Ok(()),
            (Some(known), _) => return Err(format!("a record has two offsets: {known}, {offset}")),
            (None, Some(_)) => return Err(format!("an offset has two records: {offset}")),
            (None, None) => {}
        }
        sent.offset = Some(offset);
        self.placed.insert(offset, serial);
        self.unplaced_bytes -= sent.bytes;
        let key = self.keys.get_mut(&record.key).expect("the record was sent");
        key.newest = key.newest.max(offset);
        key.unplaced -= 1;
        key.unplaced_tombstones -= u32::from(record.value.is_none());
        Ok(())
    }

    fn placed_in(&self, offsets: Range<i64>) -> impl DoubleEndedIterator<Item = (i64, &Sent)> {
        let offsets = offsets.start..offsets.end.max(offsets.start);
        self.placed.range(offsets).map(|(offset, serial)| (*offset, &self.sent[serial]))
    }

    /// Whether compaction must keep this placed record, unless an unplaced one has replaced it.
    fn is_newest(&self, offset: i64, record: &Record) -> bool {
        let key = &self.keys[&record.key];
        let is_deleted = record.value.is_none() || key.unplaced_tombstones > 0;
        !self.topic.compacts
            || (key.newest == offset && !(self.topic.drops_tombstones && is_deleted))
    }

    /// Whether compaction must keep this placed record, whatever became of the unplaced ones.
    fn is_live(&self, offset: i64, record: &Record) -> bool {
        self.is_newest(offset, record)
            && (!self.topic.compacts || self.keys[&record.key].unplaced == 0)
    }

    /// Judges the batches with which a broker answered a fetch at `from`.
    pub(super) fn check_fetched(&mut self, from: i64, batches: &[Batch]) -> Result<(), String> {
        let Some(first) = batches.first() else { return Ok(()) };
        if first.end <= from || (first.base > from && !self.topic.compacts) {
            return Err(format!("a fetch began at another offset: {}", first.base));
        }
        let mut next = from;
        for (place, batch) in batches.iter().enumerate() {
            if place > 0 && batch.base < next {
                return Err(format!("a fetch went back: from {next} to {}", batch.base));
            }
            for (offset, record) in batch.records.iter().filter(|(offset, _)| *offset >= from) {
                self.place(*offset, record)?;
                self.check_skipped(next..*offset)?;
                next = offset + 1;
            }
            self.check_skipped(next..batch.end)?;
            next = batch.end;
        }
        Ok(())
    }

    fn check_skipped(&self, offsets: Range<i64>) -> Result<(), String> {
        let live =
            self.placed_in(offsets.clone()).find(|(at, sent)| self.is_live(*at, &sent.record));
        if live.is_some() || (!self.topic.compacts && !offsets.is_empty()) {
            let first = live.map_or(offsets.start, |(offset, _)| offset);
            return Err(format!("a fetch skipped a live record: {first} in the gap {offsets:?}"));
        }
        Ok(())
    }

    /// Judges a log start: DeleteRecords or retention must explain it. Without `now_ms`, any record
    /// may have been too old.
    pub(super) fn check_start(&mut self, start: i64, now_ms: Option<i64>) -> Result<(), String> {
        if start <= self.start {
            return Ok(());
        }
        self.start = start;
        let mut deleted = self.placed_in(self.delete_asked..start);
        let Some((offset, newest)) = deleted.rfind(|(at, sent)| self.is_live(*at, &sent.record))
        else {
            return Ok(());
        };
        let is_old = |limit| now_ms.is_none_or(|now| now - newest.timestamp_ms > limit);
        let left = self.placed_in(start..i64::MAX).map(|(_, sent)| sent.bytes);
        let left = left.sum::<u64>() + self.unplaced_bytes;
        if self.topic.retention_ms.is_some_and(is_old)
            || self.topic.retention_bytes.is_some_and(|limit| left >= limit)
        {
            return Ok(());
        }
        Err(format!("a record was deleted too early: {offset}, by the log start {start}"))
    }

    /// Judges the batches in the files of one replica whose log begins at `start`.
    pub(super) fn check_stored(&mut self, start: i64, batches: &[Batch]) -> Result<(), String> {
        if let Some((deletion, _)) =
            self.delete_firm.filter(|(deletion, _)| start < deletion.before)
        {
            let before = deletion.before;
            return Err(format!("deleted records are back in the files: {start}..{before}"));
        }
        let end = self.end();
        let mut offsets = BTreeSet::new();
        let mut newest = BTreeMap::new();
        for (offset, record) in batches.iter().flat_map(|batch| &batch.records) {
            if (start..end).contains(offset) {
                self.place(*offset, record)?;
            }
            offsets.insert(*offset);
            newest.insert(&record.key, *offset);
        }
        let is_missing = |(offset, sent): &(i64, &Sent)| {
            let is_replaced = self.topic.compacts && newest.get(&sent.record.key) > Some(offset);
            !offsets.contains(offset) && !is_replaced && self.is_newest(*offset, &sent.record)
        };
        let missing = self.placed_in(start..end).filter(is_missing).map(|(offset, _)| offset);
        match Vec::from_iter(missing).as_slice() {
            [] => Ok(()),
            all @ [first, ..] => Err(format!(
                "the files lack live records: {} from {first} to {}",
                all.len(),
                all[all.len() - 1]
            )),
        }
    }
}
