//! DescribeGroups (key 15), versions 0 to 6.
//!
//! - 1: throttle time; 3: authorized operations (KIP-430); 4: static members (KIP-345); 5:
//!   flexible;
//! - 6: GROUP_ID_NOT_FOUND and a message for groups that are not there (KIP-1043).

use millrace_coordinator::group::DescribeGroups;
use millrace_model::{Operation, ResourceKind};
use millrace_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use millrace_protocol::messages::describe_groups_response::DescribeGroupsResponse;

use super::Context;
use crate::api::common::groups::ask_each;
use crate::api::common::repeats::keep_first;
use millrace_data_path::api::common::authorized;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 6);

/// Describes classic groups and their members.
pub async fn handle(
    context: &Context,
    mut request: DescribeGroupsRequest,
) -> DescribeGroupsResponse {
    keep_first(&mut request.groups, |group| Some(group.clone()));
    let mut groups = ask_each(context, Operation::Describe, request.groups, DescribeGroups).await;
    if request.include_authorized_operations {
        let found = groups.iter_mut().filter(|group| group.error_code == 0);
        let fields = found.map(|group| (&*group.group_id, &mut group.authorized_operations));
        authorized::report(context, ResourceKind::Group, fields.collect()).await;
    }
    DescribeGroupsResponse { groups, ..Default::default() }
}
