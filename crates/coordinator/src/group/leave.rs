//! LeaveGroup: members leave, or an administrator removes them (Kafka method
//! `GroupMetadataManager.classicGroupLeave`).
//!
//! Before version 3 a request names one member, and the answer has one code. From version 3 it may
//! name several, also by instance id alone (KIP-345).

use millrace_model::ErrorCode;

use super::GroupRequest;
use super::classic::{ActiveGroup, ClassicGroupState};
use super::decision::{Caller, Decision, Outcome};
use crate::consumer;
use crate::wire::leave_group_request::MemberIdentity;
use crate::wire::leave_group_response::MemberResponse;
use crate::wire::{LeaveGroupRequest, LeaveGroupResponse};

impl GroupRequest for LeaveGroupRequest {
    type Response = LeaveGroupResponse;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> LeaveGroupResponse {
        LeaveGroupResponse { error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        Self::default()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        if self.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        if caller.client.version < 3 {
            let member = MemberIdentity { member_id: self.member_id.clone(), ..Default::default() };
            let error_code = leave(shard, &self.group_id, &[member])[0].code();
            return Ok(Some(LeaveGroupResponse { error_code, ..Default::default() }));
        }
        let codes = leave(shard, &self.group_id, &self.members);
        let members = self.members.iter().zip(codes).map(|(member, code)| MemberResponse {
            member_id: member.member_id.clone(),
            group_instance_id: member.group_instance_id.clone(),
            error_code: code.code(),
            ..Default::default()
        });
        Ok(Some(LeaveGroupResponse { members: members.collect(), ..Default::default() }))
    }
}

/// Removes members from a group of either type, and returns a code for each.
fn leave(shard: &mut Decision<'_>, id: &str, members: &[MemberIdentity]) -> Vec<ErrorCode> {
    if let Some(group) = shard.replicated.consumer(id) {
        return consumer::leave(shard, id, group, members);
    }
    let Some(mut active) = shard.active_classic(id) else {
        return vec![ErrorCode::UnknownMemberId; members.len()];
    };
    let remove = |member| leave_classic(&mut active, member).err().unwrap_or(ErrorCode::None);
    let codes: Vec<ErrorCode> = members.iter().map(remove).collect();
    if codes.contains(&ErrorCode::None) {
        if active.group.state != ClassicGroupState::Empty {
            active.rebalance();
        } else if active.group.is_unused() {
            // The group had no members, only member ids that were never used.
            shard.soft.group(id).classic = None;
        }
    }
    codes
}

fn leave_classic(active: &mut ActiveGroup<'_>, member: &MemberIdentity) -> Result<(), ErrorCode> {
    let mut id = member.member_id.clone();
    let instance = member.group_instance_id.as_deref();
    if id.is_empty() {
        let known = instance.and_then(|instance| active.group.static_members.get(instance));
        id = known.ok_or(ErrorCode::UnknownMemberId)?.to_string();
    } else if !active.group.pending_members.contains(id.as_str()) {
        active.group.validate(&id, instance)?;
    }
    active.remove_member(&id);
    Ok(())
}
