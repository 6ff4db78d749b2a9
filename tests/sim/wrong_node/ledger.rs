//! What was acknowledged, and whether answers and files agree with it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::path::Path;

use millrace_host::Disk;
use millrace_metadata::Image;
use millrace_model::{PartitionId, TopicId};

use super::Run;
use super::clients::Producer;
use super::damage::{DATA, read_tree};
use super::invariant::{NOT_HIDDEN, NOT_LOST, STAYS_ABORTED, STAYS_DELETED};
use super::plan::{Kind, Topic};
use crate::book::transactions::Commit;
use crate::bucket::Named;
use crate::churn::batches::{self, Batch};
use crate::soak::COUNTS;
use crate::workload::tiers::Tiers;

/// All that the clients of a run know.
#[derive(Default)]
pub struct Ledger {
    /// The topics that must exist, by name.
    pub logs: BTreeMap<&'static str, Log>,
    /// The topics whose deletion was acknowledged.
    pub deleted: Vec<TopicId>,
    /// Broken invariants.
    pub findings: Vec<String>,
    /// The number of records that were sent. Each has its number in a header.
    pub serials: u32,
    /// The transactions by number.
    pub transactions: Vec<Transaction>,
    /// The transactional producer, unless it is busy or was given up.
    pub producer: Option<Producer>,
    counts: BTreeMap<&'static str, u64>,
}

/// What is known of a transaction.
#[derive(Default)]
pub struct Transaction {
    /// The numbers of the records that were sent in it.
    pub serials: BTreeSet<u32>,
    pub commit: Commit,
    /// Whether `read_committed` readers have kept its records.
    is_visible: Option<bool>,
}

/// The only partition of a topic.
#[derive(Clone)]
pub struct Log {
    pub topic: Topic,
    pub id: TopicId,
    /// The numbers of the records that were sent to it.
    pub sent: BTreeSet<u32>,
    /// The offsets of the records for which a tombstone was sent. A second one would replace the first.
    pub buried: BTreeSet<i64>,
    /// The acknowledged records by offset.
    pub acked: BTreeMap<i64, Acked>,
    /// Records before this offset may be gone.
    pub delete_asked: i64,
    /// Records before this offset must be gone.
    pub delete_acked: i64,
}

/// An acknowledged record.
#[derive(Clone, Copy)]
pub struct Acked {
    pub serial: u32,
    /// Whether no other record has its key, so that compaction must keep it.
    pub stays: bool,
    /// Whether its key is its number, and may get a tombstone.
    pub is_mortal: bool,
    /// For a tombstone: the offset of the record that it deletes.
    pub deletes: Option<i64>,
}

impl Ledger {
    /// Counts an event for the figures.
    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// The number of acknowledged records.
    pub fn acked(&self) -> u64 {
        self.counts.get("records").copied().unwrap_or(0)
    }

    /// Judges whether a `read_committed` reader keeps a batch. After a commit without an answer, either
    /// is right, but it must be the same for all records and all readers.
    pub fn note_read(&mut self, batch: &Batch, is_visible: bool) -> Result<(), String> {
        let Some(serial) = batch.records.first().and_then(|(_, record)| record.serial) else {
            return Ok(());
        };
        let mut all = self.transactions.iter_mut().enumerate();
        let Some((number, known)) = all.find(|(_, known)| known.serials.contains(&serial)) else {
            return Ok(());
        };
        let before = *known.is_visible.get_or_insert(is_visible);
        let excluded = if is_visible { Commit::NotAsked } else { Commit::Confirmed };
        if before == is_visible && known.commit != excluded {
            return Ok(());
        }
        let (invariant, fate) =
            if is_visible { (STAYS_ABORTED, "committed") } else { (NOT_HIDDEN, "aborted") };
        Err(format!(
            "{invariant}: offset {} of transaction {number} ({:?}) is read as {fate}",
            batch.base, known.commit
        ))
    }

    /// The topics that must exist.
    pub fn live_topics(&self) -> Vec<Topic> {
        self.logs.values().map(|log| log.topic).collect()
    }

    /// The log of this topic, unless its deletion has begun.
    pub fn log(&mut self, id: TopicId) -> Option<&mut Log> {
        self.logs.values_mut().find(|log| log.id == id)
    }
}

impl fmt::Display for Ledger {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = self.counts.iter().map(|(what, count)| format!("{count} {what}"));
        write!(out, "{COUNTS}{}", Vec::from_iter(counts).join(", "))
    }
}

impl Log {
    /// The log of a new topic.
    pub fn new(topic: Topic, id: TopicId) -> Log {
        let (sent, buried) = Default::default();
        Log { topic, id, sent, buried, acked: BTreeMap::new(), delete_asked: 0, delete_acked: 0 }
    }

    /// The offset after the last acknowledged record.
    pub fn end(&self) -> i64 {
        self.acked.last_key_value().map_or(0, |(offset, _)| offset + 1)
    }

    /// Notes an acknowledgement.
    pub fn place(&mut self, offset: i64, record: Acked) -> Result<(), String> {
        match self.acked.insert(offset, record) {
            None => Ok(()),
            Some(_) => Err(format!(
                "{NOT_LOST}: {} gave offset {offset} to a second record",
                self.topic.name
            )),
        }
    }

