//! A member of a classic group (Kafka class `ClassicGroupMember`).

use std::collections::BTreeSet;

use bytes::Bytes;
use millrace_model::Timestamp;

use crate::group::state::Timer;
use crate::group::timers::Timers;
use crate::group::{InstanceId, MemberId};
use crate::shard::ReplyTo;
use crate::wire::describe_groups_response::DescribedGroupMember;
use crate::wire::group_metadata_value::MemberMetadata;
use crate::wire::join_group_request::JoinGroupRequestProtocol;

/// A member with its strategies, its assignment and its waiting requests.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ClassicGroupMember {
    pub id: MemberId,
    pub instance: Option<InstanceId>,
    pub client_id: String,
    pub client_host: String,
    pub rebalance_timeout_ms: i32,
    pub session_timeout_ms: i32,
    pub protocols: Protocols,
    pub assignment: Bytes,
    /// The request that waits for the end of the join phase.
    pub awaiting_join: Option<ReplyTo>,
    /// The request that waits for the leader's assignment.
    pub awaiting_sync: Option<ReplyTo>,
    /// Whether the member does not know its id yet, so that it cannot send heartbeats.
    pub is_new: bool,
}

/// The assignment strategies that a member supports, best first, each with the member's
/// subscription.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Protocols(pub Vec<(String, Bytes)>);

impl Protocols {
    /// Copies the strategies, since the request's bytes keep its whole frame in memory. Of a
    /// repeated name the first counts (Kafka has a set here).
    pub fn from_request(protocols: &[JoinGroupRequestProtocol]) -> Protocols {
        let mut seen = BTreeSet::new();
        let distinct = protocols.iter().filter(|protocol| seen.insert(&protocol.name));
        Protocols(distinct.map(|p| (p.name.clone(), Bytes::copy_from_slice(&p.metadata))).collect())
    }

    pub fn names(&self) -> impl Iterator<Item = &str> {
        self.0.iter().map(|(name, _)| name.as_str())
    }

    /// The subscription that goes with this strategy.
    pub fn metadata(&self, name: &str) -> Option<&Bytes> {
        let found = self.0.iter().find(|(known, _)| known == name);
        found.map(|(_, metadata)| metadata)
    }

    /// Memory of names and subscriptions.
    pub fn bytes(&self) -> usize {
        let sizes = self.0.iter().map(|(name, bytes)| name.len() + bytes.len());
        sizes.sum()
    }
}

impl ClassicGroupMember {
    /// Restores a member from its record, which has only the chosen strategy.
    pub fn from_record(recorded: &MemberMetadata, protocol: Option<&str>) -> ClassicGroupMember {
        let protocols = protocol.map(|name| (name.to_owned(), recorded.subscription.clone()));
        let rebalance_timeout_ms = match recorded.rebalance_timeout {
            -1 => recorded.session_timeout,
            known => known,
        };
        ClassicGroupMember {
            id: recorded.member_id.as_str().into(),
            instance: recorded.group_instance_id.as_deref().map(InstanceId::from),
            client_id: recorded.client_id.clone(),
            client_host: recorded.client_host.clone(),
            rebalance_timeout_ms,
            session_timeout_ms: recorded.session_timeout,
            protocols: Protocols(protocols.into_iter().collect()),
            assignment: recorded.assignment.clone(),
            ..Default::default()
        }
    }

    /// The member's part of the group's record.
    pub fn to_record(&self, protocol: &str, assignment: Bytes) -> MemberMetadata {
        let subscription = self.protocols.metadata(protocol);
        MemberMetadata {
            member_id: self.id.to_string(),
            group_instance_id: self.instance.as_deref().map(str::to_owned),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            rebalance_timeout: self.rebalance_timeout_ms,
            session_timeout: self.session_timeout_ms,
            subscription: subscription.cloned().unwrap_or_default(),
            assignment,
            ..Default::default()
        }
    }

    /// The member's part of DescribeGroups, with subscription and assignment if a strategy is
    /// chosen.
    pub fn describe(&self, protocol: Option<&str>) -> DescribedGroupMember {
        let metadata = protocol.and_then(|name| self.protocols.metadata(name));
        DescribedGroupMember {
            member_id: self.id.to_string(),
            group_instance_id: self.instance.as_deref().map(str::to_owned),
            client_id: self.client_id.clone(),
            client_host: self.client_host.clone(),
            member_metadata: metadata.cloned().unwrap_or_default(),
            member_assignment: protocol.map(|_| self.assignment.clone()).unwrap_or_default(),
            ..Default::default()
        }
    }

    /// Starts the member's session timeout again.
    pub fn renew_session(&self, timers: &mut Timers<Timer>, now: Timestamp) {
        timers.start(Timer::Session(self.id.clone()), now, self.session_timeout_ms);
    }
}
