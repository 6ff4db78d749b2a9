//! What the APIs that all types of groups share may ask of a group.
//!
//! Listing, deleting, offsets and expiry go through [`GroupView`] and name no type. Each `match` here
//! names every type, so the compiler lists what a new type must answer.

use millrace_model::{ErrorCode, TopicId};

use super::classic::{self, CONSUMER_PROTOCOL_TYPE, ClassicGroup, ClassicGroupView};
use super::commit::Committer;
use super::expire::ExpirationBase;
use super::share::ShareGroup;
use super::state::{Group, ReplicatedState, SoftState};
use super::streams::StreamsGroup;
use super::{GroupStateCounts, Record};
use crate::consumer::ConsumerGroup;

/// A group of any type, read-only.
#[derive(Clone, Copy)]
pub(crate) enum GroupView<'a> {
    Share(&'a ShareGroup),
    Classic(ClassicGroupView<'a>),
    Consumer(&'a ConsumerGroup),
    Streams(&'a StreamsGroup),
}

impl<'a> GroupView<'a> {
    /// The group with this id. The soft state of a classic group takes precedence over its record.
    pub fn find(replicated: &'a ReplicatedState, soft: &'a SoftState, id: &str) -> Option<Self> {
        let recorded = match replicated.groups.get(id) {
            Some(Group::Consumer(group)) => return Some(Self::Consumer(group)),
            Some(Group::Streams(group)) => return Some(Self::Streams(group)),
            Some(Group::Classic(recorded)) => Some(recorded.view()),
            Some(Group::Share(group)) => return Some(Self::Share(group)),
            None => None,
        };
        soft.classic(id).map(ClassicGroup::view).or(recorded).map(Self::Classic)
    }

    /// The group, if it is a classic group.
    pub fn as_classic(self) -> Option<ClassicGroupView<'a>> {
        match self {
            Self::Share(_) => None,
            Self::Classic(group) => Some(group),
            Self::Consumer(_) => None,
            Self::Streams(_) => None,
        }
    }

    /// The name of the group's type in ListGroups.
    pub fn type_name(self) -> &'static str {
        match self {
            Self::Share(_) => "share",
            Self::Classic(_) => "classic",
            Self::Consumer(_) => "consumer",
            Self::Streams(_) => StreamsGroup::TYPE,
        }
    }

    /// The name of the group's state in ListGroups.
    pub fn state_name(self) -> &'static str {
        match self {
            Self::Share(group) => group.state_name(),
            Self::Classic(group) => group.state.name(),
            Self::Consumer(group) => group.state_name(),
            Self::Streams(group) => group.state_name(),
        }
    }

    /// The protocol type of the group's members; empty for a group that only commits offsets.
    pub fn protocol_type(self) -> &'a str {
        match self {
            Self::Share(_) => "share",
            Self::Classic(group) => group.protocol_type.unwrap_or(""),
            Self::Consumer(_) => CONSUMER_PROTOCOL_TYPE,
            Self::Streams(_) => StreamsGroup::TYPE,
        }
    }

    /// Counts the group among the groups of its type and state.
    pub fn count(self, states: &mut GroupStateCounts) {
        match self {
            Self::Share(group) => group.count(states),
            Self::Classic(group) => group.count(states),
            Self::Consumer(group) => group.count(states),
            Self::Streams(group) => group.count(states),
        }
    }

    /// Whether the group has no members.
    pub fn is_empty(self) -> bool {
        match self {
            Self::Share(group) => group.is_empty(),
            Self::Classic(group) => group.is_empty(),
            Self::Consumer(group) => group.is_empty(),
            Self::Streams(group) => group.is_empty(),
        }
    }

    /// Whether a caller that is no member may commit offsets.
    pub fn takes_any_commit(self) -> bool {
        self.is_empty() && !matches!(self, Self::Share(_))
    }

    /// Whether the group may be deleted once its last offset has expired.
    pub fn is_unused(self) -> bool {
        match self {
            Self::Share(_) => false,
            Self::Classic(ClassicGroupView { active: Some(group), .. }) => group.is_unused(),
            Self::Classic(_) | Self::Consumer(_) => self.is_empty(),
            Self::Streams(_) => self.is_empty(),
        }
    }

    /// Whether a member subscribes to this topic.
    pub fn is_subscribed(self, topic: &str) -> bool {
        match self {
            Self::Share(_) => false,
            Self::Classic(group) => group.active.is_some_and(|group| group.is_subscribed(topic)),
            Self::Consumer(group) => group.indexes.topics.contains_key(topic),
            Self::Streams(group) => group.is_subscribed(topic),
        }
    }

    /// Whether this caller may commit offsets of these partitions.
    pub fn validate_commit<'p>(
        self,
        committer: &Committer<'_>,
        partitions: impl Iterator<Item = (&'p str, TopicId, i32)>,
    ) -> Result<(), ErrorCode> {
        match self {
            Self::Share(_) => Err(ErrorCode::GroupIdNotFound),
            Self::Classic(group) => group.validate_commit(committer),
            Self::Consumer(group) => {
                group.validate_commit(committer, partitions.map(|(_, id, index)| (id, index)))
            }
            Self::Streams(group) => {
                group.validate_commit(committer, partitions.map(|(name, _, index)| (name, index)))
            }
        }
    }

    /// Whether a caller that names this member id and epoch may fetch offsets.
    pub fn validate_fetch(self, member: Option<&str>, epoch: i32) -> Result<(), ErrorCode> {
        match self {
            Self::Share(_) => Ok(()),
            Self::Classic(_) => Ok(()),
            Self::Consumer(group) => group.validate_fetch(member, epoch),
            Self::Streams(group) => group.validate_fetch(member, epoch),
        }
    }

    /// Whether OffsetDelete may delete the offsets of topics that no member subscribes to.
    pub fn validate_offset_delete(self) -> Result<(), ErrorCode> {
        match self {
            Self::Share(_) => Err(ErrorCode::GroupIdNotFound),
            Self::Classic(group) => group.validate_offset_delete(),
            Self::Consumer(_) => Ok(()),
            Self::Streams(_) => Ok(()),
        }
    }

    /// The time from which the retention of the group's offsets counts; `None` if they do not expire.
    pub fn expiration_base(self) -> Option<ExpirationBase> {
        match self {
            Self::Share(_) => None,
            Self::Classic(group) => group.expiration_base(),
            Self::Consumer(_) => Some(ExpirationBase::CommitTime),
            Self::Streams(_) => Some(ExpirationBase::CommitTime),
        }
    }

    /// The records that delete the group, but not its offsets.
    pub fn tombstones(self, id: &str) -> Vec<Record> {
        match self {
            Self::Share(_) => ShareGroup::tombstones(id),
            Self::Classic(_) => vec![classic::record(id, None)],
            Self::Consumer(group) => group.tombstones(id),
            Self::Streams(group) => group.tombstones(id),
        }
    }
}