    /// Judges the batches that a fetch at `from` has brought.
    pub fn check_fetched(&self, from: i64, fetched: &[Batch]) -> Result<(), String> {
        let found = serials(fetched);
        if let Some((offset, _)) = found.iter().find(|(_, serial)| !self.sent.contains(serial)) {
            return Err(format!("{STAYS_DELETED}: offset {offset} has a record of another topic"));
        }
        let end = fetched.last().map_or(from, |batch| batch.end).max(from);
        for (offset, record) in self.acked.range(from..end) {
            match found.iter().find(|(found, _)| found == offset) {
                Some((_, serial)) if *serial != record.serial => {
                    return Err(format!("{NOT_HIDDEN}: offset {offset} has another record"));
                }
                None if record.stays => {
                    return Err(format!("{NOT_HIDDEN}: the answer skips offset {offset}"));
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// The offsets of those of the read records whose acknowledged tombstone was not read.
    pub fn without_tombstone(&self, read: &BTreeSet<i64>) -> Vec<i64> {
        let unread = self.acked.iter().filter(|(offset, _)| !read.contains(offset));
        unread.filter_map(|(_, record)| record.deletes).filter(|dead| read.contains(dead)).collect()
    }

    /// The offsets of the records that must exist, and are not among these.
    fn lacking(&self, found: &BTreeSet<(i64, u32)>) -> Vec<i64> {
        let kept = self.acked.range(self.delete_asked..).filter(|(_, record)| record.stays);
        let lacking = kept.filter(|(offset, record)| !found.contains(&(**offset, record.serial)));
        lacking.map(|(offset, _)| *offset).collect()
    }
}

/// The offset and the number of each record, without the markers of transactions.
fn serials(batches: &[Batch]) -> BTreeSet<(i64, u32)> {
    let records = batches.iter().flat_map(|batch| {
        batch
            .records
            .iter()
            .filter(|(_, record)| record.serial.is_some() || !batch.is_transactional)
    });
    records.map(|(offset, record)| (*offset, record.serial.unwrap_or(0))).collect()
}

/// The records in the objects that the pointer of a topic names.
fn uploaded(tiers: &Tiers, image: &Image, topic: TopicId) -> Result<BTreeSet<(i64, u32)>, String> {
    let id = PartitionId { topic, index: 0 };
    let mut found = BTreeSet::new();
    let Some(tier) = image.tier(id) else { return Ok(found) };
    let Some(named) = Named::of(tiers, image, id, tier)? else { return Ok(found) };
    for segment in &named.manifest.segments {
        for batch in named.batches(tiers, segment)? {
            // The records of a batch have consecutive numbers.
            found.extend(
                batch.serial.into_iter().flat_map(|first| (batch.base..batch.end).zip(first..)),
            );
        }
    }
    Ok(found)
}

/// The records in the segments of a topic. A compacted segment may still have its temporary name.
fn stored(disk: &dyn Disk, topic: Topic) -> BTreeSet<(i64, u32)> {
    let tree = read_tree(disk, &Path::new(DATA).join(format!("{}-0", topic.name)));
    let segments = tree.iter().filter(|(path, _)| {
        let name = path.to_string_lossy();
        name.ends_with(".log") || (topic.kind == Kind::Compacted && name.contains(".log."))
    });
    let contents = segments.filter_map(|(_, bytes)| bytes.as_deref());
    contents.flat_map(|bytes| serials(&batches::parse_valid(bytes).0)).collect()
}

impl Run {
    /// Each acknowledged record was on two disks, so a healthy node must have it at any time. With
    /// `on_both`, both must have it. A record in the tier needs no disk.
    pub(super) fn check_files(&mut self, on_both: bool) -> Result<(), String> {
        let healthy = self.plan.healthy().into_iter();
        let disks = Vec::from_iter(healthy.map(|id| self.cluster.broker(id).machine.disk.mount()));
        let image = self.cluster.newest_image();
        let mut is_any_only_in_tier = false;
        for log in self.ledger.lock().logs.values() {
            let in_tier = match (&self.cluster.tiers, &image) {
                (Some(tiers), Some(image)) => uploaded(tiers, image, log.id).map_err(|why| {
                    format!("{NOT_LOST}: in the tier of {}, {why}", log.topic.name)
                })?,
                // Without a running node, the pointer is not known.
                (_, None) if self.plan.is_tiered(log.topic) => continue,
                _ => BTreeSet::new(),
            };
            let [first, second] = [0, 1].map(|place| stored(&*disks[place], log.topic));
            let (found, holders) = if on_both {
                (&first & &second, "one healthy node")
            } else {
                (&first | &second, "both healthy nodes")
            };
            is_any_only_in_tier |= !in_tier.is_subset(&found);
            let lacking = log.lacking(&(&found | &in_tier));
            if let (Some(from), Some(to)) = (lacking.first(), lacking.last()) {
                return Err(format!(
                    "{NOT_LOST}: the files of {holders} lack {} records of {}, from {from} to {to}",
                    lacking.len(),
                    log.topic.name
                ));
            }
        }
        if is_any_only_in_tier {
            self.ledger.lock().count("checks that needed the tier");
        }
        Ok(())
    }

    /// The metadata has each topic that was made, and none that was deleted.
    pub(super) fn check_topics(&self) -> Result<(), String> {
        let image = self.cluster.newest_image().expect("a whole cluster has metadata");
        let ledger = self.ledger.lock();
        if let Some(log) = ledger.logs.values().find(|log| image.topic(log.id).is_none()) {
            return Err(format!("{NOT_LOST}: the topic {} is gone", log.topic.name));
        }
        match ledger.deleted.iter().find_map(|id| image.topic(*id)) {
            Some(topic) => Err(format!("{STAYS_DELETED}: the deleted topic {} exists", topic.name)),
            None => Ok(()),
        }
    }
}
