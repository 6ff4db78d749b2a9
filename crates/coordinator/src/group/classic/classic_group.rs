//! The soft state of a classic group: members, waiting requests, and the current rebalance.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use millrace_model::{ErrorCode, Timestamp};

use super::member::{ClassicGroupMember, Protocols};
use super::{ClassicGroupState, ClassicGroupView, RecordedGroup, subscribed_topics};
use crate::counts;
use crate::group::state::{Effects, Timer};
use crate::group::timers::Timers;
use crate::group::{InstanceId, MemberId, Record, Response};
use crate::shard::ReplyTo;
use crate::wire::group_metadata_value::GroupMetadataValue;
use crate::wire::join_group_response::JoinGroupResponseMember;
use crate::wire::{self, JoinGroupResponse, SyncGroupResponse};

/// A classic group with members, or with member ids that were given out.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClassicGroup {
    pub state: ClassicGroupState,
    pub since: Option<Timestamp>,
    pub generation: i32,
    pub protocol_type: Option<String>,
    pub protocol: Option<String>,
    pub leader: Option<MemberId>,
    pub members: BTreeMap<MemberId, ClassicGroupMember>,
    pub static_members: BTreeMap<InstanceId, MemberId>,
    /// Member ids that were given out and have not been used yet.
    pub pending_members: BTreeSet<MemberId>,
    /// Members that have not fetched this generation's assignment.
    pub pending_sync_members: BTreeSet<MemberId>,
    /// The topics its members subscribe to, where they are known.
    pub subscribed_topics: Option<BTreeSet<String>>,
    /// Memory of the members' subscriptions.
    pub subscription_bytes: usize,
    /// How many members wait for the end of the join phase.
    joined: usize,
    /// How many members support each assignment strategy.
    protocol_supporters: BTreeMap<String, u32>,
}

impl ClassicGroup {
    /// Restores a group from its record; without a record it is a new one.
    pub fn new(recorded: Option<&RecordedGroup>, now: Timestamp) -> ClassicGroup {
        let Some(recorded) = recorded else {
            return ClassicGroup { since: Some(now), ..Default::default() };
        };
        let value = &recorded.0;
        let mut group = ClassicGroup {
            state: recorded.view().state,
            generation: value.generation,
            protocol_type: recorded.protocol_type().map(str::to_owned),
            protocol: value.protocol.clone(),
            leader: value.leader.as_deref().map(MemberId::from),
            since: recorded.since(),
            ..Default::default()
        };
        for member in &value.members {
            group.insert(ClassicGroupMember::from_record(member, value.protocol.as_deref()));
        }
        group.subscribed_topics = group.read_subscriptions();
        group
    }

