//! ListGroups (key 16), versions 0 to 5.
//!
//! - 1: throttle time; 3: flexible; 4: states (KIP-518); 5: types (KIP-848).
//!
//! Each broker lists the groups that it coordinates and the client may describe. On request, a group
//! has a [report](millrace_protocol::report) of its rebalances.

use futures::future::join_all;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::list_groups_request::ListGroupsRequest;
use millrace_protocol::messages::list_groups_response::ListGroupsResponse;

use super::Context;
use crate::api::common::groups::try_partition;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

/// Lists the groups of this broker.
pub async fn handle(context: &Context, request: ListGroupsRequest) -> ListGroupsResponse {
    let partitions = context.node.broker().coordinators.groups.partitions().into_iter();
    let asked = partitions.map(|partition| try_partition(context, partition, request.clone()));
    let mut response = ListGroupsResponse::default();
    for answer in join_all(asked).await {
        match answer {
            Ok(listed) => response.groups.extend(listed),
            // The partition has moved; its new coordinator lists these groups.
            Err(ErrorCode::NotCoordinator) => {}
            Err(error) => {
                return ListGroupsResponse { error_code: error.code(), ..Default::default() };
            }
        }
    }
    if !context.may_on_cluster(Operation::Describe).await {
        let names = response.groups.iter().map(|group| group.group_id.as_str());
        let grants = context.filter(Operation::Describe, ResourceKind::Group, names).await;
        response.groups.retain(|group| grants.allows(&group.group_id));
    }
    response.unknown_tagged_fields = context.omissions().answer(&request.unknown_tagged_fields);
    response
}
