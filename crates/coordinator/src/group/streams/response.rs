//! The answer to a heartbeat: tasks, statuses, the next interval and the map of endpoints.

use std::collections::BTreeMap;

use millrace_model::ErrorCode;
use millrace_protocol::messages::create_topics_request::CreatableTopic;
use millrace_protocol::messages::streams_group_heartbeat_request::StreamsGroupHeartbeatRequest;
use millrace_protocol::messages::streams_group_heartbeat_response::{
    Endpoint, EndpointToPartitions, Status, StreamsGroupHeartbeatResponse, TaskIds, TopicPartition,
};

use super::description;
use super::draft::Draft;
use super::member::{Member, MemberState};
use super::plan::{Obstacle, Plan};
use super::target::Delay;
use super::tasks::{Role, Tasks};
use super::topology::inputs;
use crate::consumer::{JOIN_EPOCH, WAITING_INTERVAL_MS};
use crate::group::MemberId;

/// The codes of statuses (Kafka class `StreamsGroupHeartbeatResponse.Status`).
const STALE_TOPOLOGY: i8 = 0;
const MISSING_SOURCE_TOPICS: i8 = 1;
const INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
const MISSING_INTERNAL_TOPICS: i8 = 3;
const SHUTDOWN_APPLICATION: i8 = 4;
const ASSIGNMENT_DELAYED: i8 = 5;
const MISSING_CLIENT_TAGS: i8 = 6;

/// The shortest heartbeat interval, for a member whose assignment is about to be due.
const SHORTEST_INTERVAL_MS: i32 = 50;

/// The answer to a StreamsGroupHeartbeat, and what the broker has to do before it sends it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StreamsHeartbeatAnswer {
    /// The response for the member.
    pub response: Box<StreamsGroupHeartbeatResponse>,
    /// The internal topics that the broker creates in the member's name.
    pub missing_topics: Vec<CreatableTopic>,
}

impl StreamsHeartbeatAnswer {
    /// The answer with this error.
    pub fn refusal(error: ErrorCode, error_message: Option<String>) -> Self {
        let error_code = error.code();
        Self::of(StreamsGroupHeartbeatResponse { error_code, error_message, ..Default::default() })
    }

    pub(super) fn of(response: StreamsGroupHeartbeatResponse) -> Self {
        StreamsHeartbeatAnswer { response: Box::new(response), missing_topics: Vec::new() }
    }

    /// Tells the member what came of creating the missing topics: it asks again soon, or learns why
    /// they were refused.
    pub fn note_creation(&mut self, result: Result<(), String>) {
        let response = &mut *self.response;
        let Err(why) = result else {
            response.heartbeat_interval_ms =
                response.heartbeat_interval_ms.min(WAITING_INTERVAL_MS);
            return;
        };
        let statuses = response.status.iter_mut().flatten();
        for status in statuses.filter(|status| status.status_code == MISSING_INTERNAL_TOPICS) {
            status.status_detail = format!("{}; {why}", status.status_detail);
        }
    }
}

/// What a heartbeat did to its member.
pub(super) struct MemberChange<'a> {
    pub id: &'a MemberId,
    /// The member as the draft has it.
    pub before: &'a Member,
    /// The member after its step towards the target.
    pub after: &'a Member,
    pub plan: &'a Plan,
    pub delay: Option<Delay>,
    /// The tasks that the request reports.
    pub owned: Option<&'a Tasks>,
}

