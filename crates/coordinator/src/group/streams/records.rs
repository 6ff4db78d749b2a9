//! The records of a streams group (Kafka class `StreamsCoordinatorRecordHelpers`).

use std::sync::Arc;

use millrace_model::Timestamp;
use millrace_protocol::messages::streams_group_current_member_assignment_value as current;
use millrace_protocol::messages::streams_group_target_assignment_member_value as target;

use super::member::{Profile, Progress};
use super::streams_group::StreamsGroup;
use super::tasks::{Role, Task, Tasks};
use crate::group::Record;
use crate::wire;

/// The group's epoch, or the group's tombstone.
pub(super) fn metadata(group: &str, value: Option<wire::StreamsGroupMetadataValue>) -> Record {
    Record::StreamsGroupMetadata(wire::StreamsGroupMetadataKey { group_id: group.into() }, value)
}

/// The group's topology, or its tombstone.
pub(super) fn topology(group: &str, value: Option<wire::StreamsGroupTopologyValue>) -> Record {
    Record::StreamsGroupTopology(wire::StreamsGroupTopologyKey { group_id: group.into() }, value)
}

/// What a member has told about itself, or the member's tombstone.
pub(super) fn profile(group: &str, id: &str, profile: Option<Profile>) -> Record {
    let key = wire::StreamsGroupMemberMetadataKey { group_id: group.into(), member_id: id.into() };
    Record::StreamsGroupMemberMetadata(key, profile)
}

/// A member's epoch and tasks, or their tombstone.
pub(super) fn progress(group: &str, id: &str, progress: Option<&Progress>) -> Record {
    let value = progress.map(|progress| {
        let with_epochs = |id: String, partitions: Vec<i32>| {
            let subtopology = Arc::<str>::from(id.as_str());
            let epochs = partitions.iter().map(|&partition| {
                progress.active_since[&Task { subtopology: subtopology.clone(), partition }]
            });
            let epochs = Some(epochs.collect());
            current::TaskIds::new(id, partitions, epochs)
        };
        let plain = |subtopology_id, partitions| current::TaskIds {
            subtopology_id,
            partitions,
            ..Default::default()
        };
        let Progress { assigned, pending_revocation, .. } = progress;
        wire::StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: progress.epoch,
            previous_member_epoch: progress.previous_epoch,
            state: progress.state as i8,
            active_tasks: assigned.lists(Role::Active, with_epochs),
            standby_tasks: assigned.lists(Role::Standby, plain),
            active_tasks_pending_revocation: pending_revocation.lists(Role::Active, with_epochs),
            standby_tasks_pending_revocation: pending_revocation.lists(Role::Standby, plain),
            ..Default::default()
        }
    });
    let key = wire::StreamsGroupCurrentMemberAssignmentKey {
        group_id: group.into(),
        member_id: id.into(),
    };
    Record::StreamsGroupCurrentMemberAssignment(key, value)
}

/// A member's target assignment, or its tombstone.
pub(super) fn target(group: &str, id: &str, tasks: Option<&Tasks>) -> Record {
    let value = tasks.map(|tasks| wire::StreamsGroupTargetAssignmentMemberValue {
        active_tasks: tasks.lists(Role::Active, target::TaskIds::new),
        standby_tasks: tasks.lists(Role::Standby, target::TaskIds::new),
        ..Default::default()
    });
    let key = wire::StreamsGroupTargetAssignmentMemberKey {
        group_id: group.into(),
        member_id: id.into(),
    };
    Record::StreamsGroupTargetAssignmentMember(key, value)
}

/// The epoch of all target assignments and when they were computed, or its tombstone.
pub(super) fn target_epoch(group: &str, computed: Option<(i32, Timestamp)>) -> Record {
    let value = computed.map(|(epoch, time)| wire::StreamsGroupTargetAssignmentMetadataValue {
        assignment_epoch: epoch,
        assignment_timestamp: time.get(),
        ..Default::default()
    });
    let key = wire::StreamsGroupTargetAssignmentMetadataKey { group_id: group.into() };
    Record::StreamsGroupTargetAssignmentMetadata(key, value)
}

/// Removes a member. In this order no record of it is left without the member.
pub(super) fn member_tombstones(group: &str, id: &str) -> [Record; 3] {
    [progress(group, id, None), target(group, id, None), profile(group, id, None)]
}

impl StreamsGroup {
    /// The tombstones of an empty group. The last one removes the group.
    pub fn tombstones(&self, group: &str) -> Vec<Record> {
        let targets = self.target.keys().map(|id| target(group, id, None));
        let rest = [target_epoch(group, None), topology(group, None), metadata(group, None)];
        targets.chain(rest).collect()
    }
}
