//! StreamsGroupDescribe (key 89), versions 0 and 1 (KIP-1071).
//!
//! - 1: the assignor's name, and on request the topology's description (KIP-1331).

use millrace_coordinator::group::DescribeStreamsGroups;
use millrace_model::{ErrorCode, Operation, ResourceKind, set_of};
use millrace_protocol::messages::streams_group_describe_request::StreamsGroupDescribeRequest;
use millrace_protocol::messages::streams_group_describe_response::{
    DescribedGroup, StreamsGroupDescribeResponse,
};

use super::Context;
use crate::api::common::groups::ask_each;
use millrace_data_path::api::common::authorized;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Describes streams groups, their topologies and their members.
pub async fn handle(
    context: &Context,
    request: StreamsGroupDescribeRequest,
) -> StreamsGroupDescribeResponse {
    let with_descriptions = request.include_topology_description;
    let describe = |groups| DescribeStreamsGroups { groups, with_descriptions };
    // A topology may take a megabyte, so a group that is named again is answered once.
    let distinct = Vec::from_iter(set_of(request.group_ids));
    let mut groups = ask_each(context, Operation::Describe, distinct, describe).await;
    hide_denied_topics(context, &mut groups).await;
    if request.include_authorized_operations {
        let found = groups.iter_mut().filter(|group| group.error_code == 0);
        let fields = found.map(|group| (&*group.group_id, &mut group.authorized_operations));
        authorized::report(context, ResourceKind::Group, fields.collect()).await;
    }
    StreamsGroupDescribeResponse { groups, ..Default::default() }
}

/// Replaces each group by an error if the client may not describe a topic of its topology.
async fn hide_denied_topics(context: &Context, groups: &mut [DescribedGroup]) {
    let names = groups.iter().flat_map(topics_of);
    let grants = context.authorize_each(Operation::Describe, ResourceKind::Topic, names).await;
    for group in groups {
        if topics_of(group).any(|name| !grants.allows(name)) {
            let why =
                "The described group uses topics that the client is not authorized to describe.";
            *group = DescribedGroup {
                group_id: group.group_id.clone(),
                error_code: ErrorCode::TopicAuthorizationFailed.code(),
                error_message: Some(why.to_owned()),
                ..Default::default()
            };
        }
    }
}

fn topics_of(group: &DescribedGroup) -> impl Iterator<Item = &str> {
    let subtopologies =
        group.topology.iter().flat_map(|topology| &topology.subtopologies).flatten();
    let names = subtopologies.flat_map(|each| {
        let internal = each.repartition_source_topics.iter().chain(&each.state_changelog_topics);
        let named = each.source_topics.iter().chain(&each.repartition_sink_topics);
        named.chain(internal.map(|topic| &topic.name))
    });
    names.map(String::as_str)
}
