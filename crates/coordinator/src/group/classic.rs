//! A group of the classic protocol: its members agree on an assignment that one of them, the
//! leader, computes (Kafka class `ClassicGroup`).
//!
//! The log has the last generation that got an assignment, [`RecordedGroup`]. Everything between
//! two such records is soft state, [`ClassicGroup`]: which members have joined, which wait, what
//! was chosen. If the coordinator fails during a rebalance, the next one starts again from the
//! recorded generation.

mod classic_group;
mod group_state;
mod member;
mod offsets;
mod rebalance;
mod subscription;

use millrace_model::Timestamp;

use super::{GroupStateCounts, Record};
use crate::wire::{GroupMetadataKey, GroupMetadataValue};

pub(crate) use classic_group::{ClassicGroup, join_error_reply, sync_error_reply};
pub(crate) use group_state::{ClassicGroupState, InitialDelay};
pub(crate) use member::{ClassicGroupMember, Protocols};
pub(crate) use rebalance::ActiveGroup;
pub(crate) use subscription::subscribed_topics;

/// The protocol type of consumers, as opposed to Connect workers, schema registries and others.
pub(crate) const CONSUMER_PROTOCOL_TYPE: &str = "consumer";

/// The group's newest record. The default stands for a simple group, which only commits offsets.
#[derive(Clone, Debug, PartialEq, Default)]
pub(crate) struct RecordedGroup(pub GroupMetadataValue);

impl RecordedGroup {
    /// The protocol type of its members, present or past; `None` for a simple group.
    pub fn protocol_type(&self) -> Option<&str> {
        Some(self.0.protocol_type.as_str()).filter(|kind| !kind.is_empty())
    }

    /// When the group entered the recorded state, if known.
    pub fn since(&self) -> Option<Timestamp> {
        let since = self.0.current_state_timestamp;
        (since != -1).then_some(Timestamp(since))
    }

    /// The group as its record describes it.
    pub fn view(&self) -> ClassicGroupView<'_> {
        let is_empty = self.0.members.is_empty();
        let state = if is_empty { ClassicGroupState::Empty } else { ClassicGroupState::Stable };
        let protocol_type = self.protocol_type();
        ClassicGroupView { state, since: self.since(), protocol_type, active: None }
    }
}

/// A classic group, read-only: from its soft state if it has any, otherwise from its record.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClassicGroupView<'a> {
    pub state: ClassicGroupState,
    /// When the group entered its state, if known.
    pub since: Option<Timestamp>,
    /// The protocol type of its members, present or past.
    pub protocol_type: Option<&'a str>,
    /// The soft state, which holds the members.
    pub active: Option<&'a ClassicGroup>,
}

impl ClassicGroupView<'_> {
    /// Whether the group has no members.
    pub fn is_empty(self) -> bool {
        self.state == ClassicGroupState::Empty
    }

    /// Whether its members are consumers.
    pub fn uses_consumer_protocol(self) -> bool {
        self.protocol_type == Some(CONSUMER_PROTOCOL_TYPE)
    }

    /// Counts the group among the groups of its state.
    pub fn count(self, states: &mut GroupStateCounts) {
        match self.state {
            ClassicGroupState::Empty => states.classic_empty += 1,
            ClassicGroupState::PreparingRebalance { .. } => states.classic_preparing_rebalance += 1,
            ClassicGroupState::CompletingRebalance => states.classic_completing_rebalance += 1,
            ClassicGroupState::Stable => states.classic_stable += 1,
        }
    }
}

/// The record of a classic group; without a value, its tombstone.
pub(crate) fn record(group: &str, value: Option<GroupMetadataValue>) -> Record {
    Record::GroupMetadata(GroupMetadataKey { group: group.to_owned() }, value)
}

/// The record of a group that has been joined for the first time: it makes the group known before
/// it has a generation.
pub(crate) fn new_group_record(group: &str, now: Timestamp) -> Record {
    let value = GroupMetadataValue {
        protocol: None,
        leader: None,
        current_state_timestamp: now.get(),
        ..Default::default()
    };
    record(group, Some(value))
}
