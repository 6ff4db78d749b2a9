//! The open orders to erase keys, as the logs of a store see them. `crates/ERASURE.md` has the rules.
//!
//! A store without an order pays one atomic load for a read or a follower's append, and no byte in a
//! log.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use bytes::{Bytes, BytesMut};
use millrace_host::RwLock;
use millrace_model::{ErasedKeys, ErasureEnd, Offset, PartitionId, Planted, TopicId, Uuid};
use millrace_protocol::batch::{Record, emptied, retained};
use millrace_protocol::hash::erasure_digest;

use crate::batch::{self, Header};

/// What one order erases from one partition.
#[derive(Clone, Debug)]
pub struct ErasureRule {
    /// The id of the order, which is the salt of its hashes.
    pub order: Uuid,
    /// The number of the order, which a log records when it has been through it; 0 if the order has none.
    pub number: u32,
    /// The keys.
    pub keys: ErasedKeys,
    /// Records from here on stay.
    pub end: ErasureEnd,
}

/// The erasures of one topic, by their numbers. A log that passes an order has passed all earlier ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureNumbers {
    /// The newest order that all logs of this store have been through.
    pub required: u32,
    /// That order covers the partitions below this number.
    pub partitions: i32,
    /// The newest order. A log that gets its first batch later holds none of its records.
    pub newest: u32,
}

/// How far a log has come with an order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErasureStage {
    /// The log may hold such records, and its replica must not open before an attempt to erase them.
    Blocking,
    /// The log may hold such records. Reads leave them out.
    Pending,
    /// The log holds no such record. It still takes none from a leader.
    Done,
}

/// A rule with the progress of its log.
#[derive(Clone)]
pub(crate) struct LogErasure {
    pub(crate) rule: ErasureRule,
    pub(crate) stage: ErasureStage,
    /// The records that this store has removed for the order.
    pub(crate) removed: Arc<AtomicU64>,
}

#[derive(Default)]
pub(crate) struct Erasures {
    has_tasks: AtomicBool,
    tasks: RwLock<BTreeMap<PartitionId, Vec<LogErasure>>>,
    pub(crate) numbers: RwLock<BTreeMap<TopicId, ErasureNumbers>>,
}

impl ErasureRule {
    /// What remains of one whole batch, and how many records it has lost; `None` if it loses none.
    /// The header stays, even without a record, so the log gets no gap and keeps what it knows of
    /// producers and transactions.
    ///
    /// # Errors
    /// If the batch is damaged. A new checksum would hide that.
    pub fn apply(&self, bytes: &[u8]) -> Result<Option<(Bytes, u64)>, String> {
        let header = batch::parse(bytes)?;
        if header.is_control() || !self.covers(&header, header.base_offset) {
            return Ok(None);
        }
        let records = batch::records(bytes)?;
        let all: Result<Vec<Record<'_>>, _> = records.iter().collect();
        let mut kept = all.map_err(|error| error.to_string())?;
        let count = kept.len();
        kept.retain(|record| !self.erases(&header, record));
        if kept.len() == count {
            return Ok(None);
        }
        if !batch::crc_matches(bytes) {
            return Err("a checksum does not match".to_owned());
        }
        let left = if kept.is_empty() {
            emptied(&header)
        } else {
            retained(&header, &kept, header.delete_horizon()).map_err(|error| error.to_string())?
        };
        Ok(Some((left.freeze(), (count - kept.len()) as u64)))
    }

    fn covers(&self, header: &Header, offset: Offset) -> bool {
        if Planted::ErasureIgnoresEnd.is_here() {
            return true;
        }
        ErasureEnd { epoch: header.leader_epoch, offset } < self.end
    }

    fn erases(&self, header: &Header, record: &Record<'_>) -> bool {
        let is_named =
            |key: &[u8]| self.keys.digests.binary_search(&erasure_digest(self.order, key)).is_ok();
        self.covers(header, record.offset) && record.key.is_some_and(is_named)
    }
}

impl Erasures {
    /// See [`ErasureNumbers::required`].
    pub(crate) fn required(&self, id: PartitionId) -> u32 {
        let numbers = self.numbers.read().get(&id.topic).copied().unwrap_or_default();
        if id.index < numbers.partitions { numbers.required } else { 0 }
    }

    /// See [`ErasureNumbers::newest`].
    pub(crate) fn newest(&self, topic: TopicId) -> u32 {
        self.numbers.read().get(&topic).map_or(0, |numbers| numbers.newest)
    }

    pub(crate) fn add(&self, id: PartitionId, task: LogErasure) {
        self.tasks.write().entry(id).or_default().push(task);
        self.has_tasks.store(true, Ordering::SeqCst);
    }

    pub(crate) fn remove(&self, order: Uuid) {
        let mut all = self.tasks.write();
        all.retain(|_, tasks| {
            tasks.retain(|task| task.rule.order != order);
            !tasks.is_empty()
        });
        self.has_tasks.store(!all.is_empty(), Ordering::SeqCst);
    }

    /// The tasks of a log that have not come further than `stage`.
    pub(crate) fn up_to(&self, id: PartitionId, stage: ErasureStage) -> Vec<LogErasure> {
        if !self.has_tasks.load(Ordering::SeqCst) {
            return Vec::new();
        }
        let all = self.tasks.read();
        let tasks = all.get(&id).into_iter().flatten();
        tasks.filter(|task| task.stage as u8 <= stage as u8).cloned().collect()
    }

    pub(crate) fn set_stage(&self, id: PartitionId, order: Uuid, stage: ErasureStage) {
        let mut all = self.tasks.write();
        let tasks = all.get_mut(&id).into_iter().flatten();
        tasks.filter(|task| task.rule.order == order).for_each(|task| task.stage = stage);
    }
}

/// Whole batches without the records that `tasks` erase. A damaged batch stays as it is, for its
/// reader to find.
pub(crate) fn filtered(tasks: &[LogErasure], mut batches: Bytes) -> Bytes {
    for task in tasks {
        let mut changed = BytesMut::new();
        let mut copied = 0;
        for (at, header) in batch::whole_batches(&batches) {
            if let Ok(Some((left, _))) = task.rule.apply(&batches[at..at + header.size]) {
                changed.extend_from_slice(&batches[copied..at]);
                changed.extend_from_slice(&left);
                copied = at + header.size;
            }
        }
        if copied > 0 {
            changed.extend_from_slice(&batches[copied..]);
            batches = changed.freeze();
        }
    }
    batches
}
