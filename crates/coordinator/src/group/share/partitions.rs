//! The partitions for which a share group has a state, and its order to the state shard (QUEUE-3
//! and QUEUE-5). Both are one record, of type 15.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{Offset, PartitionId, Planted, TopicId};
use millrace_protocol::messages::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use millrace_protocol::{Reader, TaggedFields};

use crate::group::{GroupId, Record, Topic, Topics};
use crate::wire::{ShareGroupStatePartitionMetadataKey, ShareGroupStatePartitionMetadataValue};

/// The tagged field of a topic with its ordered partitions: an index in 32 bits, and the number of an
/// [`Action`] in 64, for each.
const ACTIONS_TAG: u32 = 10_000;

/// The empty tagged field of an order that deletes its group.
const DELETES_GROUP_TAG: u32 = 10_001;

/// What the state shard is to do with one partition of a group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Begin anew at this offset.
    StartAt(Offset),
    /// Begin where `share.auto.offset.reset` says.
    StartAsConfigured,
    /// Begin at the log start.
    StartAtLogStart,
    /// Drop the state.
    Delete,
}

/// Work for the broker: have the state shard carry out the actions, and report them with
/// [`super::CompleteOrder`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// The group.
    pub group: GroupId,
    /// The offset of the order's record. A later order of the group has a greater one, and includes
    /// all actions that are not complete.
    pub number: Offset,
    /// The actions.
    pub actions: BTreeMap<PartitionId, Action>,
}

/// The partitions of a group. None is both ready and ordered.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Partitions {
    /// The partitions whose state exists. Only these are assigned.
    pub ready: BTreeMap<TopicId, BTreeSet<i32>>,
    pub ordered: BTreeMap<PartitionId, Action>,
    /// Whether the group is deleted when the order is complete.
    pub deletes_group: bool,
    /// The offset of the record.
    pub number: Offset,
}

impl Action {
    fn number(self) -> i64 {
        match self {
            Action::StartAt(offset) => offset.get(),
            Action::StartAsConfigured => -1,
            Action::StartAtLogStart => -2,
            Action::Delete => -3,
        }
    }

    fn of_number(number: i64) -> Action {
        match number {
            0.. => Action::StartAt(Offset(number)),
            -1 => Action::StartAsConfigured,
            -3 => Action::Delete,
            _ => Action::StartAtLogStart,
        }
    }
}

impl Partitions {
    /// The ready partitions.
    pub fn ready_ids(&self) -> impl Iterator<Item = PartitionId> {
        let topics = self.ready.iter();
        topics.flat_map(|(&topic, indexes)| {
            indexes.iter().map(move |&index| PartitionId { topic, index })
        })
    }

    /// The ready and the ordered partitions.
    pub fn all_ids(&self) -> impl Iterator<Item = PartitionId> {
        self.ready_ids().chain(self.ordered.keys().copied())
    }

    /// The actions for those partitions of a topic that neither have a state nor are getting one.
    pub fn missing(&self, topic: Topic) -> Vec<(PartitionId, Action)> {
        let ready = self.ready.get(&topic.id);
        let count = usize::try_from(topic.partitions).unwrap_or(0);
        if ready.is_some_and(|ready| ready.len() >= count) {
            return Vec::new();
        }
        let is_missing = |id: &PartitionId| {
            !ready.is_some_and(|ready| ready.contains(&id.index))
                && self.ordered.get(id).is_none_or(|action| *action == Action::Delete)
        };
        let ids = (0..topic.partitions).map(|index| PartitionId { topic: topic.id, index });
        let missing: Vec<PartitionId> = ids.filter(is_missing).collect();
        // Producers write to an added partition before the group learns of it (KAFKA-20742).
        let mut is_added = missing.len() < count;
        if Planted::AddedPartitionStartsAtEnd.is_here() {
            is_added = false;
        }
        let action = if is_added { Action::StartAtLogStart } else { Action::StartAsConfigured };
        missing.into_iter().map(|id| (id, action)).collect()
    }

