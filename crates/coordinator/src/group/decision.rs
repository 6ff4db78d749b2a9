//! One decision of a shard: what it may read and change, and its effects so far.

use millrace_model::ErrorCode;

use super::classic::{self, ActiveGroup, ClassicGroup, ClassicGroupView};
use super::state::{Effects, Group, ReplicatedState, SoftState};
use super::topics::Context;
use super::{ClientInfo, Record};
use crate::consumer::ConsumerGroup;
use crate::shard::ReplyTo;

/// The response to a request, or `None` if the handler answers it another way, usually in a later
/// decision. An error becomes the request's [refusal](super::GroupRequest::refuse); the effects
/// collected before it still take place.
pub(crate) type Outcome<T> = Result<Option<T>, ErrorCode>;

/// The client of a request, and where the response goes.
pub struct Caller {
    pub(crate) reply_to: ReplyTo,
    pub(crate) client: ClientInfo,
}

/// A shard while it decides on one input.
pub struct Decision<'a> {
    pub(crate) replicated: &'a ReplicatedState,
    pub(crate) soft: &'a mut SoftState,
    pub(crate) context: Context<'a>,
    pub(crate) effects: Effects,
}

impl Decision<'_> {
    /// The group with this id, of either type.
    pub(crate) fn find(&self, id: &str) -> Option<GroupView<'_>> {
        GroupView::find(self.replicated, self.soft, id)
    }

    /// The classic group with this id, if it has soft state.
    pub(crate) fn active_classic<'s>(&'s mut self, id: &'s str) -> Option<ActiveGroup<'s>> {
        let soft = self.soft.groups.get_mut(id)?;
        let group = soft.classic.as_mut()?;
        let timers = &mut soft.timers;
        Some(ActiveGroup { id, group, timers, context: self.context, effects: &mut self.effects })
    }

    /// The classic group with this id. Missing soft state is restored from its record, if any.
    pub(crate) fn activate_classic<'s>(&'s mut self, id: &'s str) -> ActiveGroup<'s> {
        let restore = || ClassicGroup::new(self.replicated.classic(id), self.context.wall);
        self.soft.group(id).classic.get_or_insert_with(restore);
        self.active_classic(id).expect("inserted above")
    }
}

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