    /// The group as its soft state describes it.
    pub fn view(&self) -> ClassicGroupView<'_> {
        let protocol_type = self.protocol_type.as_deref();
        ClassicGroupView { state: self.state, since: self.since, protocol_type, active: Some(self) }
    }

    /// Whether the group has no members and expects none.
    pub fn is_unused(&self) -> bool {
        self.state == ClassicGroupState::Empty
            && self.members.is_empty()
            && self.pending_members.is_empty()
    }

    /// Starts the session timeouts of all members again.
    pub fn renew_all_sessions(&self, timers: &mut Timers<Timer>, now: Timestamp) {
        for member in self.members.values() {
            member.renew_session(timers, now);
        }
    }

    /// Changes the state; an illegal change is a bug of the coordinator, not of a client.
    pub fn transition_to(&mut self, state: ClassicGroupState, now: Timestamp) {
        let before = self.state;
        assert!(state.can_follow(before), "a classic group cannot go from {before:?} to {state:?}");
        self.state = state;
        self.since = Some(now);
    }

    /// Adds a joining member; the first one sets the group's protocol type.
    pub fn add(&mut self, member: ClassicGroupMember, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        self.leader.get_or_insert_with(|| member.id.clone());
        self.pending_members.remove(&member.id);
        self.insert(member);
    }

    fn insert(&mut self, member: ClassicGroupMember) {
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), member.id.clone());
        }
        self.joined += usize::from(member.awaiting_join.is_some());
        self.add_protocols(&member.protocols);
        self.members.insert(member.id.clone(), member);
    }

    fn add_protocols(&mut self, protocols: &Protocols) {
        self.subscription_bytes += protocols.bytes();
        for name in protocols.names() {
            counts::increase(&mut self.protocol_supporters, name.to_owned());
        }
    }

    fn remove_protocols(&mut self, protocols: &Protocols) {
        self.subscription_bytes -= protocols.bytes();
        for name in protocols.names() {
            counts::decrease(&mut self.protocol_supporters, name);
        }
    }

    /// Removes a member, or an unused member id; if it was the leader, another member becomes the
    /// leader.
    pub fn remove(&mut self, id: &str) -> Option<ClassicGroupMember> {
        self.pending_members.remove(id);
        self.pending_sync_members.remove(id);
        let member = self.members.remove(id)?;
        self.joined -= usize::from(member.awaiting_join.is_some());
        self.remove_protocols(&member.protocols);
        if let Some(instance) = &member.instance {
            self.static_members.remove(instance);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        Some(member)
    }

    /// Gives a static member a new id, and fences the waiting requests of the old one.
    pub fn replace_static_member(&mut self, old: &str, new: MemberId, effects: &mut Effects) {
        self.refuse_waiting(old, ErrorCode::FencedInstanceId, effects);
        let mut member = self.members.remove(old).expect("a static member is a member");
        if self.is_leader(old) {
            self.leader = Some(new.clone());
        }
        if self.pending_sync_members.remove(old) {
            self.pending_sync_members.insert(new.clone());
        }
        if let Some(instance) = &member.instance {
            self.static_members.insert(instance.clone(), new.clone());
        }
        member.id = new.clone();
        self.members.insert(new, member);
    }

    /// Updates a member that joins again. Returns its earlier waiting request, which the member has
    /// given up.
    pub fn update_member(
        &mut self,
        id: &str,
        request: &wire::JoinGroupRequest,
        from: ReplyTo,
    ) -> Option<ReplyTo> {
        let protocols = Protocols::from_request(&request.protocols);
        self.add_protocols(&protocols);
        let member = self.members.get_mut(id).expect("the member was validated");
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        let before = std::mem::replace(&mut member.protocols, protocols);
        let given_up = member.awaiting_join.replace(from);
        self.remove_protocols(&before);
        self.joined += usize::from(given_up.is_none());
        given_up
    }

    /// Takes the member's request that waits for the end of the join phase.
    pub fn take_awaiting_join(&mut self, id: &str) -> Option<ReplyTo> {
        let waiting = self.members.get_mut(id)?.awaiting_join.take();
        self.joined -= usize::from(waiting.is_some());
        waiting
    }

    pub fn is_leader(&self, id: &str) -> bool {
        self.leader.as_deref() == Some(id)
    }

    /// Answers a member's waiting JoinGroup and SyncGroup with an error.
    pub fn refuse_waiting(&mut self, id: &str, code: ErrorCode, effects: &mut Effects) {
        effects
            .replies
            .extend(self.take_awaiting_join(id).map(|to| join_error_reply(to, id, code)));
        let syncing = self.members.get_mut(id).and_then(|member| member.awaiting_sync.take());
        effects.replies.extend(syncing.map(|to| sync_error_reply(to, code)));
    }

    /// Whether a member subscribes to this topic. If the subscriptions of a group of consumers
    /// cannot be read, the group counts as subscribed to all topics.
    pub fn is_subscribed(&self, topic: &str) -> bool {
        match &self.subscribed_topics {
            Some(topics) => topics.contains(topic),
            None => self.view().uses_consumer_protocol(),
        }
    }

    /// Refuses any generation but the current one.
    pub fn check_generation(&self, generation: i32) -> Result<(), ErrorCode> {
        if generation == self.generation { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Checks a member's id and instance id (Kafka method `ClassicGroup.validateMember`).
    pub fn validate(&self, id: &str, instance: Option<&str>) -> Result<(), ErrorCode> {
        if let Some(instance) = instance {
            match self.static_members.get(instance) {
                None => return Err(ErrorCode::UnknownMemberId),
                Some(known) if **known != *id => return Err(ErrorCode::FencedInstanceId),
                Some(_) => {}
            }
        }
        if self.members.contains_key(id) { Ok(()) } else { Err(ErrorCode::UnknownMemberId) }
    }

    /// Whether the protocol type and the strategies of a joining member fit the group's.
    pub fn supports(&self, request: &wire::JoinGroupRequest) -> bool {
        if self.state == ClassicGroupState::Empty {
            return !request.protocol_type.is_empty() && !request.protocols.is_empty();
        }
        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && request.protocols.iter().any(|protocol| self.all_support(&protocol.name))
    }

    fn all_support(&self, protocol: &str) -> bool {
        counts::get(&self.protocol_supporters, protocol) == self.members.len()
    }

    /// The strategy that all members support and most prefer; among equals the first by name.
    pub fn select_protocol(&self) -> Option<String> {
        let mut votes = BTreeMap::new();
        for member in self.members.values() {
            if let Some(vote) = member.protocols.names().find(|name| self.all_support(name)) {
                counts::increase(&mut votes, vote);
            }
        }
        counts::most_frequent(&votes).map(|name| (*name).to_owned())
    }

    /// The topics of this generation's subscriptions.
    pub fn read_subscriptions(&self) -> Option<BTreeSet<String>> {
        if !self.view().uses_consumer_protocol() {
            return None;
        }
        if self.members.is_empty() {
            return Some(BTreeSet::new());
        }
        let protocol = self.protocol.as_deref()?;
        let members = self.members.values();
        subscribed_topics(members.filter_map(|member| member.protocols.metadata(protocol)))
    }

    /// How many members have joined.
    pub fn joined(&self) -> usize {
        self.joined
    }

    /// Whether all members have joined and no member id is pending.
    pub fn has_all_joined(&self) -> bool {
        self.pending_members.is_empty() && self.joined == self.members.len()
    }

    /// The longest time that a member needs to join again.
    pub fn rebalance_timeout_ms(&self) -> i32 {
        let timeouts = self.members.values().map(|member| member.rebalance_timeout_ms);
        timeouts.max().unwrap_or(0).max(0)
    }

    /// The answer to JoinGroup for this generation; the leader's answer lists all members.
    pub fn join_response(&self, id: &str) -> JoinGroupResponse {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.values().map(|member| JoinGroupResponseMember {
            member_id: member.id.to_string(),
            group_instance_id: member.instance.as_deref().map(str::to_owned),
            metadata: member.protocols.metadata(protocol).cloned().unwrap_or_default(),
            ..Default::default()
        });
        JoinGroupResponse {
            members: if self.is_leader(id) { members.collect() } else { Vec::new() },
            member_id: id.to_owned(),
            generation_id: self.generation,
            protocol_name: self.protocol.clone(),
            protocol_type: self.protocol_type.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            ..Default::default()
        }
    }

    /// The answer to SyncGroup once there is an assignment.
    pub fn sync_response(&self, assignment: Bytes) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol.clone(),
            assignment,
            ..Default::default()
        }
    }

    /// The group's record, with each member's assignment.
    pub fn to_record(&self, id: &str, assignment: impl Fn(&ClassicGroupMember) -> Bytes) -> Record {
        let protocol = self.protocol.as_deref().unwrap_or_default();
        let members = self.members.values();
        let value = GroupMetadataValue {
            protocol_type: self.protocol_type.clone().unwrap_or_default(),
            generation: self.generation,
            protocol: self.protocol.clone(),
            leader: self.leader.as_deref().map(str::to_owned),
            current_state_timestamp: self.since.unwrap_or(Timestamp::NONE).get(),
            members: members.map(|member| member.to_record(protocol, assignment(member))).collect(),
            ..Default::default()
        };
        super::record(id, Some(value))
    }

    /// Completes the rebalance with the assignment in the record of this generation.
    pub fn apply_assignment(&mut self, recorded: &RecordedGroup) {
        for assigned in &recorded.0.members {
            if let Some(member) = self.members.get_mut(assigned.member_id.as_str()) {
                member.assignment = assigned.assignment.clone();
            }
        }
        self.transition_to(ClassicGroupState::Stable, recorded.since().unwrap_or(Timestamp::NONE));
    }
}

/// Refuses a SyncGroup request that waits for an assignment.
pub(crate) fn sync_error_reply(to: ReplyTo, code: ErrorCode) -> (ReplyTo, Response) {
    let refused = SyncGroupResponse { error_code: code.code(), ..Default::default() };
    (to, Response::SyncGroup(refused))
}

/// Refuses a JoinGroup request, with this member id in the response.
pub(crate) fn join_error_reply(to: ReplyTo, member: &str, code: ErrorCode) -> (ReplyTo, Response) {
    let member_id = member.to_owned();
    let error_code = code.code();
    (to, Response::JoinGroup(JoinGroupResponse { member_id, error_code, ..Default::default() }))
}
