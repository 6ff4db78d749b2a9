//! StreamsGroupDescribe, versions 0 and 1 (KIP-1071). Version 1 has the assignor's name, and the
//! topology's description (KIP-1331). The broker adds the authorized operations.

use millrace_model::ErrorCode;
use millrace_protocol::messages::streams_group_describe_response::{
    self as response, Assignment, DescribedGroup, Endpoint, KeyValue, TaskIds, TaskOffset,
};
use millrace_protocol::messages::streams_group_topology_value::TopicInfo;

use super::member::Member;
use super::plan::Plan;
use super::soft::OffsetReport;
use super::tasks::{Role, Task, Tasks};
use super::topology::{Topology, in_order};
use super::{description, lookup, sticky, validate};
use crate::consumer::ApiError;
use crate::group::GroupRequest;
use crate::group::decision::{Caller, Decision, Outcome};

/// The values of `TopologyDescriptionStatus`.
const NOT_REQUESTED: i8 = 0;
const NOT_STORED: i8 = 1;
const AVAILABLE: i8 = 3;

/// StreamsGroupDescribe.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeStreamsGroups {
    /// The ids of the groups.
    pub groups: Vec<String>,
    /// Whether the answer has the descriptions of their topologies.
    pub with_descriptions: bool,
}

impl GroupRequest for DescribeStreamsGroups {
    type Response = Vec<DescribedGroup>;

    fn refuse(&self, error: ErrorCode) -> Vec<DescribedGroup> {
        self.groups.iter().map(|group| refusal(group, error, None)).collect()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        let described = self.groups.iter().map(|group| {
            let described = describe(shard, group, self.with_descriptions);
            described.unwrap_or_else(|error| refusal(group, error.code, Some(error.message)))
        });
        Ok(Some(described.collect()))
    }
}

fn refusal(group: &str, error: ErrorCode, error_message: Option<String>) -> DescribedGroup {
    let group_id = group.to_owned();
    DescribedGroup { group_id, error_code: error.code(), error_message, ..Default::default() }
}

fn describe(
    shard: &Decision<'_>,
    id: &str,
    with_description: bool,
) -> Result<DescribedGroup, ApiError> {
    validate::check_enabled(shard.context.settings)?;
    if id.is_empty() {
        return Ok(refusal(id, ErrorCode::InvalidGroupId, None));
    }
    let group = lookup::find_group(shard, id)?;
    let soft = shard.soft.groups.get(id).and_then(|soft| soft.streams.as_deref());
    let members = group.members.iter().map(|(id, member)| {
        described_member(id, member, group.target_of(id), soft.and_then(|soft| soft.report_of(id)))
    });
    let plan = Plan::new(&group.topology, shard.context.topics);
    let description = with_description.then(|| description::stored(&group.topology));
    Ok(DescribedGroup {
        group_id: id.to_owned(),
        group_state: group.state_name().to_owned(),
        group_epoch: group.metadata.epoch,
        assignment_epoch: group.assignment_epoch,
        topology: Some(described_topology(&group.topology, &plan)),
        members: members.collect(),
        topology_description_status: match description {
            None => NOT_REQUESTED,
            Some(None) => NOT_STORED,
            Some(Some(_)) => AVAILABLE,
        },
        topology_description: description.flatten(),
        assignor_name: Some(sticky::NAME.to_owned()),
        ..Default::default()
    })
}

/// The topology; once its topics fit, with the partitions of the internal ones.
fn described_topology(topology: &Topology, plan: &Plan) -> response::Topology {
    let topic = |topic: &TopicInfo| {
        let partitions = plan.partitions.get(&topic.name).copied().unwrap_or(topic.partitions);
        let configs = topic.topic_configs.iter().map(|config| pair(&config.key, &config.value));
        let name = topic.name.clone();
        response::TopicInfo::new(name, partitions, topic.replication_factor, configs.collect())
    };
    let subtopologies =
        in_order(&topology.recorded).into_iter().map(|each| response::Subtopology {
            subtopology_id: each.subtopology_id.clone(),
            source_topics: each.source_topics.clone(),
            repartition_sink_topics: each.repartition_sink_topics.clone(),
            state_changelog_topics: each.state_changelog_topics.iter().map(topic).collect(),
            repartition_source_topics: each.repartition_source_topics.iter().map(topic).collect(),
            ..Default::default()
        });
    response::Topology::new(topology.epoch(), Some(subtopologies.collect()))
}

fn described_member(
    id: &str,
    member: &Member,
    target: &Tasks,
    report: Option<&OffsetReport>,
) -> response::Member {
    let profile = &*member.profile;
    let endpoint = profile.user_endpoint.as_ref();
    response::Member {
        member_id: id.to_owned(),
        member_epoch: member.progress.epoch,
        instance_id: profile.instance_id.clone(),
        rack_id: profile.rack_id.clone(),
        client_id: profile.client_id.clone(),
        client_host: profile.client_host.clone(),
        topology_epoch: profile.topology_epoch,
        process_id: profile.process_id.clone(),
        user_endpoint: endpoint.map(|own| Endpoint::new(own.host.clone(), own.port)),
        client_tags: profile.client_tags.iter().map(|tag| pair(&tag.key, &tag.value)).collect(),
        task_offsets: report.map(|report| offsets(&report.offsets)).unwrap_or_default(),
        task_end_offsets: report.map(|report| offsets(&report.end_offsets)).unwrap_or_default(),
        assignment: assignment(&member.progress.assigned),
        target_assignment: assignment(target),
        ..Default::default()
    }
}

fn pair(key: &str, value: &str) -> KeyValue {
    KeyValue { key: key.to_owned(), value: value.to_owned(), ..Default::default() }
}

fn offsets(reported: &[(Task, i64)]) -> Vec<TaskOffset> {
    let offset = |(task, offset): &(Task, i64)| {
        TaskOffset::new(task.subtopology.to_string(), task.partition, *offset)
    };
    reported.iter().map(offset).collect()
}

fn assignment(tasks: &Tasks) -> Assignment {
    Assignment {
        active_tasks: tasks.lists(Role::Active, TaskIds::new),
        standby_tasks: tasks.lists(Role::Standby, TaskIds::new),
        ..Default::default()
    }
}
