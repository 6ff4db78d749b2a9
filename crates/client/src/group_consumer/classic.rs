//! Membership by the classic protocol: all members join, the leader among them assigns the
//! partitions, and heartbeats tell when to join again (Kafka class `ConsumerCoordinator`).

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_model::ErrorCode;
use millrace_protocol::messages::heartbeat_request::HeartbeatRequest;
use millrace_protocol::messages::join_group_request::{JoinGroupRequest, JoinGroupRequestProtocol};
use millrace_protocol::messages::join_group_response::JoinGroupResponse;
use millrace_protocol::messages::leave_group_request::{LeaveGroupRequest, MemberIdentity};
use millrace_protocol::messages::sync_group_request::{
    SyncGroupRequest, SyncGroupRequestAssignment,
};

use super::assignor::{Assignor, PartitionCounts, Subscription};
use super::{ClassicOptions, GroupConsumer, embedded, is_membership_error, wire_ms};
use crate::{ClientError, ClusterClient, Connection};

const PROTOCOL_TYPE: &str = "consumer";

/// The pause after a join that failed (Kafka's `retry.backoff.ms`).
const JOIN_BACKOFF: Duration = Duration::from_millis(100);

/// The answer to a JoinGroup request, with the connection that has carried it.
type Joined = (JoinGroupResponse, Connection);

/// What a member of a classic group remembers between rebalances.
pub(super) struct ClassicState {
    pub(super) must_join: bool,
    /// A JoinGroup request that waits for the other members. It outlasts a poll.
    joining: Option<BoxFuture<'static, Result<Joined, ClientError>>>,
    subscription: Subscription,
    /// For the leader, the topics as it assigned them. A change starts a rebalance.
    assigned_topics: PartitionCounts,
}

impl ClassicState {
    pub(super) fn new(topics: &[String]) -> ClassicState {
        let topics = topics.iter().cloned().collect();
        let subscription = Subscription { topics, owned: Vec::new(), generation: -1 };
        ClassicState {
            must_join: true,
            joining: None,
            subscription,
            assigned_topics: PartitionCounts::new(),
        }
    }

    pub(super) fn subscribe(&mut self, topics: &[String]) {
        self.subscription.topics = topics.iter().cloned().collect();
        self.must_join = true;
        self.joining = None;
    }
}

impl GroupConsumer {
    /// Takes part in a rebalance if the member `joins`, and else sends a heartbeat.
    pub(super) async fn keep_classic_membership(
        &mut self,
        options: &ClassicOptions,
        joins: bool,
    ) -> Result<(), ClientError> {
        let outcome =
            if joins { self.rebalance(options).await } else { self.classic_heartbeat().await };
        let Err(error) = outcome else {
            let pause =
                if self.classic.must_join { Duration::ZERO } else { options.heartbeat_interval };
            self.next_heartbeat_at = self.now() + pause;
            return Ok(());
        };
        match error.code() {
            Some(ErrorCode::RebalanceInProgress) => {}
            Some(ErrorCode::IllegalGeneration) => self.lose_membership(),
            Some(ErrorCode::UnknownMemberId) => {
                self.id.clear();
                self.lose_membership();
            }
            _ if self.classic.must_join && error.is_retriable() => {
                tokio::time::sleep(JOIN_BACKOFF).await;
            }
            _ => return Err(error),
        }
        self.classic.must_join = true;
        Ok(())
    }

    async fn classic_heartbeat(&mut self) -> Result<(), ClientError> {
        let request = HeartbeatRequest {
            group_id: self.options.group.clone(),
            generation_id: self.epoch,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            ..Default::default()
        };
        let group = &request.group_id;
        self.cluster
            .call_coordinator(group, &request, i16::MAX, |answer| answer.error_code)
            .await?;
        let assigned = &self.classic.assigned_topics;
        let counts = partition_counts(&self.cluster, assigned.keys().collect()).await;
        self.classic.must_join |= counts.is_ok_and(|counts| counts != *assigned);
        Ok(())
    }

    async fn rebalance(&mut self, options: &ClassicOptions) -> Result<(), ClientError> {
        let Some((mut joined, connection)) = self.join(options).await? else { return Ok(()) };
        let assignments = self.assign_as_leader(options, &mut joined).await?;
        let request = SyncGroupRequest {
            group_id: self.options.group.clone(),
            generation_id: joined.generation_id,
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: Some(PROTOCOL_TYPE.to_owned()),
            protocol_name: joined.protocol_name,
            assignments,
            ..Default::default()
        };
        let limit = self.rebalance_limit();
        let answer = connection.call(&request, limit).await?;
        ClientError::check(answer.error_code, None)?;
        let partitions = embedded::decode_assignment(&answer.assignment)?;
        let gives_up = self.assignment.iter().any(|owned| !partitions.contains(owned));
        self.take_assignment(partitions).await?;
        // The second rebalance of KIP-429 hands on what this member gave up.
        self.classic.must_join = gives_up;
        self.classic.subscription.owned.clone_from(&self.assignment);
        self.classic.subscription.generation = self.epoch;
        Ok(())
    }

    fn rebalance_limit(&self) -> Duration {
        self.options.rebalance_timeout + self.cluster.request_timeout()
    }

