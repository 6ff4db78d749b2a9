//! What is known of the tiered logs: from acknowledgements, from fetches, from the bucket and from the
//! metadata. Whatever contradicts it is a finding.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_model::{PartitionId, Tier, TopicId};
use millrace_protocol::batch::{ControlType, RawBatch, batches, check_crc};

use super::plan::{SWITCHED, UNCLEAN};
use super::{KNOWN_VALUE, Plan, Topic};
use crate::book::transactions::Commit;
use crate::workload::transactions::marker_of;

/// Everything that the clients and invariants of a tier seed know.
#[derive(Default)]
pub struct Ledger {
    /// The newest metadata that any broker has ever had.
    pub image: Option<Arc<Image>>,
    /// The logs, also those of deleted topics.
    pub logs: BTreeMap<TopicId, Log>,
    /// How far the commit of each transaction got.
    pub transactions: Vec<Commit>,
    /// The transaction of each batch that was made, by serial number.
    pub serials: Vec<Option<usize>>,
    /// Whether `read_committed` readers saw the records of a transaction.
    pub visible: BTreeMap<usize, bool>,
    /// The first batch of [`super::KEPT`], with its serial number.
    pub first_batch: Option<(u32, Vec<u8>)>,
    /// The broker whose next process gets the wrong bucket.
    pub misled: Option<i32>,
    /// Brokers whose metadata was older than a reader's grace a moment ago.
    pub lagging: BTreeSet<i32>,
    /// What no client should ever see.
    pub findings: Vec<String>,
    /// What the end of the run waits for, by topic.
    pub pending: BTreeMap<&'static str, String>,
    counts: BTreeMap<&'static str, u64>,
}

/// One partition of one topic id.
pub struct Log {
    /// The partition's topic.
    pub topic: Topic,
    /// The committed batches that were read, by base offset.
    pub batches: BTreeMap<i64, Batch>,
    /// The lowest leader epoch in which each of them was read. An earlier leader may not have committed it.
    pub read_in: BTreeMap<i64, i32>,
    /// The batches that a pointer has named, each with the leader epoch of the upload.
    pub uploaded: BTreeMap<i64, (Batch, i32)>,
    /// The highest offset that DeleteRecords was sent for.
    pub delete_asked: i64,
    /// The highest `start` of a pointer.
    pub start: i64,
    /// The highest `end` of a pointer.
    pub tier_end: i64,
    /// The highest log end of a replica.
    pub log_end: i64,
    /// Each replica's local start at the last look, by broker.
    pub local_starts: BTreeMap<i32, i64>,
    /// The serial number at each base offset that was acknowledged or read; none for a marker.
    placed: BTreeMap<i64, Option<u32>>,
    offsets: BTreeMap<u32, i64>,
}

/// A batch with a valid checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The first offset.
    pub base: i64,
    /// The offset after the batch.
    pub end: i64,
    /// The epoch of the leader that appended it.
    pub epoch: i32,
    /// The timestamp of all its records.
    pub timestamp: i64,
    /// The size of the batch.
    pub bytes: u64,
    /// The producer id.
    pub producer: i64,
    /// The batch's number among all that were made; none in a marker.
    pub serial: Option<u32>,
    /// Whether it is a marker that aborts.
    pub aborts: bool,
}

impl Batch {
    /// The batches of an answer or of a block.
    ///
    /// # Errors
    /// If one is damaged, or does not begin where the one before it ends.
    pub fn parse(bytes: &[u8]) -> Result<Vec<Batch>, String> {
        let all = batches(bytes).map(|raw| Batch::of(&raw.ok()?)).collect::<Option<Vec<_>>>();
        let all = all.ok_or("a batch is damaged")?;
        match all.windows(2).find(|pair| pair[0].end != pair[1].base) {
            Some(pair) => Err(format!("offset {} follows on {}", pair[1].base, pair[0].end - 1)),
            None => Ok(all),
        }
    }

    fn of(raw: &RawBatch<'_>) -> Option<Batch> {
        let header = check_crc(raw.bytes).ok()?;
        let serial = || {
            let records = raw.records(raw.bytes.len()).ok()?;
            let value = records.iter().next()?.ok()?.value?.strip_prefix(KNOWN_VALUE)?;
            Some(u32::from_be_bytes(*value.first_chunk()?))
        };
        Some(Batch {
            base: header.base_offset.get(),
            end: header.next_offset().get(),
            epoch: header.leader_epoch.get(),
            timestamp: header.max_timestamp.get(),
            bytes: raw.bytes.len() as u64,
            producer: header.producer_id.get(),
            serial: if header.is_control() { None } else { Some(serial()?) },
            aborts: marker_of(raw) == Some(ControlType::Abort),
        })
    }
}

impl Ledger {
    /// The log of this topic id.
    pub fn log(&mut self, id: TopicId, topic: &Topic) -> &mut Log {
        self.logs.entry(id).or_insert_with(|| Log {
            topic: *topic,
            batches: BTreeMap::new(),
            read_in: BTreeMap::new(),
            uploaded: BTreeMap::new(),
            delete_asked: 0,
            start: 0,
            tier_end: 0,
            log_end: 0,
            local_starts: BTreeMap::new(),
            placed: BTreeMap::new(),
            offsets: BTreeMap::new(),
        })
    }

