//! Members leave: for good, temporarily, or because a timer expired.

use std::collections::BTreeSet;

use millrace_model::Timestamp;
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_heartbeat_response::StreamsGroupHeartbeatResponse;

use super::draft::Draft;
use super::member::{MemberState, Progress};
use super::response::StreamsHeartbeatAnswer;
use super::streams_group::StreamsGroup;
use super::tasks::Role;
use super::{lookup, records};
use crate::consumer::{ApiError, JOIN_EPOCH, LEAVE_RETRY_MS, STATIC_LEAVE_EPOCH};
use crate::group::MemberId;
use crate::group::decision::Decision;
use crate::group::state::Timer;

/// StreamsGroupHeartbeat with epoch -1 or -2.
pub(super) fn leave(
    shard: &mut Decision<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeatAnswer, ApiError> {
    let group = request.group_id.as_str();
    let state = lookup::find_group(shard, group)?;
    let instance = request.instance_id.as_deref();
    let (id, member) = lookup::find_member(state, group, &request.member_id, instance)?;
    let mut draft = Draft::new(shard, group, Some(state));
    if request.shutdown_application {
        draft.soft().shutdown_by.get_or_insert_with(|| id.clone());
    }
    if request.member_epoch == STATIC_LEAVE_EPOCH {
        // A static member restarts: its tasks are kept until its session ends.
        let assigned = member.progress.assigned.clone();
        let active = assigned.with_role(Role::Active);
        let away = Progress {
            epoch: STATIC_LEAVE_EPOCH,
            previous_epoch: member.progress.previous_epoch,
            active_since: active.map(|task| (task.clone(), JOIN_EPOCH)).collect(),
            assigned,
            ..Progress::default()
        };
        draft.timers().cancel(&Timer::Revocation(id.clone()));
        draft.records.push(records::progress(group, id, Some(&away)));
        draft.finish();
    } else {
        remove_members(draft, &BTreeSet::from([id.clone()]));
    }
    Ok(StreamsHeartbeatAnswer::of(StreamsGroupHeartbeatResponse {
        member_id: request.member_id.clone(),
        member_epoch: request.member_epoch,
        ..Default::default()
    }))
}

/// Removes all members whose timers are due, in one decision.
pub(crate) fn expire(shard: &mut Decision<'_>, group: &str, state: &StreamsGroup) {
    let now = shard.context.now;
    let mut draft = Draft::new(shard, group, Some(state));
    let state_of = |id: &MemberId| state.members.get(id).map(|member| member.progress.state);
    let mut expired = BTreeSet::new();
    while let Some(timer) = draft.timers().expire(now) {
        match timer {
            Timer::Session(id) if state_of(&id).is_some() => expired.insert(id),
            Timer::Revocation(id) if state_of(&id) == Some(MemberState::UnrevokedTasks) => {
                expired.insert(id)
            }
            _ => continue,
        };
    }
    if !expired.is_empty() {
        remove_members(draft, &expired);
    }
}

/// Starts the timers of all members after the shard was loaded.
pub(crate) fn start_timers(shard: &mut Decision<'_>, group: &str, state: &StreamsGroup) {
    let session_ms = shard.context.settings.streams.of(group).session_timeout_ms;
    let now = shard.context.now;
    let timers = &mut shard.soft.group(group).timers;
    for (id, member) in &state.members {
        timers.start(Timer::Session(id.clone()), now, session_ms);
        if member.progress.state == MemberState::UnrevokedTasks {
            timers.start(Timer::Revocation(id.clone()), now, member.profile.rebalance_timeout_ms);
        }
    }
}

fn remove_members(mut draft: Draft<'_>, leaving: &BTreeSet<MemberId>) {
    let now = draft.context.now;
    draft.start_epoch(draft.state.metadata.clone());
    for member in leaving {
        draft.timers().cancel(&Timer::Revocation(member.clone()));
        draft.timers().start(Timer::Session(member.clone()), now, LEAVE_RETRY_MS);
        draft.remove_member(member);
    }
    if draft.state.is_empty() {
        let computed = (draft.state.metadata.epoch, Timestamp(0));
        draft.add_record(records::target_epoch(draft.id, Some(computed)));
    }
    draft.finish();
}
