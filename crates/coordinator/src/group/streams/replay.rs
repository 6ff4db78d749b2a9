//! Applies the records of streams groups, in any order that compaction leaves.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_model::Timestamp;

use super::member::{Member, MemberState, Progress};
use super::streams_group::{FIRST_EPOCH, StreamsGroup};
use super::tasks::{Role, Task, Tasks};
use super::topology::Topology;
use crate::consumer::LEAVE_EPOCH;
use crate::group::state::Group;
use crate::group::{GroupId, Record};
use crate::wire;

/// Applies a `StreamsGroup*` record.
pub(crate) fn replay(groups: &mut BTreeMap<GroupId, Group>, record: &Record) {
    let Some((id, is_value)) = group_of_record(record) else { return };
    if let Some(Group::Streams(state)) = groups.get_mut(id) {
        state.apply(record);
        if matches!(record, Record::StreamsGroupMetadata(_, None)) {
            groups.remove(id);
        }
    } else if is_value {
        // The group is new, or its offsets came first and made it a classic group (KAFKA-20254).
        let mut state = StreamsGroup::default();
        state.apply(record);
        groups.insert(GroupId::from(id), Group::Streams(Box::new(state)));
    }
}

/// The streams group of a record, and whether the record has a value.
fn group_of_record(record: &Record) -> Option<(&str, bool)> {
    Some(match record {
        Record::StreamsGroupMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::StreamsGroupTopology(key, value) => (&key.group_id, value.is_some()),
        Record::StreamsGroupMemberMetadata(key, value) => (&key.group_id, value.is_some()),
        Record::StreamsGroupTargetAssignmentMetadata(key, value) => {
            (&key.group_id, value.is_some())
        }
        Record::StreamsGroupTargetAssignmentMember(key, value) => (&key.group_id, value.is_some()),
        Record::StreamsGroupCurrentMemberAssignment(key, value) => (&key.group_id, value.is_some()),
        _ => return None,
    })
}

impl StreamsGroup {
    /// Applies a record of this group. Only this function changes the state.
    pub fn apply(&mut self, record: &Record) {
        match record {
            Record::StreamsGroupMetadata(_, Some(value)) => self.metadata = value.clone(),
            Record::StreamsGroupTopology(_, value) => {
                self.topology = Arc::new(Topology::new(value.clone().unwrap_or_default()));
            }
            Record::StreamsGroupMemberMetadata(key, Some(value)) => {
                let mut profile = value.clone();
                profile.client_tags.sort_by(|one, other| one.key.cmp(&other.key));
                self.change_member(&key.member_id, |member| member.profile = Arc::new(profile));
            }
            Record::StreamsGroupMemberMetadata(key, None) => {
                if let Some((id, member)) = self.members.remove_entry(key.member_id.as_str()) {
                    self.indexes.remove(&id, &member);
                }
            }
            Record::StreamsGroupTargetAssignmentMetadata(_, value) => {
                let value = value.as_ref();
                self.assignment_epoch = value.map_or(FIRST_EPOCH, |value| value.assignment_epoch);
                let time = value.map_or(0, |value| value.assignment_timestamp);
                self.assignment_time = Timestamp(time);
            }
            Record::StreamsGroupTargetAssignmentMember(key, Some(value)) => {
                self.target.insert(key.member_id.as_str().into(), Arc::new(target_of(value)));
            }
            Record::StreamsGroupTargetAssignmentMember(key, None) => {
                self.target.remove(key.member_id.as_str());
            }
            Record::StreamsGroupCurrentMemberAssignment(key, value)
                if value.is_some() || self.members.contains_key(key.member_id.as_str()) =>
            {
                let gone = || Progress {
                    epoch: LEAVE_EPOCH,
                    previous_epoch: LEAVE_EPOCH,
                    ..Progress::default()
                };
                let progress = Arc::new(value.as_ref().map_or_else(gone, progress_of));
                self.change_member(&key.member_id, |member| member.progress = progress);
            }
            _ => {}
        }
    }

    /// Changes a member, which is created if it is missing, and keeps the indexes true.
    fn change_member(&mut self, id: &str, change: impl FnOnce(&mut Member)) {
        let known = self.members.remove_entry(id);
        if let Some((id, member)) = &known {
            self.indexes.remove(id, member);
        }
        let (id, mut member) = known.unwrap_or_else(|| (id.into(), Member::default()));
        change(&mut member);
        self.indexes.add(&id, &member);
        self.members.insert(id, member);
    }
}

fn target_of(value: &wire::StreamsGroupTargetAssignmentMemberValue) -> Tasks {
    let mut tasks = Tasks::default();
    for ids in value.warmup_tasks.iter().chain(&value.standby_tasks) {
        tasks.add(Role::Standby, &ids.subtopology_id, &ids.partitions);
    }
    for ids in &value.active_tasks {
        tasks.add(Role::Active, &ids.subtopology_id, &ids.partitions);
    }
    tasks
}

fn progress_of(value: &wire::StreamsGroupCurrentMemberAssignmentValue) -> Progress {
    let mut active_since = BTreeMap::new();
    let assigned = [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks];
    let pending_revocation = [
        &value.active_tasks_pending_revocation,
        &value.standby_tasks_pending_revocation,
        &value.warmup_tasks_pending_revocation,
    ];
    let [assigned, pending_revocation] =
        [assigned, pending_revocation].map(|[active, standby, warmup]| {
            let mut tasks = Tasks::default();
            for ids in warmup.iter().chain(standby) {
                tasks.add(Role::Standby, &ids.subtopology_id, &ids.partitions);
            }
            for ids in active {
                let subtopology = Arc::<str>::from(ids.subtopology_id.as_str());
                let epochs = ids.assignment_epochs.as_deref().unwrap_or_default();
                for (place, &partition) in ids.partitions.iter().enumerate() {
                    let task = Task { subtopology: subtopology.clone(), partition };
                    // Kafka 4.1 recorded no epochs of tasks.
                    let since = epochs.get(place).copied().unwrap_or(value.member_epoch);
                    active_since.insert(task.clone(), since);
                    tasks.0.insert(task, Role::Active);
                }
            }
            tasks
        });
    Progress {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: MemberState::from_code(value.state),
        assigned,
        pending_revocation,
        active_since,
    }
}
