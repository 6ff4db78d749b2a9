//! ConsumerGroupDescribe (key 69), versions 0 and 1 (KIP-848).
//!
//! - 1: which protocol a member uses (KIP-1099).

use millrace_coordinator::group::DescribeConsumerGroups;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::consumer_group_describe_response::{
    ConsumerGroupDescribeResponse, DescribedGroup,
};

use super::Context;
use crate::api::common::groups::ask_each;
use crate::api::common::repeats::keep_first;
use millrace_data_path::api::common::authorized;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Describes groups of the consumer protocol and their members.
pub async fn handle(
    context: &Context,
    mut request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    keep_first(&mut request.group_ids, |group| Some(group.clone()));
    let mut groups =
        ask_each(context, Operation::Describe, request.group_ids, DescribeConsumerGroups).await;
    hide_denied_topics(context, &mut groups).await;
    if request.include_authorized_operations {
        let found = groups.iter_mut().filter(|group| group.error_code == 0);
        let fields = found.map(|group| (&*group.group_id, &mut group.authorized_operations));
        authorized::report(context, ResourceKind::Group, fields.collect()).await;
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}

/// Replaces each group by an error if the client may not describe one of its assigned topics.
async fn hide_denied_topics(context: &Context, groups: &mut [DescribedGroup]) {
    let names = groups.iter().flat_map(assigned_topics);
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    for group in groups {
        if assigned_topics(group).any(|name| !grants.allows(name)) {
            let why =
                "The group has described topic(s) that the client is not authorized to describe.";
            *group = DescribedGroup {
                group_id: group.group_id.clone(),
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: Some(why.to_owned()),
                ..Default::default()
            };
        }
    }
}

fn assigned_topics(group: &DescribedGroup) -> impl Iterator<Item = &str> {
    let members = group.members.iter();
    let assignments = members.flat_map(|member| [&member.assignment, &member.target_assignment]);
    assignments
        .flat_map(|assignment| &assignment.topic_partitions)
        .map(|topic| topic.topic_name.as_str())
}
