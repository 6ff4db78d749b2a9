//! Orders to erase keys. `crates/ERASURE.md` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::{
    BrokerId, ErasedKeys, ErasureEnd, PartitionId, Timestamp, TopicId, TopicName, Uuid,
};

/// An order to erase keys. It never holds a key, and once it is complete no hash of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Erasure {
    /// The order's random id, which is the salt of its hashes.
    pub id: Uuid,
    /// The controller gives each order a higher number than all before.
    /// An order has 0 if it was stored below level 10 of `millrace.records.version`.
    pub number: u32,
    /// Who gave the order.
    pub principal: String,
    /// When the controller took the order.
    pub ordered_at: Timestamp,
    /// When the last report came, or the order was cancelled; `None` while it is open.
    pub completed_at: Option<Timestamp>,
    /// Whether an operator has ended the order before all reports came.
    pub is_cancelled: bool,
    /// The topics. They stay here when a topic is deleted.
    pub topics: Arc<[ErasedTopic]>,
    /// The number of keys.
    pub keys: u32,
    /// The removed copies of records, as they were reported.
    pub records: u64,
    /// The brokers that hold no such record any more; empty once the order is complete.
    pub brokers: BTreeSet<BrokerId>,
    /// The partitions whose tiers hold no such record any more; empty once the order is complete.
    pub tiers: BTreeSet<PartitionId>,
}

/// One topic of an erasure. A complete erasure keeps only its id and name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasedTopic {
    /// The topic's id.
    pub id: TopicId,
    /// The topic's name.
    pub name: TopicName,
    /// The hashes of the keys.
    pub keys: ErasedKeys,
    /// The end of each partition, by number.
    pub ends: Vec<ErasureEnd>,
}

/// What a broker has done for an erasure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ErasureReport {
    /// The order.
    pub id: Uuid,
    /// The broker, if none of its disks holds such a record any more.
    pub broker: Option<BrokerId>,
    /// The partitions whose tiers it has rewritten.
    pub tiers: Vec<PartitionId>,
    /// The copies of records that it has removed there.
    pub records: u64,
}

/// A fact about erasures.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ErasureRecord {
    /// An order is new, or complete.
    Order(Arc<Erasure>),
    /// An open order has come further.
    Report(ErasureReport),
    /// The cluster forgets a complete order.
    Forgotten(Uuid),
    /// Keys were erased from this topic.
    Topic(TopicId),
    /// A numbered order of this topic is complete, and was not cancelled.
    Fulfilled(TopicId, ErasedUpTo),
}

/// A numbered order, as far as it concerns one topic.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErasedUpTo {
    /// The order's number; 0 for no order.
    pub number: u32,
    /// The order covers the partitions below this index.
    pub partitions: i32,
}

/// The numbered orders of one topic, as they concern one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ErasureProgress {
    /// The newest order that is fulfilled, or that is open and has the broker's report.
    pub required: ErasedUpTo,
    /// The number of the newest order, open or not.
    pub newest: u32,
}

/// Something that keeps an erasure open.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Awaited {
    /// The broker that must report; `None` for the tier of a partition without a leader.
    pub broker: Option<BrokerId>,
    /// Why it has not reported.
    pub reason: WaitReason,
    /// Its replica; `None` if it has none, and only looks for leftover files.
    pub partition: Option<PartitionId>,
}

/// Why a broker has not reported. The numbers are those of DescribeErasures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitReason {
    /// It runs, and is at work or waits for a transaction.
    Erasing = 0,
    /// It is fenced.
    Offline = 1,
    /// It is not registered, and may come back with its disks.
    Unregistered = 2,
    /// The log directory of the replica has failed.
    FailedDirectory = 3,
    /// The leader has not rewritten the partition's tier.
    Tier = 4,
}

impl Erasure {
    /// Each partition of an open order, with its topic and its end.
    pub fn partitions(&self) -> impl Iterator<Item = (PartitionId, &ErasedTopic, ErasureEnd)> {
        self.topics.iter().flat_map(|topic| {
            let ends = (0..).zip(&topic.ends);
            ends.map(move |(index, end)| (PartitionId { topic: topic.id, index }, topic, *end))
        })
    }

    /// What an open order covers of each topic.
    pub(crate) fn coverage(&self) -> impl Iterator<Item = (TopicId, ErasedUpTo)> {
        self.topics.iter().map(|topic| {
            let partitions = topic.ends.len().try_into().unwrap_or(i32::MAX);
            (topic.id, ErasedUpTo { number: self.number, partitions })
        })
    }

    /// What remains of the order once it is complete.
    pub(crate) fn completed(&self, now: Timestamp) -> Erasure {
        let shrunk = |topic: &ErasedTopic| ErasedTopic {
            id: topic.id,
            name: topic.name.clone(),
            keys: ErasedKeys::default(),
            ends: Vec::new(),
        };
        Erasure {
            completed_at: Some(now),
            topics: self.topics.iter().map(shrunk).collect(),
            brokers: BTreeSet::new(),
            tiers: BTreeSet::new(),
            ..self.clone()
        }
    }
}
