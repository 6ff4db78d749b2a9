//! Committed offsets, and those whose transaction is still open.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::limits::OFFSETS_TOPIC_BYTES;
use millrace_model::{LeaderEpoch, Offset, Planted, ProducerId, Timestamp, TopicId};

use super::{GroupId, Record};
use crate::shard::{RecordOrigin, TransactionMarker};
use crate::wire::{OffsetCommitKey, OffsetCommitValue};

/// An offset that a group has committed for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The next record to consume.
    pub offset: Offset,
    /// The leader epoch of the last consumed record.
    pub leader_epoch: LeaderEpoch,
    /// When the offset was committed.
    pub committed_at: Timestamp,
    /// The topic's id at the time of the commit; zero in records written before Kafka 4.1.
    pub topic_id: TopicId,
    /// Where the commit's record stands in the log.
    pub(crate) record_offset: Offset,
    extras: Option<Box<Extras>>,
}

/// What few offsets have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Extras {
    metadata: Box<str>,
    expires_at: Option<Timestamp>,
}

/// Offsets of one group: by topic, then by partition. The values are boxed, since a map takes room for eleven values
/// at once and often fills only half of it.
pub(crate) type GroupOffsets = BTreeMap<Arc<str>, Box<BTreeMap<i32, Box<CommittedOffset>>>>;

/// The offsets of all groups of a partition.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Offsets {
    committed: OffsetsByGroup,
    /// Offsets of open transactions, by producer.
    pending: BTreeMap<ProducerId, OffsetsByGroup>,
    /// The producers with an open transaction in each group, even if tombstones removed its
    /// offsets.
    open_transactions: BTreeMap<GroupId, BTreeSet<ProducerId>>,
    count: u64,
    /// The memory of the topics in `committed` and `pending`, without their offsets.
    topic_bytes: usize,
}

type OffsetsByGroup = BTreeMap<GroupId, GroupOffsets>;

impl Offsets {
    /// The committed offset of a partition.
    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        self.committed.get(group)?.get(topic)?.get(&partition).map(Box::as_ref)
    }

    /// All committed offsets of a group.
    pub fn committed_of(&self, group: &str) -> Option<&GroupOffsets> {
        self.committed.get(group)
    }

    /// Groups with committed offsets.
    pub fn groups(&self) -> impl Iterator<Item = (&GroupId, &GroupOffsets)> {
        self.committed.iter()
    }

    /// How many partitions a group has offsets for, those in open transactions included.
    pub fn count_of(&self, group: &str) -> usize {
        let committed = self.committed.get(group).into_iter();
        let topics = committed.chain(self.pending_of(group)).flatten();
        topics.map(|(_, partitions)| partitions.len()).sum()
    }

    /// The number of committed offsets.
    pub fn count(&self) -> u64 {
        self.count
    }

    /// An estimate of the memory of the groups' topics, without their offsets.
    pub fn topic_bytes(&self) -> usize {
        self.topic_bytes
    }

    /// Whether a transaction holds an offset for this partition.
    pub fn is_pending(&self, group: &str, topic: &str, partition: i32) -> bool {
        let mut by_transaction = self.pending_of(group).filter_map(|topics| topics.get(topic));
        by_transaction.any(|partitions| partitions.contains_key(&partition))
    }

    /// Whether a transaction with offsets of this group is open.
    pub fn has_open_transaction(&self, group: &str) -> bool {
        self.open_transactions.contains_key(group)
    }

    /// The offsets of this group in open transactions.
    pub fn pending_of(&self, group: &str) -> impl Iterator<Item = &GroupOffsets> {
        let producers = self.open_transactions.get(group).into_iter().flatten();
        let stores = producers.filter_map(|producer| self.pending.get(producer));
        stores.filter_map(move |store| store.get(group))
    }

    /// Applies an offset's record.
    pub fn replay(
        &mut self,
        key: OffsetCommitKey,
        mut value: Option<OffsetCommitValue>,
        at: RecordOrigin,
    ) {
        if Planted::CommitRemovesOffset.is_here() && at.offset.get() % 16 == 0 {
            value = None;
        }
        let bytes = &mut self.topic_bytes;
        match (value, at.producer) {
            (Some(value), None) => {
                let committed = CommittedOffset::from_record(value, at.offset);
                self.count += u64::from(insert_offset(&mut self.committed, &key, committed, bytes));
            }
            (Some(value), Some(producer)) => {
                let committed = CommittedOffset::from_record(value, at.offset);
                insert_offset(self.pending.entry(producer).or_default(), &key, committed, bytes);
                let open = self.open_transactions.entry(GroupId::from(key.group)).or_default();
                open.insert(producer);
            }
            (None, _) => {
                self.count -= u64::from(remove_offset(&mut self.committed, &key, bytes));
                for producer in self.open_transactions.get(key.group.as_str()).into_iter().flatten()
                {
                    if let Some(store) = self.pending.get_mut(producer) {
                        remove_offset(store, &key, bytes);
                    }
                }
            }
        }
    }

    /// Applies the end of a transaction. An offset with a later record in the log stays: compaction
    /// may have changed the order.
    pub fn replay_marker(&mut self, marker: TransactionMarker) {
        let pending = self.pending.remove(&marker.producer).unwrap_or_default();
        self.open_transactions.retain(|_, producers| {
            producers.remove(&marker.producer);
            !producers.is_empty()
        });
        let topics = pending.values().flat_map(BTreeMap::keys);
        self.topic_bytes -= topics.map(|topic| bytes_of(topic)).sum::<usize>();
        if !marker.committed {
            return;
        }
        for (group, of_group) in pending {
            let known = self.committed.entry(group).or_default();
            for (topic, partitions) in of_group {
                let known = partitions_of(known, &topic, &mut self.topic_bytes);
                for (partition, committed) in *partitions {
                    let older = known.get(&partition);
                    if older.is_none_or(|older| older.record_offset < committed.record_offset) {
                        self.count += u64::from(older.is_none());
                        known.insert(partition, committed);
                    }
                }
            }
        }
    }
}