    /// These partitions with further actions in their order.
    pub fn with(&self, actions: impl IntoIterator<Item = (PartitionId, Action)>) -> Partitions {
        let mut changed = Partitions { deletes_group: false, ..self.clone() };
        for (id, action) in actions {
            if let Some(ready) = changed.ready.get_mut(&id.topic) {
                ready.remove(&id.index);
            }
            changed.ordered.insert(id, action);
        }
        changed.ready.retain(|_, indexes| !indexes.is_empty());
        changed
    }

    /// The record. It leaves out deleted topics, whose state the state shard drops by itself.
    pub fn record(&self, group: &str, topics: &dyn Topics) -> Record {
        let mut value = ShareGroupStatePartitionMetadataValue::default();
        let entry = |topic: TopicId, partitions| {
            let topic_name = topics.name_of(topic)?.to_string();
            Some(TopicPartitionsInfo::new(topic.0, topic_name, partitions))
        };
        for (topic, indexes) in &self.ready {
            value.initialized_topics.extend(entry(*topic, indexes.iter().copied().collect()));
        }
        let ordered = Vec::from_iter(self.ordered.iter().map(|(id, action)| (*id, *action)));
        let kind = |(id, action): &(PartitionId, Action)| (id.topic, *action == Action::Delete);
        for alike in ordered.chunk_by(|one, next| kind(one) == kind(next)) {
            let (topic, is_deleted) = kind(&alike[0]);
            let indexes = alike.iter().map(|(id, _)| id.index).collect();
            let Some(mut info) = entry(topic, indexes) else { continue };
            let mut actions = Vec::new();
            for (id, action) in alike {
                actions.extend(id.index.to_be_bytes());
                actions.extend(action.number().to_be_bytes());
            }
            info.unknown_tagged_fields.push(ACTIONS_TAG, &actions);
            if is_deleted {
                let TopicPartitionsInfo { topic_id, topic_name, unknown_tagged_fields, .. } = info;
                value.deleting_topics.push(TopicInfo {
                    topic_id,
                    topic_name,
                    unknown_tagged_fields,
                });
            } else {
                value.initializing_topics.push(info);
            }
        }
        if self.deletes_group {
            value.unknown_tagged_fields.push(DELETES_GROUP_TAG, &[]);
        }
        Record::ShareGroupStatePartitionMetadata(key(group), Some(value))
    }

    /// Reads the record at the offset `number`.
    pub fn of_record(value: &ShareGroupStatePartitionMetadataValue, number: Offset) -> Partitions {
        let ready = value.initialized_topics.iter();
        let ready =
            ready.map(|info| (TopicId(info.topic_id), info.partitions.iter().copied().collect()));
        let starting = value.initializing_topics.iter();
        let starting =
            starting.flat_map(|info| actions(info.topic_id.into(), &info.unknown_tagged_fields));
        let deleting = value.deleting_topics.iter();
        let deleting =
            deleting.flat_map(|info| actions(info.topic_id.into(), &info.unknown_tagged_fields));
        Partitions {
            ready: ready.collect(),
            ordered: starting.chain(deleting).collect(),
            deletes_group: value
                .unknown_tagged_fields
                .iter()
                .any(|(tag, _)| tag == DELETES_GROUP_TAG),
            number,
        }
    }
}

pub(super) fn key(group: &str) -> ShareGroupStatePartitionMetadataKey {
    ShareGroupStatePartitionMetadataKey { group_id: group.to_owned() }
}

fn actions(topic: TopicId, fields: &TaggedFields) -> impl Iterator<Item = (PartitionId, Action)> {
    let field = fields.iter().find(|(tag, _)| *tag == ACTIONS_TAG);
    let mut reader = Reader::new(field.map_or(&[], |(_, bytes)| bytes));
    std::iter::from_fn(move || {
        let index = reader.i32().ok()?;
        Some((PartitionId { topic, index }, Action::of_number(reader.i64().ok()?)))
    })
}
