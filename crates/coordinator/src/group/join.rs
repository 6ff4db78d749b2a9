//! JoinGroup: a member joins, or joins again (Kafka method
//! `GroupMetadataManager.classicGroupJoin`).
//!
//! - Version 0 has no rebalance timeout: the session timeout is used.
//! - From version 4 a member without an id gets one and must join again with it (KIP-394), so that
//!   a client that gives up while it waits leaves no member behind.
//! - From version 5 members may be static (KIP-345): the newest client with an instance id takes
//!   over the member, and the previous one is fenced.
//! - From version 9 a static leader that takes over gets the members, and a flag to skip the
//!   assignment (KIP-814).

use millrace_model::limits::{MAX_GROUP_SUBSCRIPTION_BYTES, MAX_PENDING_MEMBERS};
use millrace_model::{ErrorCode, Uuid};

use super::classic::{self, ActiveGroup, ClassicGroupMember, ClassicGroupState, Protocols};
use super::decision::{Caller, Decision, Outcome};
use super::state::Timer;
use super::topics::Context;
use super::{GroupRequest, InstanceId, MemberId};
use crate::consumer;
use crate::shard::ReplyTo;
use crate::wire::{JoinGroupRequest, JoinGroupResponse};

/// How long a new member, whose connection may be gone, may wait for its first answer
/// (`group.new.member.join.timeout.ms`, which is not a public setting).
const NEW_MEMBER_JOIN_TIMEOUT_MS: i32 = 5 * 60 * 1000;

impl GroupRequest for JoinGroupRequest {
    type Response = JoinGroupResponse;

    const RUNS_INLINE: bool = true;
    const NEEDS_CLIENT_INFO: bool = true;

    fn group(&self) -> Option<&str> {
        Some(&self.group_id)
    }

    fn refuse(&self, error: ErrorCode) -> JoinGroupResponse {
        let member_id = self.member_id.clone();
        JoinGroupResponse { member_id, error_code: error.code(), ..Default::default() }
    }

    fn for_refusal(&self) -> Self {
        JoinGroupRequest { member_id: self.member_id.clone(), ..Default::default() }
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        if self.group_id.is_empty() {
            return Err(ErrorCode::InvalidGroupId);
        }
        let Context { settings, wall, .. } = shard.context;
        let sessions = settings.min_session_timeout_ms..=settings.max_session_timeout_ms;
        if !sessions.contains(&self.session_timeout_ms) {
            return Err(ErrorCode::InvalidSessionTimeout);
        }
        let request = match caller.client.version {
            0 => &Self { rebalance_timeout_ms: self.session_timeout_ms, ..self.clone() },
            _ => self,
        };
        let id = self.group_id.as_str();
        if shard.replicated.share(id).is_some() {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        let mut records = match shard.replicated.consumer(id) {
            // An empty consumer group is replaced by a classic one.
            Some(group) if group.is_empty() => group.tombstones(id),
            Some(group) => return consumer::join(shard, group, &caller.client, request),
            None => Vec::new(),
        };
        match shard.replicated.streams(id) {
            Some(group) if group.is_empty() => records = group.tombstones(id),
            Some(_) => return Err(ErrorCode::InconsistentGroupProtocol),
            None => {}
        }
        let is_recorded = shard.replicated.classic(id).is_some();
        if !is_recorded && shard.soft.classic(id).is_none() && !self.member_id.is_empty() {
            return Err(ErrorCode::UnknownMemberId);
        }
        let mut join = ClassicJoin { active: shard.activate_classic(id), caller, request };
        let outcome = join.run();
        if join.active.group.is_unused() {
            // No member was accepted, so nothing is kept of the attempt.
            shard.soft.group(id).classic = None;
            return outcome;
        }
        if !is_recorded && join.active.group.generation == 0 {
            records.push(classic::new_group_record(id, wall));
        }
        shard.effects.records.splice(0..0, records);
        outcome
    }
}

/// One JoinGroup request to a classic group.
struct ClassicJoin<'a> {
    active: ActiveGroup<'a>,
    caller: &'a Caller,
    request: &'a JoinGroupRequest,
}

