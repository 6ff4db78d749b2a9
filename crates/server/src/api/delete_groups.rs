//! DeleteGroups (key 42), versions 0 to 3 (KIP-229).
//!
//! - 2: flexible; 3: a message beside each error (KIP-1331). It is null here, since it explains only
//!   GROUP_DELETION_FAILED, an error of streams groups.

use millrace_coordinator::group::DeleteGroups;
use millrace_model::topic_names::SHARE_GROUP_STATE;
use millrace_model::{Operation, ResourceKind};
use millrace_protocol::messages::delete_groups_request::DeleteGroupsRequest;
use millrace_protocol::messages::delete_groups_response::DeleteGroupsResponse;

use super::Context;
use crate::api::common::groups::ask_each;
use crate::api::common::share_groups::wait_until_done;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 3);

/// Deletes groups without members, and their offsets.
pub async fn handle(context: &Context, request: DeleteGroupsRequest) -> DeleteGroupsResponse {
    let mut results =
        ask_each(context, Operation::Delete, request.groups_names, DeleteGroups).await;
    let has_share_state = context.node.image().topic_named(SHARE_GROUP_STATE).is_some();
    for group in results.iter_mut().filter(|group| group.error_code == 0) {
        context.audit_change(
            Operation::Delete,
            ResourceKind::Group,
            &group.group_id,
            "deleted the group",
        );
        // A share group ends when its state is deleted.
        if has_share_state && let Err(error) = wait_until_done(context, &group.group_id).await {
            group.error_code = error.code();
        }
    }
    DeleteGroupsResponse { results, ..Default::default() }
}