    /// Joins the group, or goes on joining. `None` if the other members have not joined yet.
    async fn join(&mut self, options: &ClassicOptions) -> Result<Option<Joined>, ClientError> {
        if self.classic.joining.is_none() {
            self.commit_automatically().await?;
            if options.assignors.iter().any(|assignor| *assignor != Assignor::CooperativeSticky) {
                self.revoke_all_but(&[]);
            }
            // The answers wait for the other members, and would hold up a shared connection.
            let (node, _) = self.cluster.coordinator(&self.options.group).await?;
            let connection = self.cluster.open_dedicated(&node).await?;
            self.begin_join(options, connection)?;
        }
        while let Some(joining) = &mut self.classic.joining
            && let Ok(answer) = tokio::time::timeout(self.options.max_join_wait, joining).await
        {
            self.classic.joining = None;
            let (joined, connection) = answer?;
            if joined.error_code == ErrorCode::MemberIdRequired.code()
                && self.id.is_empty()
                && !joined.member_id.is_empty()
            {
                self.id = joined.member_id;
                self.begin_join(options, connection)?;
                continue;
            }
            ClientError::check(joined.error_code, None)?;
            self.id.clone_from(&joined.member_id);
            self.epoch = joined.generation_id;
            return Ok(Some((joined, connection)));
        }
        Ok(None)
    }

    fn begin_join(
        &mut self,
        options: &ClassicOptions,
        connection: Connection,
    ) -> Result<(), ClientError> {
        let mut request = JoinGroupRequest {
            group_id: self.options.group.clone(),
            session_timeout_ms: wire_ms(options.session_timeout),
            rebalance_timeout_ms: wire_ms(self.options.rebalance_timeout),
            member_id: self.id.clone(),
            group_instance_id: self.options.instance_id.clone(),
            protocol_type: PROTOCOL_TYPE.to_owned(),
            ..Default::default()
        };
        for assignor in &options.assignors {
            let metadata = embedded::encode_subscription(
                *assignor,
                &self.classic.subscription,
                &self.assignment,
            )?;
            let name = assignor.name().to_owned();
            request.protocols.push(JoinGroupRequestProtocol {
                name,
                metadata,
                ..Default::default()
            });
        }
        let limit = self.rebalance_limit();
        let joining = async move { Ok((connection.call(&request, limit).await?, connection)) };
        self.classic.joining = Some(Box::pin(joining));
        Ok(())
    }

    /// The partitions of all members. Only the leader is told the members, so the others send none.
    async fn assign_as_leader(
        &mut self,
        options: &ClassicOptions,
        joined: &mut JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>, ClientError> {
        let chosen =
            options.assignors.iter().find(|a| Some(a.name()) == joined.protocol_name.as_deref());
        let assignor =
            *chosen.ok_or_else(|| ClientError::of(ErrorCode::InconsistentGroupProtocol))?;
        // A static member keeps its place when a restart gives it another member id.
        joined.members.sort_by_cached_key(|member| {
            let instance = member.group_instance_id.clone();
            (instance.is_none(), instance, member.member_id.clone())
        });
        let mut subscriptions = Vec::new();
        for member in &joined.members {
            subscriptions.push(embedded::decode_subscription(assignor, &member.metadata)?);
        }
        let topics = subscriptions.iter().flat_map(|member| &member.topics).collect();
        self.classic.assigned_topics = partition_counts(&self.cluster, topics).await?;
        if joined.skip_assignment {
            return Ok(Vec::new());
        }
        let shares = assignor.assign(&subscriptions, &self.classic.assigned_topics);
        let assignments = joined.members.iter().zip(shares).map(|(member, share)| {
            Ok(SyncGroupRequestAssignment {
                member_id: member.member_id.clone(),
                assignment: embedded::encode_assignment(&share)?,
                ..Default::default()
            })
        });
        assignments.collect()
    }

    /// Leaves the group. A static member stays in it until its session ends.
    pub(super) async fn leave_classic_group(&mut self) -> Result<(), ClientError> {
        if self.id.is_empty() || self.options.instance_id.is_some() {
            return Ok(());
        }
        let member = MemberIdentity { member_id: self.id.clone(), ..Default::default() };
        let group_id = self.options.group.clone();
        let request = LeaveGroupRequest { group_id, members: vec![member], ..Default::default() };
        let group = &request.group_id;
        match self
            .cluster
            .call_coordinator(group, &request, i16::MAX, |answer| answer.error_code)
            .await
        {
            Err(error) if !is_membership_error(&error) => Err(error),
            _ => Ok(()),
        }
    }
}

/// A topic that does not exist has no partitions.
async fn partition_counts(
    cluster: &ClusterClient,
    topics: BTreeSet<&String>,
) -> Result<PartitionCounts, ClientError> {
    if topics.is_empty() {
        return Ok(PartitionCounts::new());
    }
    let names = Vec::from_iter(topics.into_iter().map(String::as_str));
    let found = cluster.refresh(Some(&names), false).await?.topics.into_iter();
    Ok(found
        .filter_map(|topic| Some((topic.name?, topic.partitions.len().try_into().ok()?)))
        .collect())
}
