//! StreamsGroupHeartbeat, versions 0 and 1 (KIP-1071): a member joins, reports its tasks, gets its
//! assignment, or leaves.
//!
//! - Version 1: the coordinator may ask for the topology's description (KIP-1331).
//! - An empty group takes a new topology. Kafka demands that the group is deleted first.

use std::sync::Arc;

use millrace_model::limits::MAX_GROUP_SUBSCRIPTION_BYTES;
use millrace_model::{ErrorCode, Timestamp, map_of};
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_member_metadata_value::{Endpoint, KeyValue};
use millrace_protocol::messages::streams_group_metadata_value::LastAssignmentConfig;

use super::draft::Draft;
use super::member::{Member, MemberState, Profile, Progress};
use super::plan::Plan;
use super::reconcile::reconcile;
use super::response::{MemberChange, StreamsHeartbeatAnswer};
use super::settings::StreamsGroupSettings;
use super::soft::{Planned, StreamsSoftState};
use super::tasks::{Task, Tasks};
use super::{leave, lookup, records, target, topology, validate};
use crate::consumer::{ApiError, JOIN_EPOCH, LEAVE_EPOCH, STATIC_LEAVE_EPOCH};
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::state::Timer;
use crate::group::{ClientInfo, GroupRequest, MemberId};
use crate::wire::StreamsGroupMetadataValue;

/// The topology epoch in a record that has none.
const NO_TOPOLOGY_EPOCH: i32 = -1;

impl GroupRequest for StreamsGroupHeartbeatRequest {
    type Response = StreamsHeartbeatAnswer;

    const RUNS_INLINE: bool = true;
    const NEEDS_CLIENT_INFO: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> StreamsHeartbeatAnswer {
        StreamsHeartbeatAnswer::refusal(error, None)
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let refusal =
            |error: ApiError| StreamsHeartbeatAnswer::refusal(error.code, Some(error.message));
        Ok(Some(decide(shard, &caller.client, self).unwrap_or_else(refusal)))
    }
}