impl ClassicJoin<'_> {
    fn run(&mut self) -> Outcome<JoinGroupResponse> {
        let id = self.request.member_id.as_str();
        let instance = self.request.group_instance_id.as_deref();
        if !self.has_room() {
            self.refuse(self.caller.reply_to, "", ErrorCode::GroupMaxSizeReached);
            // Remove a refused member, so that the join phase does not wait for it.
            let group = &self.active.group;
            if group.state.is_preparing() && group.validate(id, instance).is_ok() {
                self.active.remove_member(id);
                self.active.rebalance();
            }
            return Ok(None);
        }
        if !self.active.group.supports(self.request) {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        if id.is_empty() {
            return self.new_member(instance);
        }
        if instance.is_none() && self.active.group.pending_members.contains(id) {
            return self.add_member(id.into());
        }
        self.active.group.validate(id, instance)?;
        self.rejoin(id)
    }

    /// Whether the group has room for the member (Kafka method `acceptJoiningMember`) and its
    /// subscription.
    fn has_room(&self) -> bool {
        let group = &self.active.group;
        let member = group.members.get(self.request.member_id.as_str());
        let offered =
            self.request.protocols.iter().map(|each| each.name.len() + each.metadata.len());
        let held = group.subscription_bytes - member.map_or(0, |member| member.protocols.bytes());
        if held + offered.sum::<usize>() > MAX_GROUP_SUBSCRIPTION_BYTES {
            return false;
        }
        let max_size = self.active.context.settings.max_size;
        match group.state {
            ClassicGroupState::Empty => true,
            // Count the joined members, not all members: if the limit has been lowered, the last
            // ones to join again are refused.
            ClassicGroupState::PreparingRebalance { .. } => {
                member.is_some_and(|member| member.awaiting_join.is_some())
                    || group.joined() < max_size
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                member.is_some() || group.members.len() < max_size
            }
        }
    }

    fn new_member(&mut self, instance: Option<&str>) -> Outcome<JoinGroupResponse> {
        let group = &mut *self.active.group;
        let client = &self.caller.client;
        let id = fresh_member_id(instance.unwrap_or(&client.client_id), client.fresh_id);
        if let Some(old) = instance.and_then(|name| group.static_members.get(name)).cloned() {
            return self.replace_static_member(old, &id);
        }
        if instance.is_some() || client.version < 4 {
            return self.add_member(id);
        }
        if group.pending_members.len() >= MAX_PENDING_MEMBERS {
            return Err(ErrorCode::GroupMaxSizeReached);
        }
        group.pending_members.insert(id.clone());
        self.refuse(self.caller.reply_to, &id, ErrorCode::MemberIdRequired);
        let now = self.active.context.now;
        self.active.timers.start(Timer::Session(id), now, self.request.session_timeout_ms);
        Ok(None)
    }

    fn rejoin(&mut self, id: &str) -> Outcome<JoinGroupResponse> {
        let group = &mut *self.active.group;
        let changed =
            group.members[id].protocols != Protocols::from_request(&self.request.protocols);
        let rebalances = match group.state {
            ClassicGroupState::PreparingRebalance { .. } => true,
            // An unchanged member may have missed the response to its first attempt.
            ClassicGroupState::CompletingRebalance => changed,
            // The leader may join again for a reason that no subscription shows, such as new
            // partitions.
            ClassicGroupState::Stable => changed || group.is_leader(id),
            ClassicGroupState::Empty => return Err(ErrorCode::UnknownMemberId),
        };
        if !rebalances {
            return Ok(Some(group.join_response(id)));
        }
        if let Some(abandoned) = group.update_member(id, self.request, self.caller.reply_to) {
            self.refuse(abandoned, id, ErrorCode::RebalanceInProgress);
        }
        self.active.rebalance();
        Ok(None)
    }

    fn add_member(&mut self, id: MemberId) -> Outcome<JoinGroupResponse> {
        let Self { active, caller, request } = self;
        let member = ClassicGroupMember {
            id: id.clone(),
            instance: request.group_instance_id.as_deref().map(InstanceId::from),
            client_id: caller.client.client_id.clone(),
            client_host: caller.client.client_host.clone(),
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: Protocols::from_request(&request.protocols),
            awaiting_join: Some(caller.reply_to),
            is_new: true,
            ..Default::default()
        };
        let group = &mut *active.group;
        if let ClassicGroupState::PreparingRebalance { initial: Some(delay) } = &mut group.state {
            delay.extended = true;
        }
        group.add(member, &request.protocol_type);
        active.timers.start(Timer::Session(id), active.context.now, NEW_MEMBER_JOIN_TIMEOUT_MS);
        active.rebalance();
        Ok(None)
    }

    /// Gives a static member's place to its new incarnation. If nothing changes for the other
    /// members, there is no rebalance.
    fn replace_static_member(&mut self, old: MemberId, new: &str) -> Outcome<JoinGroupResponse> {
        let Self { active, caller, request } = self;
        let leader_before = active.group.leader.clone();
        active.group.replace_static_member(&old, new.into(), active.effects);
        active.group.update_member(new, request, caller.reply_to);
        active.timers.cancel(&Timer::Session(old));
        active.renew_session(new);
        let group = &mut *active.group;
        // Unless the group is stable, the leader may be computing an assignment for the old id.
        if group.state != ClassicGroupState::Stable || group.select_protocol() != group.protocol {
            active.rebalance();
            return Ok(None);
        }
        let mut response = group.join_response(new);
        if caller.client.version >= 9 {
            response.skip_assignment = group.is_leader(new);
        } else {
            // A client that cannot skip the assignment must not see itself as the leader.
            response.members.clear();
            response.leader = leader_before.as_deref().unwrap_or_default().to_owned();
        }
        group.take_awaiting_join(new);
        active.effects.records.push(group.to_record(active.id, |member| member.assignment.clone()));
        Ok(Some(response))
    }

    fn refuse(&mut self, to: ReplyTo, member: &str, code: ErrorCode) {
        self.active.effects.replies.push(classic::join_error_reply(to, member, code));
    }
}

/// A member id as Kafka makes it: the client or instance id, and a random UUID. The first part is
/// cut where the whole would not fit into a text of the protocol.
fn fresh_member_id(from: &str, fresh: Uuid) -> MemberId {
    let digits: String = fresh.0.iter().map(|byte| format!("{byte:02x}")).collect();
    let parts = [&digits[..8], &digits[8..12], &digits[12..16], &digits[16..20], &digits[20..]];
    let suffix = format!("-{}", parts.join("-"));
    let from = &from[..from.floor_char_boundary(i16::MAX as usize - suffix.len())];
    MemberId::from(format!("{from}{suffix}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_member_id_of_the_longest_client_id_fits_into_a_text() {
        let id = fresh_member_id(&"\u{fffd}".repeat(10_922), Uuid([1; 16]));
        assert_eq!(id.len(), 32_767);
        assert!(id.ends_with("\u{fffd}-01010101-0101-0101-0101-010101010101"));
    }
}