impl MemberChange<'_> {
    pub fn answer(
        &self,
        draft: &mut Draft<'_>,
        request: &StreamsGroupHeartbeatRequest,
        version: i16,
    ) -> StreamsHeartbeatAnswer {
        let assigned = &self.after.progress.assigned;
        // A member reports its tasks after each failed request, so it gets a lost assignment again.
        let has_tasks = request.member_epoch == JOIN_EPOCH
            || self.before.progress.assigned != *assigned
            || self.owned.is_some_and(|owned| owned != assigned);
        let endpoints_epoch = self.endpoints_epoch(draft);
        let has_endpoints = endpoints_epoch != request.endpoint_information_epoch;
        let is_current = self.after.profile.topology_epoch == draft.state.topology.epoch();
        let lag = draft.settings.acceptable_recovery_lag;
        let mut answer = StreamsHeartbeatAnswer::of(StreamsGroupHeartbeatResponse {
            member_id: self.id.to_string(),
            member_epoch: self.after.progress.epoch,
            heartbeat_interval_ms: self.interval_ms(draft.settings.heartbeat_interval_ms),
            task_offset_interval_ms: draft.settings.task_offset_interval_ms,
            acceptable_recovery_lag: lag,
            status: Some(self.statuses(draft, version)),
            active_tasks: has_tasks.then(|| assigned.lists(Role::Active, TaskIds::new)),
            standby_tasks: has_tasks.then(|| assigned.lists(Role::Standby, TaskIds::new)),
            warmup_tasks: has_tasks.then(Vec::new),
            topology_description_required: version >= 1 && is_current && description::ask(draft),
            endpoint_information_epoch: endpoints_epoch,
            partitions_by_user_endpoint: has_endpoints.then(|| self.endpoints(draft)),
            ..Default::default()
        });
        if let Some(Obstacle::MissingInternalTopics(_, topics)) = &self.plan.obstacle {
            answer.missing_topics.clone_from(topics);
        }
        answer
    }

    /// A member that waits for tasks gets a short interval. Not while topics are missing: Kafka
    /// Streams gives up on a source topic after a few intervals.
    fn interval_ms(&self, normal_ms: i32) -> i32 {
        let wait_ms = match (self.delay, self.after.progress.state) {
            _ if self.plan.obstacle.is_some() => normal_ms,
            (Some(Delay::Initial { remaining_ms } | Delay::Interval { remaining_ms }), _) => {
                let remaining_ms = i32::try_from(remaining_ms).unwrap_or(i32::MAX);
                remaining_ms.clamp(SHORTEST_INTERVAL_MS, WAITING_INTERVAL_MS)
            }
            (None, MemberState::UnreleasedTasks) => WAITING_INTERVAL_MS,
            (None, _) => normal_ms,
        };
        wait_ms.min(normal_ms)
    }

    fn statuses(&self, draft: &Draft<'_>, version: i16) -> Vec<Status> {
        let mut statuses = Vec::new();
        let mut add = |code, detail: &str| statuses.push(Status::new(code, detail.to_owned()));
        let own = self.after.profile.topology_epoch;
        let current = draft.state.topology.epoch();
        if own < current {
            let detail = format!(
                "The member's topology epoch {own} is behind the group's topology epoch {current}."
            );
            add(STALE_TOPOLOGY, &detail);
        }
        if let Some(delay) = self.delay {
            let setting = match delay {
                Delay::Initial { .. } => "initial rebalance delay",
                Delay::Interval { .. } => "assignment interval",
            };
            add(
                ASSIGNMENT_DELAYED,
                &format!("Assignment delayed due to the configured {setting}."),
            );
        }
        match &self.plan.obstacle {
            Some(Obstacle::MissingSources(detail)) => add(MISSING_SOURCE_TOPICS, detail),
            Some(Obstacle::WrongPartitions(detail)) => {
                add(INCORRECTLY_PARTITIONED_TOPICS, detail);
            }
            Some(Obstacle::MissingInternalTopics(detail, _)) => {
                add(MISSING_INTERNAL_TOPICS, detail)
            }
            None => {}
        }
        if let Some(member) = draft.soft_if_any().and_then(|soft| soft.shutdown_by.as_ref()) {
            let detail = format!(
                "Streams group member {member} encountered a fatal error and requested a shutdown \
                 for the entire application."
            );
            add(SHUTDOWN_APPLICATION, &detail);
        }
        let required = draft.settings.rack_aware_tags.iter().map(String::as_str);
        let missing = Vec::from_iter(required.filter(|key| self.after.tag(key).is_none()));
        if version >= 1 && !missing.is_empty() {
            let detail = format!(
                "Missing required client tags for rack-aware standby assignment: [{}]. Configure \
                 them via 'client.tag.<tagKey>' in your Streams config.",
                missing.join(", ")
            );
            add(MISSING_CLIENT_TAGS, &detail);
        }
        statuses
    }

    /// The epoch of the map of endpoints; 0 without endpoints. Members only send it back, so it is a
    /// hash of what the map is made of, and means the same to the next coordinator.
    fn endpoints_epoch(&self, draft: &Draft<'_>) -> i32 {
        let mut hash = draft.state.indexes.endpoints_hash;
        if self.before.progress.assigned != self.after.progress.assigned {
            hash = hash.wrapping_sub(self.before.endpoint_hash());
            hash = hash.wrapping_add(self.after.endpoint_hash());
        }
        if hash == 0 {
            return 0;
        }
        let hash = hash ^ draft.state.metadata.metadata_hash.cast_unsigned();
        ((hash >> 33) as i32).max(1)
    }

    /// The partitions that each member with an endpoint serves, for interactive queries.
    fn endpoints(&self, draft: &Draft<'_>) -> Vec<EndpointToPartitions> {
        let mut topics = BTreeMap::<&str, Vec<(&str, i32)>>::new();
        for subtopology in draft.state.topology.subtopologies() {
            let existing = inputs(subtopology)
                .filter_map(|name| Some((name, draft.context.topics.by_name(name)?.partitions)));
            topics.insert(&subtopology.subtopology_id, existing.collect());
        }
        let partitions = |member: &Member, role| {
            let mut served = Vec::new();
            for ids in member.progress.assigned.lists(role, TaskIds::new) {
                for &(topic, count) in topics.get(&*ids.subtopology_id).into_iter().flatten() {
                    let existing = ids.partitions.iter().copied().filter(|index| *index < count);
                    served.push(TopicPartition::new(topic.to_owned(), existing.collect()));
                }
            }
            served.retain(|topic| !topic.partitions.is_empty());
            served
        };
        let entries = draft.state.members.iter().filter_map(|(id, member)| {
            let member = if id == self.id { self.after } else { member };
            let endpoint = member.profile.user_endpoint.as_ref()?;
            Some(EndpointToPartitions {
                user_endpoint: Endpoint::new(endpoint.host.clone(), endpoint.port),
                active_partitions: partitions(member, Role::Active),
                standby_partitions: partitions(member, Role::Standby),
                ..Default::default()
            })
        });
        entries.collect()
    }
}