fn decide(
    shard: &mut Decision<'_>,
    client: &ClientInfo,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<StreamsHeartbeatAnswer, ApiError> {
    validate::check_enabled(shard.context.settings)?;
    validate::check_request(request)?;
    let group = request.group_id.as_str();
    let owned = Tasks::owned_in(request);
    let draft = match request.member_epoch {
        LEAVE_EPOCH | STATIC_LEAVE_EPOCH => return leave::leave(shard, request),
        JOIN_EPOCH => {
            let mut draft = lookup::find_or_create_group(shard, group)?;
            take_topology(&mut draft, request)?;
            lookup::admit(&mut draft, request)?;
            draft
        }
        _ => {
            let state = lookup::find_group(shard, group)?;
            let instance = request.instance_id.as_deref();
            let (_, member) = lookup::find_member(state, group, &request.member_id, instance)?;
            lookup::check_epoch(member, request, owned.as_ref())?;
            Draft::new(shard, group, Some(state))
        }
    };
    advance(draft, client, request, owned.as_ref())
}

/// Compares the topology of a joining member with the group's. An empty group takes it, and starts
/// its initial delay.
fn take_topology(
    draft: &mut Draft<'_>,
    request: &StreamsGroupHeartbeatRequest,
) -> Result<(), ApiError> {
    let brought = request.topology.as_ref().map(topology::recorded).unwrap_or_default();
    let is_same = draft.state.topology.is_same(&brought);
    if !is_same {
        validate::check_topology(&brought, draft.context.settings)?;
    }
    if !draft.state.is_empty() {
        if is_same || brought.epoch < draft.state.topology.epoch() {
            return Ok(());
        }
        let message = "Topology updates are not supported yet. Stop all instances of the \
                       application; the empty group then takes the new topology.";
        return ApiError::err(ErrorCode::InvalidRequest, message);
    }
    if !is_same {
        draft.add_record(records::topology(draft.id, Some(brought)));
    }
    let delay_ms = i64::from(draft.settings.initial_rebalance_delay_ms);
    let delayed_until = Timestamp(draft.context.now.get().saturating_add(delay_ms));
    let soft = draft.soft();
    *soft = StreamsSoftState::default();
    soft.delayed_until = Some(delayed_until);
    soft.is_description_old = true;
    Ok(())
}

/// Records what the heartbeat has changed, and moves the member towards its target.
fn advance(
    mut draft: Draft<'_>,
    client: &ClientInfo,
    request: &StreamsGroupHeartbeatRequest,
    owned: Option<&Tasks>,
) -> Result<StreamsHeartbeatAnswer, ApiError> {
    let known = draft.state.members.get_key_value(request.member_id.as_str());
    let is_new = known.is_none();
    let id = known.map_or_else(|| request.member_id.as_str().into(), |(id, _)| id.clone());
    let old = known.map(|(_, member)| member.clone()).unwrap_or_default();
    let planned = draft.planned();
    check_owned(owned, &old, &planned.plan)?;

    let profile = updated_profile(&old.profile, request, client);
    let moves_tasks = is_new || changes_assignment(&old.profile, &profile);
    start_epoch_if_needed(&mut draft, &planned, moves_tasks);
    if is_new || profile != *old.profile {
        record_profile(&mut draft, &id, &old, profile)?;
    }
    draft.soft().note_offsets(&id, request, &planned.topology);
    let delay = target::update(&mut draft, &planned.plan);

    let before = draft.state.members[&id].clone();
    let mut after = before.clone();
    if let Some(progress) = reconcile(&draft.state, &id, &before, owned)? {
        // The record is not applied to the draft, which would copy the group.
        draft.records.push(records::progress(draft.id, &id, Some(&progress)));
        after.progress = Arc::new(progress);
    }
    start_timers(&mut draft, &id, &before, &after);
    if request.shutdown_application {
        draft.soft().shutdown_by.get_or_insert_with(|| id.clone());
    }
    let step =
        MemberChange { id: &id, before: &before, after: &after, plan: &planned.plan, delay, owned };
    let answer = step.answer(&mut draft, request, client.version);
    draft.finish();
    Ok(answer)
}

/// Refuses a member that reports a task which the group does not have and never gave it.
fn check_owned(owned: Option<&Tasks>, member: &Member, plan: &Plan) -> Result<(), ApiError> {
    let Some(owned) = owned.filter(|_| plan.obstacle.is_none()) else { return Ok(()) };
    let invented = owned.0.keys().find(|task| !plan.has(task) && !member.progress.holds(task));
    let Some(Task { subtopology, partition }) = invented else { return Ok(()) };
    let message = match plan.tasks.get(subtopology) {
        None => format!("Subtopology {subtopology} does not exist in the topology."),
        Some(tasks) => format!(
            "Task {partition} for subtopology {subtopology} is invalid. Number of tasks for this \
             subtopology: {}",
            tasks.count
        ),
    };
    ApiError::err(ErrorCode::InvalidRequest, message)
}

/// The profile with the fields that the request has.
fn updated_profile(
    old: &Profile,
    request: &StreamsGroupHeartbeatRequest,
    client: &ClientInfo,
) -> Profile {
    let mut profile = old.clone();
    profile.client_id.clone_from(&client.client_id);
    profile.client_host.clone_from(&client.client_host);
    profile.instance_id = request.instance_id.clone().or(profile.instance_id);
    profile.rack_id = request.rack_id.clone().or(profile.rack_id);
    profile.process_id = request.process_id.clone().unwrap_or(profile.process_id);
    if request.rebalance_timeout_ms != -1 {
        profile.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(topology) = &request.topology {
        profile.topology_epoch = topology.epoch;
    }
    if request.user_endpoint.is_some() || request.member_epoch == JOIN_EPOCH {
        let endpoint = request.user_endpoint.as_ref();
        profile.user_endpoint = endpoint.map(|own| Endpoint::new(own.host.clone(), own.port));
    }
    if let Some(tags) = &request.client_tags {
        let by_key = map_of(tags.iter().map(|tag| (&tag.key, &tag.value)));
        let tags = by_key.into_iter().map(|(key, value)| KeyValue {
            key: key.clone(),
            value: value.clone(),
            ..Default::default()
        });
        profile.client_tags = tags.collect();
    }
    profile
}

/// Whether the assignor would see a difference.
fn changes_assignment(old: &Profile, new: &Profile) -> bool {
    old.process_id != new.process_id || old.client_tags != new.client_tags
}

/// Starts the group's next epoch if `wanted`, or if its topics or settings have changed.
fn start_epoch_if_needed(draft: &mut Draft<'_>, planned: &Planned, wanted: bool) {
    let known = &draft.state.metadata;
    let current = StreamsGroupMetadataValue {
        epoch: known.epoch,
        metadata_hash: planned.metadata_hash,
        validated_topology_epoch: match planned.plan.obstacle {
            None => planned.topology.epoch(),
            Some(_) => NO_TOPOLOGY_EPOCH,
        },
        last_assignment_configs: Some(assignment_configs(draft.settings)),
        // The next version of the application may have a smaller description.
        failed_description_topology_epoch: match draft.state.is_empty() {
            true => NO_TOPOLOGY_EPOCH,
            false => known.failed_description_topology_epoch,
        },
        ..Default::default()
    };
    if wanted || current != *known {
        draft.start_epoch(current);
    }
}

/// The settings that a target depends on, under Kafka's names.
fn assignment_configs(settings: &StreamsGroupSettings) -> Vec<LastAssignmentConfig> {
    let config =
        |key: &str, value| LastAssignmentConfig { key: key.into(), value, ..Default::default() };
    let mut configs = vec![config("num.standby.replicas", settings.standby_replicas.to_string())];
    if !settings.rack_aware_tags.is_empty() {
        configs.push(config("rack.aware.assignment.tags", settings.rack_aware_tags.join(",")));
    }
    configs
}

fn record_profile(
    draft: &mut Draft<'_>,
    id: &str,
    old: &Member,
    profile: Profile,
) -> Result<(), ApiError> {
    if profile.process_id != old.profile.process_id && old.progress.held().next().is_some() {
        // Only a joining member changes its process, and it runs nothing. It must not bring its
        // tasks along, since other members of the new process may hold them.
        draft.add_record(records::progress(draft.id, id, Some(&Progress::default())));
    }
    let before = draft.state.indexes.text_bytes;
    draft.add_record(records::profile(draft.id, id, Some(profile)));
    let after = draft.state.indexes.text_bytes;
    if after > before && after > MAX_GROUP_SUBSCRIPTION_BYTES {
        let message = "The ids and tags of the group's members take too much memory.";
        return ApiError::err(ErrorCode::GroupMaxSizeReached, message);
    }
    Ok(())
}

fn start_timers(draft: &mut Draft<'_>, id: &MemberId, before: &Member, after: &Member) {
    let now = draft.context.now;
    let session_ms = draft.settings.session_timeout_ms;
    let timers = draft.timers();
    timers.start(Timer::Session(id.clone()), now, session_ms);
    let revocation = Timer::Revocation(id.clone());
    // Each revocation has the whole timeout.
    if before.progress.pending_revocation != after.progress.pending_revocation {
        timers.cancel(&revocation);
    }
    if after.progress.state == MemberState::UnrevokedTasks {
        timers.start_if_unset(revocation, now, after.profile.rebalance_timeout_ms);
    }
}