    /// Takes a broker's metadata, if it is the newest so far.
    pub fn observe(&mut self, image: &Arc<Image>, plan: &Plan) {
        if self.image.as_ref().is_some_and(|known| known.version() >= image.version()) {
            return;
        }
        self.image = Some(image.clone());
        for (topic, id, tier) in self.pointers(plan) {
            let log = self.log(id.topic, &topic);
            log.start = log.start.max(tier.start.get());
            log.tier_end = log.tier_end.max(tier.end.get());
        }
    }

    /// The pointers in the newest metadata.
    pub fn pointers(&self, plan: &Plan) -> Vec<(Topic, PartitionId, Tier)> {
        let pointer = |topic: &Topic| {
            let image = self.image.as_ref()?;
            let id = PartitionId { topic: image.topic_named(topic.name)?.id, index: 0 };
            Some((*topic, id, image.tier(id)?))
        };
        plan.topics.iter().filter_map(pointer).collect()
    }

    /// The serial number of a new batch.
    pub fn next_serial(&mut self, transaction: Option<usize>) -> u32 {
        self.serials.push(transaction);
        self.serials.len() as u32 - 1
    }

    /// Notes that a `read_committed` reader kept or dropped a batch.
    ///
    /// # Errors
    /// If that contradicts the batch's producer, or another reader.
    pub fn note_visible(&mut self, batch: &Batch, is_visible: bool) -> Result<(), String> {
        let Some(serial) = batch.serial else { return Ok(()) };
        let transaction = self.serials[serial as usize];
        let commit = transaction.map_or(Commit::Confirmed, |number| self.transactions[number]);
        let before = transaction.and_then(|number| self.visible.insert(number, is_visible));
        match (is_visible, commit) {
            (true, Commit::NotAsked) => Err(format!("an aborted record is seen: {batch:?}")),
            (false, Commit::Confirmed) => Err(format!("a committed record is hidden: {batch:?}")),
            _ if before == Some(!is_visible) => {
                Err(format!("half a transaction is seen: {batch:?}"))
            }
            _ => Ok(()),
        }
    }

    /// Counts something that has happened.
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.counts.iter().map(|(what, count)| format!("{count} {what}"));
        write!(out, "{}{}", crate::soak::COUNTS, Vec::from_iter(counts).join(", "))
    }
}

impl Log {
    /// Whether an election may take committed records away.
    pub fn is_unclean(&self) -> bool {
        self.topic.name == UNCLEAN
    }

    /// The highest log start that a broker may show. Disabling a tier gives up its records.
    pub fn highest_start(&self) -> i64 {
        if self.topic.name == SWITCHED { self.tier_end } else { self.start }
    }

    /// The offset after the last batch that is known to be committed.
    pub fn known_end(&self) -> i64 {
        self.placed.last_key_value().map_or(0, |(base, _)| base + 1)
    }

    /// The batches from the highest log start on that were appended up to this leader epoch. Its leader
    /// has them, even if it is deposed.
    pub fn held_in(&self, epoch: i32) -> impl Iterator<Item = &Batch> {
        let batches = self.batches.range(self.highest_start()..).map(|(_, batch)| batch);
        batches.filter(move |batch| batch.epoch <= epoch && !self.is_unclean())
    }

    /// Notes that a batch was acknowledged, or read, at this offset.
    ///
    /// # Errors
    /// If the offset has another batch, or the batch another offset.
    pub fn place(&mut self, base: i64, serial: Option<u32>) -> Result<(), String> {
        let before = self.placed.insert(base, serial);
        let elsewhere = serial.and_then(|serial| self.offsets.insert(serial, base));
        match (before, elsewhere) {
            _ if self.is_unclean() => Ok(()),
            (Some(before), _) if before != serial => {
                Err(format!("an offset has two batches: {before:?} and {serial:?} at {base}"))
            }
            (_, Some(other)) if other != base => {
                Err(format!("a batch is written twice: {serial:?} at {other} and {base}"))
            }
            _ => Ok(()),
        }
    }

    /// Notes a committed batch, which was read in this leader epoch.
    ///
    /// # Errors
    /// If something else is known of its offsets.
    pub fn note(&mut self, batch: &Batch, epoch: i32) -> Result<(), String> {
        self.place(batch.base, batch.serial)?;
        let read_in = self.read_in.entry(batch.base).or_insert(epoch);
        *read_in = epoch.min(*read_in);
        let before = self.batches.insert(batch.base, *batch);
        // A deposed leader may still show what an unclean election has replaced.
        if let Some((_, (uploaded, epoch))) = self.uploaded.range(..batch.end).next_back()
            && uploaded.end > batch.base
            && uploaded != batch
            && batch.epoch > *epoch
        {
            return Err(format!("a later leader replaced {uploaded:?} of the tier by {batch:?}"));
        }
        let covers_another = self.placed.range(batch.base + 1..batch.end).next().is_some();
        if !self.is_unclean() && (covers_another || before.is_some_and(|before| before != *batch)) {
            return Err(format!("an offset has two batches: {batch:?} and {before:?}"));
        }
        Ok(())
    }
}
