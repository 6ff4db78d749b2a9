//! ConsumerGroupDescribe, versions 0 and 1 (KIP-848). Version 1 shows which members use the classic
//! protocol. The broker adds the authorized operations.

use millrace_model::ErrorCode;

use super::consumer_group::ConsumerGroup;
use super::member::ConsumerGroupMember;
use crate::assignor::Partitions;
use crate::group::decision::{Caller, Decision, Outcome};
use crate::group::state::ReplicatedState;
use crate::group::topics::Context;
use crate::group::{GroupRequest, Topics};
use crate::wire::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as Described, TopicPartitions,
};

/// `MemberType` of a member that uses the classic protocol, and of one that does not.
const CLASSIC_MEMBER: i8 = 0;
const CONSUMER_MEMBER: i8 = 1;

/// ConsumerGroupDescribe, of these groups.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeConsumerGroups(pub Vec<String>);

impl GroupRequest for DescribeConsumerGroups {
    type Response = Vec<DescribedGroup>;

    fn refuse(&self, error: ErrorCode) -> Vec<DescribedGroup> {
        let answer = |group: &String| DescribedGroup {
            group_id: group.clone(),
            error_code: error.code(),
            ..Default::default()
        };
        self.0.iter().map(answer).collect()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        Ok(Some(self.0.iter().map(|id| describe(shard.replicated, shard.context, id)).collect()))
    }
}

fn describe(replicated: &ReplicatedState, context: Context<'_>, group: &str) -> DescribedGroup {
    let Some(state) = replicated.consumer(group) else {
        let message = match replicated.groups.get(group) {
            Some(_) => format!("Group {group} is not a consumer group."),
            None => format!("Group {group} not found."),
        };
        return DescribedGroup {
            error_code: ErrorCode::GroupIdNotFound.code(),
            error_message: Some(message),
            group_id: group.to_owned(),
            ..Default::default()
        };
    };
    let default = context.settings.consumer_assignors.first();
    let assignor = state.preferred_assignor().or(default);
    let members = state.members.iter();
    DescribedGroup {
        group_id: group.to_owned(),
        group_state: state.state_name().to_owned(),
        group_epoch: state.epoch,
        assignment_epoch: state.assignment_epoch,
        assignor_name: assignor.cloned().unwrap_or_default(),
        members: members.map(|(id, member)| described(id, member, state, context.topics)).collect(),
        ..Default::default()
    }
}

fn described(
    id: &str,
    member: &ConsumerGroupMember,
    state: &ConsumerGroup,
    topics: &dyn Topics,
) -> Described {
    let held = member.assigned.by_topic().chain(member.pending_revocation.by_topic());
    let names = member.topic_names.iter().map(|name| name.to_string());
    Described {
        member_id: id.to_owned(),
        instance_id: member.instance.as_deref().map(str::to_owned),
        rack_id: member.rack.clone(),
        member_epoch: member.epoch,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: names.collect(),
        subscribed_topic_regex: Some(member.expression.to_string()),
        assignment: assignment(&Partitions::from_unsorted(held), topics),
        target_assignment: assignment(state.target_of(id), topics),
        member_type: if member.is_classic() { CLASSIC_MEMBER } else { CONSUMER_MEMBER },
        ..Default::default()
    }
}

fn assignment(partitions: &Partitions, topics: &dyn Topics) -> Assignment {
    let named = partitions.0.iter().filter_map(|(topic, partitions)| {
        Some(TopicPartitions {
            topic_id: topic.0,
            topic_name: topics.name_of(*topic)?.to_string(),
            partitions: partitions.clone(),
            ..Default::default()
        })
    });
    Assignment { topic_partitions: named.collect(), ..Default::default() }
}
