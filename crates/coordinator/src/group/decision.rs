//! One decision of a shard: what it may read and change, and its effects so far.

use millrace_model::ErrorCode;

use super::ClientInfo;
use super::classic::{ActiveGroup, ClassicGroup};
use super::state::{Effects, ReplicatedState, SoftState};
use super::topics::Context;
use super::view::GroupView;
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
    /// The group with this id, of any type.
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
