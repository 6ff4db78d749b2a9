//! ConsumerGroupDescribe (key 69), versions 0 and 1 (KIP-848).
//!
//! - 1: which protocol a member uses (KIP-1099).

use millrace_coordinator::group::DescribeConsumerGroups;
use millrace_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::consumer_group_describe_response::ConsumerGroupDescribeResponse;

use super::groups::ask_each;
use super::{Context, GROUP_OPERATIONS};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 1);

/// Describes groups of the consumer protocol and their members.
pub async fn handle(
    context: &Context,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    let mut groups = ask_each(context, request.group_ids, DescribeConsumerGroups).await;
    for group in &mut groups {
        if request.include_authorized_operations && group.error_code == 0 {
            group.authorized_operations = GROUP_OPERATIONS;
        }
    }
    ConsumerGroupDescribeResponse { groups, ..Default::default() }
}
