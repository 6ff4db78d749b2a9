//! What the APIs that all types of groups share may ask of a group.

use super::Record;
use super::classic::{self, ClassicGroup, ClassicGroupView};
use super::state::{Group, ReplicatedState, SoftState};
use crate::consumer::ConsumerGroup;

/// A group of either type, read-only.
#[derive(Clone, Copy)]
pub(crate) enum GroupView<'a> {
    Classic(ClassicGroupView<'a>),
    Consumer(&'a ConsumerGroup),
}

impl<'a> GroupView<'a> {
    /// The group with this id. The soft state of a classic group takes precedence over its record.
    pub fn find(replicated: &'a ReplicatedState, soft: &'a SoftState, id: &str) -> Option<Self> {
        let recorded = match replicated.groups.get(id) {
            Some(Group::Consumer(group)) => return Some(Self::Consumer(group)),
            Some(Group::Classic(recorded)) => Some(recorded.view()),
            None => None,
        };
        soft.classic(id).map(ClassicGroup::view).or(recorded).map(Self::Classic)
    }

    /// Whether the group has no members.
    pub fn is_empty(self) -> bool {
        match self {
            Self::Classic(group) => group.is_empty(),
            Self::Consumer(group) => group.is_empty(),
        }
    }

    /// Whether a member subscribes to this topic.
    pub fn is_subscribed(self, topic: &str) -> bool {
        match self {
            Self::Classic(group) => group.active.is_some_and(|group| group.is_subscribed(topic)),
            Self::Consumer(group) => group.indexes.topics.contains_key(topic),
        }
    }

    /// The records that delete the group, but not its offsets.
    pub fn tombstones(self, id: &str) -> Vec<Record> {
        match self {
            Self::Classic(_) => vec![classic::record(id, None)],
            Self::Consumer(group) => group.tombstones(id),
        }
    }
}