/// Returns whether the partition had no offset before.
fn insert_offset(
    store: &mut OffsetsByGroup,
    key: &OffsetCommitKey,
    committed: CommittedOffset,
    topic_bytes: &mut usize,
) -> bool {
    let of_group = match store.get_mut(key.group.as_str()) {
        Some(known) => known,
        None => store.entry(GroupId::from(key.group.as_str())).or_default(),
    };
    partitions_of(of_group, &key.topic, topic_bytes)
        .insert(key.partition, Box::new(committed))
        .is_none()
}

/// A group's offsets of a topic. A topic that is new is added to `topic_bytes`.
fn partitions_of<'a>(
    of_group: &'a mut GroupOffsets,
    topic: &str,
    topic_bytes: &mut usize,
) -> &'a mut BTreeMap<i32, Box<CommittedOffset>> {
    if !of_group.contains_key(topic) {
        *topic_bytes += bytes_of(topic);
        of_group.insert(topic.into(), Box::default());
    }
    of_group.get_mut(topic).expect("it was just added")
}

fn bytes_of(topic: &str) -> usize {
    OFFSETS_TOPIC_BYTES + topic.len()
}

/// Returns whether there was an offset to remove.
fn remove_offset(
    store: &mut OffsetsByGroup,
    key: &OffsetCommitKey,
    topic_bytes: &mut usize,
) -> bool {
    let Some(of_group) = store.get_mut(key.group.as_str()) else {
        return false;
    };
    let Some(of_topic) = of_group.get_mut(key.topic.as_str()) else {
        return false;
    };
    let taken = of_topic.remove(&key.partition).is_some();
    if of_topic.is_empty() {
        of_group.remove(key.topic.as_str());
        *topic_bytes -= bytes_of(&key.topic);
    }
    if of_group.is_empty() {
        store.remove(key.group.as_str());
    }
    taken
}

impl CommittedOffset {
    /// The metadata that the client committed with the offset.
    pub fn metadata(&self) -> &str {
        self.extras.as_ref().map_or("", |extras| &extras.metadata)
    }

    /// When the offset expires, if the request had a retention time (OffsetCommit before version 5).
    pub fn expires_at(&self) -> Option<Timestamp> {
        self.extras.as_ref()?.expires_at
    }

    fn from_record(value: OffsetCommitValue, record_offset: Offset) -> CommittedOffset {
        let expires_at =
            (value.expire_timestamp != -1).then_some(Timestamp(value.expire_timestamp));
        let has_extras = expires_at.is_some() || !value.metadata.is_empty();
        CommittedOffset {
            offset: Offset(value.offset),
            leader_epoch: LeaderEpoch(value.leader_epoch),
            committed_at: Timestamp(value.commit_timestamp),
            extras: has_extras
                .then(|| Box::new(Extras { metadata: value.metadata.into(), expires_at })),
            topic_id: TopicId(value.topic_id),
            record_offset,
        }
    }
}

/// The tombstone of an offset.
pub(crate) fn tombstone(group: &str, topic: &str, partition: i32) -> Record {
    let key = OffsetCommitKey { group: group.to_owned(), topic: topic.to_owned(), partition };
    Record::OffsetCommit(key, None)
}
