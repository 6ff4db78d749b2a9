//! ShareGroupDescribe: the members of share groups, with their assignments.

use millrace_model::ErrorCode;
use millrace_protocol::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};

use super::orders::find;
use super::share_group::ShareGroup;
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::{GroupRequest, Topics};

/// The name of the only assignor that Kafka ships for share groups.
const ASSIGNOR: &str = "simple";

/// ShareGroupDescribe, of these groups; the broker adds the authorized operations.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeShareGroups(pub Vec<String>);

impl GroupRequest for DescribeShareGroups {
    type Response = Vec<DescribedGroup>;

    fn refuse(&self, error: ErrorCode) -> Vec<DescribedGroup> {
        self.0.iter().map(|id| refused(id, error, None)).collect()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        let described = self.0.iter().map(|id| match find(shard, id, false) {
            _ if id.is_empty() => refused(id, ErrorCode::InvalidGroupId, None),
            Ok(group) => describe(id, &group, shard.context.topics),
            Err((error, message)) => refused(id, error, Some(message)),
        });
        Ok(Some(described.collect()))
    }
}

fn refused(id: &str, error: ErrorCode, error_message: Option<String>) -> DescribedGroup {
    let group_id = id.to_owned();
    DescribedGroup { group_id, error_code: error.code(), error_message, ..Default::default() }
}

fn describe(id: &str, group: &ShareGroup, topics: &dyn Topics) -> DescribedGroup {
    let members = group.members.iter().map(|(id, member)| {
        let assigned = member.assigned.iter().filter_map(|(topic, indexes)| {
            Some(TopicPartitions::new(
                topic.0,
                topics.name_of(*topic)?.to_string(),
                indexes.clone(),
            ))
        });
        Member {
            member_id: id.to_string(),
            rack_id: member.metadata.rack_id.clone(),
            member_epoch: member.epoch,
            client_id: member.metadata.client_id.clone(),
            client_host: member.metadata.client_host.clone(),
            subscribed_topic_names: member.metadata.subscribed_topic_names.clone(),
            assignment: Assignment::new(assigned.collect()),
            ..Default::default()
        }
    });
    DescribedGroup {
        group_id: id.to_owned(),
        group_state: group.state_name().to_owned(),
        group_epoch: group.epoch,
        assignment_epoch: group.assignment_epoch,
        assignor_name: ASSIGNOR.to_owned(),
        members: members.collect(),
        ..Default::default()
    }
}
