//! The replicated state of a streams group. Only [`StreamsGroup::apply`] changes it.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::Timestamp;
use millrace_protocol::messages::streams_group_metadata_value::StreamsGroupMetadataValue;

use super::member::Member;
use super::tasks::{Task, Tasks};
use super::topology::Topology;
use crate::counts;
use crate::group::{GroupStateCounts, InstanceId, MemberId};

/// The first epoch of a group and of its target. Epoch 0 is that of a joining member.
pub(super) const FIRST_EPOCH: i32 = 1;

/// The replicated state of a streams group.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct StreamsGroup {
    /// The group's epoch, with the topics and settings that it was started for.
    pub metadata: StreamsGroupMetadataValue,
    /// Without subtopologies while the log has no record of it.
    pub topology: Arc<Topology>,
    /// The epoch for which the targets were computed.
    pub assignment_epoch: i32,
    /// When tasks were last assigned, by the wall clock; 0 if the next target need not wait.
    pub assignment_time: Timestamp,
    pub members: BTreeMap<MemberId, Member>,
    pub target: BTreeMap<MemberId, Arc<Tasks>>,
    pub indexes: Indexes,
}

/// What follows from the members, and would be slow to compute each time. Holders are counted,
/// because a compacted log may name a task's new holder before the old one's release.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Indexes {
    pub static_members: BTreeMap<InstanceId, MemberId>,
    /// The number of members that hold each task as active.
    pub active_holders: BTreeMap<Task, u32>,
    /// For each process, the number of its members that hold each task in any role.
    pub process_holders: BTreeMap<String, BTreeMap<Task, u32>>,
    /// The sum of [`Member::text_bytes`].
    pub text_bytes: usize,
    /// The wrapping sum of [`Member::endpoint_hash`].
    pub endpoints_hash: u64,
}

impl Default for StreamsGroup {
    fn default() -> Self {
        StreamsGroup {
            metadata: StreamsGroupMetadataValue { epoch: FIRST_EPOCH, ..Default::default() },
            topology: Arc::default(),
            assignment_epoch: FIRST_EPOCH,
            assignment_time: Timestamp(0),
            members: BTreeMap::new(),
            target: BTreeMap::new(),
            indexes: Indexes::default(),
        }
    }
}

impl StreamsGroup {
    /// The group's type and protocol type in ListGroups.
    pub const TYPE: &str = "streams";

    /// Whether the group has no members.
    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// The name of the group's state in ListGroups and StreamsGroupDescribe.
    pub fn state_name(&self) -> &'static str {
        let has_reached = |member: &Member| member.progress.has_reached(self.assignment_epoch);
        if self.is_empty() {
            "Empty"
        } else if self.metadata.validated_topology_epoch != self.topology.epoch() {
            "NotReady"
        } else if self.metadata.epoch > self.assignment_epoch {
            "Assigning"
        } else if self.members.values().all(has_reached) {
            "Stable"
        } else {
            "Reconciling"
        }
    }

    /// Counts the group among the groups of its state.
    pub fn count(&self, states: &mut GroupStateCounts) {
        match self.state_name() {
            "Empty" => states.streams_empty += 1,
            "NotReady" => states.streams_not_ready += 1,
            "Assigning" => states.streams_assigning += 1,
            "Stable" => states.streams_stable += 1,
            _ => states.streams_reconciling += 1,
        }
    }

    /// Whether the group has members and reads this topic.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        !self.is_empty() && self.topology.readers.contains_key(topic)
    }

    /// The target assignment of a member; empty if it has none.
    pub fn target_of(&self, member: &str) -> &Tasks {
        static EMPTY: Tasks = Tasks(BTreeMap::new());
        self.target.get(member).map_or(&EMPTY, |target| target)
    }

    /// The member that has this static identity.
    pub fn static_member(&self, instance: &str) -> Option<(&MemberId, &Member)> {
        self.members.get_key_value(self.indexes.static_members.get(instance)?)
    }
}

impl Indexes {
    /// Adds a member to the indexes.
    pub fn add(&mut self, id: &MemberId, member: &Member) {
        if let Some(instance) = &member.profile.instance_id {
            self.static_members.insert(instance.as_str().into(), id.clone());
        }
        self.text_bytes += member.text_bytes();
        self.endpoints_hash = self.endpoints_hash.wrapping_add(member.endpoint_hash());
        for task in member.progress.active_since.keys() {
            counts::increase(&mut self.active_holders, task.clone());
        }
        if member.progress.held().next().is_some() {
            let holders = self.process_holders.entry(member.profile.process_id.clone());
            let holders = holders.or_default();
            for task in member.progress.held() {
                counts::increase(holders, task.clone());
            }
        }
    }

    /// Removes a member from the indexes.
    pub fn remove(&mut self, id: &MemberId, member: &Member) {
        if let Some(instance) = member.profile.instance_id.as_deref()
            && self.static_members.get(instance) == Some(id)
        {
            self.static_members.remove(instance);
        }
        self.text_bytes -= member.text_bytes();
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(member.endpoint_hash());
        for task in member.progress.active_since.keys() {
            counts::decrease(&mut self.active_holders, task);
        }
        let process = &member.profile.process_id;
        let Some(holders) = self.process_holders.get_mut(process) else { return };
        for task in member.progress.held() {
            counts::decrease(holders, task);
        }
        if holders.is_empty() {
            self.process_holders.remove(process);
        }
    }

    /// Whether a member other than this one holds the task as active.
    pub fn is_active_elsewhere(&self, member: &Member, task: &Task) -> bool {
        let own = u32::from(member.progress.active_since.contains_key(task));
        self.active_holders.get(task).is_some_and(|holders| *holders > own)
    }

    /// Whether another member of this member's process holds the task in any role.
    pub fn is_held_beside(&self, member: &Member, task: &Task) -> bool {
        let own = u32::from(member.progress.holds(task));
        let holders = self.process_holders.get(&member.profile.process_id);
        holders.and_then(|holders| holders.get(task)).is_some_and(|holders| *holders > own)
    }
}
