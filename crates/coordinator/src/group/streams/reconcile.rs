//! One step of a member towards its target (Kafka class `streams.CurrentAssignmentBuilder`). The
//! member revokes first. It gets an active task only when no other member holds it as active, and
//! any task only when the other members of its process have released it.
//!
//! A task that stays with its member changes its role in place, so that the member keeps its state.

use millrace_model::Planted;

use super::lookup;
use super::member::{Member, MemberState, Progress};
use super::streams_group::StreamsGroup;
use super::tasks::{Role, Task, Tasks};
use crate::consumer::ApiError;

/// The member's progress after one step; `None` if it stays as it is. `owned` is what the request
/// reports.
pub(super) fn reconcile(
    group: &StreamsGroup,
    id: &str,
    member: &Member,
    owned: Option<&Tasks>,
) -> Result<Option<Progress>, ApiError> {
    let now = &*member.progress;
    match now.state {
        _ if now.has_reached(group.assignment_epoch) => Ok(None),
        MemberState::UnrevokedTasks if still_runs(owned, now) => Ok(None),
        MemberState::Unknown if owned.is_none_or(|owned| !owned.0.is_empty()) => {
            lookup::fenced("a state that only a newer coordinator knows")
        }
        _ => {
            let target = group.target_of(id);
            let mut next = revoke(now, target);
            if next.pending_revocation.0.is_empty() || !still_runs(owned, &next) {
                take_free_tasks(group, member, target, &mut next);
            }
            let Progress { assigned, pending_revocation, active_since, .. } = &mut next;
            active_since.retain(|task, _| {
                assigned.covers(task, Role::Active) || pending_revocation.covers(task, Role::Active)
            });
            let is_same = next.epoch == now.epoch
                && next.state == now.state
                && next.assigned == now.assigned
                && next.pending_revocation == now.pending_revocation;
            Ok((!is_same).then_some(next))
        }
    }
}

/// Whether the member may still run a task that it must revoke. True if the request omits its tasks.
fn still_runs(owned: Option<&Tasks>, progress: &Progress) -> bool {
    let Some(owned) = owned else { return true };
    let exceeds =
        |task: &Task| owned.role_of(task).is_some_and(|role| !progress.assigned.covers(task, role));
    progress.pending_revocation.0.keys().any(exceeds)
}

/// The member, in its epoch, with what the target does not cover moved to the tasks to revoke.
fn revoke(now: &Progress, target: &Tasks) -> Progress {
    let mut next = Progress {
        epoch: now.epoch,
        previous_epoch: now.epoch,
        state: MemberState::UnrevokedTasks,
        active_since: now.active_since.clone(),
        ..Progress::default()
    };
    for (task, &role) in &now.assigned.0 {
        if target.covers(task, role) {
            next.assigned.0.insert(task.clone(), role);
            continue;
        }
        next.pending_revocation.0.insert(task.clone(), role);
        if target.role_of(task) == Some(Role::Standby) {
            next.assigned.0.insert(task.clone(), Role::Standby);
        }
    }
    next
}

/// Moves a member that has nothing to revoke to the target's epoch, with the tasks that are free.
fn take_free_tasks(group: &StreamsGroup, member: &Member, target: &Tasks, next: &mut Progress) {
    next.epoch = group.assignment_epoch;
    next.state = MemberState::Stable;
    next.pending_revocation = Tasks::default();
    for (task, &role) in &target.0 {
        if next.assigned.role_of(task) == Some(role) {
            continue;
        }
        if !is_free(group, member, task, role) {
            next.state = MemberState::UnreleasedTasks;
            continue;
        }
        next.assigned.0.insert(task.clone(), role);
        if role == Role::Active {
            next.active_since.insert(task.clone(), next.epoch);
        }
    }
}

fn is_free(group: &StreamsGroup, member: &Member, task: &Task, role: Role) -> bool {
    if Planted::TaskBeforeRelease.is_here() && role == Role::Active {
        return !group.indexes.is_held_beside(member, task);
    }
    if Planted::StandbyBesideActive.is_here() && role == Role::Standby {
        return true;
    }
    let is_taken = role == Role::Active && group.indexes.is_active_elsewhere(member, task);
    !is_taken && !group.indexes.is_held_beside(member, task)
}
