//! SyncGroup: the leader sends the assignment, and each member fetches its part (Kafka method
//! `GroupMetadataManager.classicGroupSync`).
//!
//! From version 5 a request must carry the group's protocol type and name (KIP-559).

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_model::{ErrorCode, map_of};

use super::classic::{self, ActiveGroup, ClassicGroupState};
use super::decision::{Caller, Decision, Outcome};
use super::state::Timer;
use super::{GroupRequest, Response};
use crate::consumer;
use crate::wire::{SyncGroupRequest, SyncGroupResponse};

impl GroupRequest for SyncGroupRequest {
    type Response = SyncGroupResponse;

    const RUNS_INLINE: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> SyncGroupResponse {
        SyncGroupResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        if self.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let names_protocol = self.protocol_type.is_some() && self.protocol_name.is_some();
        if caller.client.version >= 5 && !names_protocol {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if let Some(group) = shard.replicated.consumer(&self.group_id) {
            return consumer::sync(shard, group, self);
        }
        let mut active = shard.active_classic(&self.group_id).ok_or(ErrorCode::UnknownMemberId)?;
        active.group.validate(&self.member_id, self.group_instance_id.as_deref())?;
        active.group.check_generation(self.generation_id)?;
        let group = &mut *active.group;
        check_protocol(self.protocol_type.as_deref(), group.protocol_type.as_deref())?;
        check_protocol(self.protocol_name.as_deref(), group.protocol.as_deref())?;
        if group.state.is_preparing() {
            return Err(ErrorCode::RebalanceInProgress);
        }
        let id = self.member_id.as_str();
        group.pending_sync_members.remove(id);
        if group.pending_sync_members.is_empty() {
            active.timers.cancel(&Timer::Sync);
        }
        if group.state == ClassicGroupState::Stable {
            return Ok(Some(group.sync_response(group.members[id].assignment.clone())));
        }
        let member = group.members.get_mut(id).expect("validated above");
        if let Some(abandoned) = member.awaiting_sync.replace(caller.reply_to) {
            let refusal = classic::sync_error_reply(abandoned, ErrorCode::RebalanceInProgress);
            active.effects.replies.push(refusal);
        }
        if group.is_leader(id) {
            assign(&mut active, self);
        }
        Ok(None)
    }
}

/// Refuses a protocol type or name in the request that differs from the group's.
pub(crate) fn check_protocol(named: Option<&str>, known: Option<&str>) -> Result<(), ErrorCode> {
    let differs = named.zip(known).is_some_and(|(named, known)| named != known);
    if differs { Err(ErrorCode::InconsistentGroupProtocol) } else { Ok(()) }
}

/// Records the leader's assignment and answers the waiting members. The group becomes stable when
/// the record is applied. Members that the leader left out get an empty assignment.
fn assign(active: &mut ActiveGroup<'_>, request: &SyncGroupRequest) {
    let group = &mut *active.group;
    // Copied, because the request's bytes keep its whole frame in memory.
    let assigned: BTreeMap<&str, Bytes> = map_of(
        request
            .assignments
            .iter()
            .filter(|entry| group.members.contains_key(entry.member_id.as_str()))
            .map(|entry| (entry.member_id.as_str(), Bytes::copy_from_slice(&entry.assignment))),
    );
    let assignment_of = |id: &str| assigned.get(id).cloned().unwrap_or_default();
    active.effects.records.push(group.to_record(active.id, |member| assignment_of(&member.id)));
    let common = group.sync_response(Bytes::new());
    for (id, member) in &mut group.members {
        if let Some(to) = member.awaiting_sync.take() {
            let response = SyncGroupResponse { assignment: assignment_of(id), ..common.clone() };
            active.effects.replies.push((to, Response::SyncGroup(response)));
            member.renew_session(active.timers, active.context.now);
        }
    }
}
