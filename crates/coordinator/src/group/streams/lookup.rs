//! Finds the group and the member of a request, and checks the member's epoch.

use std::sync::Arc;

use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;

use super::draft::Draft;
use super::member::{Member, Progress};
use super::records;
use super::streams_group::StreamsGroup;
use super::tasks::Tasks;
use crate::consumer::{ApiError, JOIN_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::decision::Decision;
use crate::group::view::GroupView;
use crate::group::{MemberId, classic};

/// The streams group with this id.
pub(super) fn find_group<'a>(shard: &Decision<'a>, id: &str) -> Result<&'a StreamsGroup, ApiError> {
    let missing = || {
        let message = match shard.find(id) {
            Some(_) => format!("Group {id} is not a streams group."),
            None => format!("Group {id} not found."),
        };
        ApiError { code: ErrorCode::GroupIdNotFound, message }
    };
    shard.replicated.streams(id).ok_or_else(missing)
}

/// Starts the decision about a joining member. The group is created if it is missing; it replaces an
/// empty classic group, and keeps that group's offsets.
pub(super) fn find_or_create_group<'a>(
    shard: &'a mut Decision<'_>,
    id: &'a str,
) -> Result<Draft<'a>, ApiError> {
    match shard.find(id) {
        None => Ok(Draft::new(shard, id, None)),
        Some(group @ GroupView::Classic(_)) if group.is_empty() => {
            let mut draft = Draft::new(shard, id, None);
            draft.records.push(classic::record(id, None));
            draft.is_atomic = true;
            Ok(draft)
        }
        Some(_) => {
            let state = find_group(shard, id)?;
            Ok(Draft::new(shard, id, Some(state)))
        }
    }
}

/// Finds a member that must exist. An older incarnation of a static member is fenced.
pub(super) fn find_member<'a>(
    state: &'a StreamsGroup,
    group: &str,
    member: &str,
    instance: Option<&str>,
) -> Result<(&'a MemberId, &'a Member), ApiError> {
    let unknown = |message| ApiError { code: ErrorCode::UnknownMemberId, message };
    let Some(instance) = instance else {
        let message = || format!("Member {member} is not a member of group {group}.");
        return state.members.get_key_value(member).ok_or_else(|| unknown(message()));
    };
    match state.static_member(instance) {
        Some((id, found)) if **id == *member => Ok((id, found)),
        Some((id, _)) => ApiError::err(
            ErrorCode::FencedInstanceId,
            format!(
                "Static member {member} with instance id {instance} was fenced by member {id}."
            ),
        ),
        None => Err(unknown(format!("Instance id {instance} is unknown."))),
    }
}

/// Checks the epoch of a member that continues: its current one, or the previous one if the last
/// answer may be lost.
pub(super) fn check_epoch(
    member: &Member,
    request: &StreamsGroupHeartbeatRequest,
    owned: Option<&Tasks>,
) -> Result<(), ApiError> {
    let Progress { epoch: known, previous_epoch, ref assigned, .. } = *member.progress;
    let received = request.member_epoch;
    let is_covered =
        |owned: &Tasks| owned.0.iter().all(|(task, role)| assigned.covers(task, *role));
    let is_retry =
        || received < known && received == previous_epoch && owned.is_some_and(is_covered);
    let problem = if received != known && !is_retry() {
        let what = if received > known { "greater" } else { "smaller" };
        format!(
            "a {what} member epoch ({received}) than the one known by the group coordinator \
             ({known})"
        )
    } else if request.process_id.as_ref().is_some_and(|id| *id != member.profile.process_id) {
        "another process id than it joined with".to_owned()
    } else {
        return Ok(());
    };
    fenced(&problem)
}

/// Makes a member join again, because it has this problem.
pub(super) fn fenced<T>(problem: &str) -> Result<T, ApiError> {
    let message = format!(
        "The streams group member has {problem}. The member must abandon all its partitions and \
         rejoin."
    );
    ApiError::err(ErrorCode::FencedMemberEpoch, message)
}

/// Admits a joining member. A static member that returns with another id replaces the one that left.
pub(super) fn admit(
    draft: &mut Draft<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    let new = request.member_id.as_str();
    let instance = request.instance_id.as_deref();
    let known = instance.and_then(|instance| draft.state.static_member(instance));
    let Some((instance, (old, member))) = instance.zip(known) else {
        return check_size(draft, new);
    };
    if **old == *new {
        // The member was fenced, or the answer to its first attempt was lost.
        return Ok(());
    }
    if member.progress.epoch != STATIC_LEAVE_EPOCH || draft.state.members.contains_key(new) {
        let message = format!(
            "Static member {new} with instance id {instance} cannot join the group because the \
             instance id is owned by {old} member."
        );
        return ApiError::err(ErrorCode::UnreleasedInstanceId, message);
    }
    let old = old.clone();
    let profile = Arc::unwrap_or_clone(member.profile.clone());
    let progress = Arc::unwrap_or_clone(member.progress.clone());
    let progress = Progress { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..progress };
    let target = draft.state.target_of(&old).clone();
    draft.is_atomic = true;
    draft.remove_member(&old);
    draft.add_record(records::profile(draft.id, new, Some(profile)));
    draft.add_record(records::target(draft.id, new, Some(&target)));
    draft.add_record(records::progress(draft.id, new, Some(&progress)));
    Ok(())
}

/// Refuses a new member if the group is full.
fn check_size(draft: &Draft<'_>, member: &str) -> Result<(), ApiError> {
    let max = draft.context.settings.streams.max_size;
    if draft.state.members.len() < max || draft.state.members.contains_key(member) {
        return Ok(());
    }
    let message = format!("The streams group has reached its maximum capacity of {max} members.");
    ApiError::err(ErrorCode::GroupMaxSizeReached, message)
}
