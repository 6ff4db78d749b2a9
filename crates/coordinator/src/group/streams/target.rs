//! Computes the target assignment of a group's epoch, when it is due.

use millrace_model::Timestamp;

use super::draft::Draft;
use super::plan::Plan;
use super::records;
use super::sticky::{self, MemberSpec};

/// Why the target of the group's epoch is not computed yet.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Delay {
    /// The group was empty, and waits for more members.
    Initial { remaining_ms: i64 },
    /// The last target is more recent than `streams.assignment.interval.ms`.
    Interval { remaining_ms: i64 },
}

/// Computes the target of the group's epoch if it is missing, or returns why that must wait.
pub(super) fn update(draft: &mut Draft<'_>, plan: &Plan) -> Option<Delay> {
    let epoch = draft.state.metadata.epoch;
    if draft.state.assignment_epoch >= epoch {
        return None;
    }
    let delay = delay(draft);
    // A target may be larger than a batch, so it never joins records that must be in one.
    if delay.is_some() || draft.is_atomic {
        return delay.or(Some(Delay::Interval { remaining_ms: 0 }));
    }
    let state = &*draft.state;
    let soft = draft.soft_if_any();
    let tags = &draft.settings.rack_aware_tags;
    let specs = state.members.iter().map(|(id, member)| MemberSpec {
        process: &member.profile.process_id,
        tags: tags.iter().map(|key| member.tag(key)).collect(),
        previous: state.target_of(id),
        offsets: soft.and_then(|soft| soft.report_of(id)).map_or(&[], |report| &report.offsets),
    });
    let targets =
        sticky::assign(&Vec::from_iter(specs), &plan.tasks, draft.settings.standby_replicas);
    let mut changed = Vec::new();
    for (id, tasks) in state.members.keys().zip(targets) {
        if state.target.get(id).is_none_or(|old| **old != tasks) {
            changed.push(records::target(draft.id, id, Some(&tasks)));
        }
    }
    for record in changed {
        draft.add_record(record);
    }
    // A target without tasks does not delay the first real one.
    let computed = if plan.obstacle.is_none() { draft.context.wall } else { Timestamp(0) };
    draft.add_record(records::target_epoch(draft.id, Some((epoch, computed))));
    None
}

fn delay(draft: &Draft<'_>) -> Option<Delay> {
    let now = draft.context.now;
    let delayed_until = draft.soft_if_any().and_then(|soft| soft.delayed_until);
    if let Some(until) = delayed_until.filter(|until| *until > now) {
        return Some(Delay::Initial { remaining_ms: until.get() - now.get() });
    }
    let last = draft.state.assignment_time.get();
    let elapsed_ms = draft.context.wall.get().saturating_sub(last);
    let interval_ms = i64::from(draft.settings.assignment_interval_ms);
    // If the clock was ahead, here or on a previous coordinator, the group must not wait for it.
    let is_recent = last != 0 && (0..interval_ms).contains(&elapsed_ms);
    is_recent.then(|| Delay::Interval { remaining_ms: interval_ms - elapsed_ms })
}
