//! DescribeGroups: the members of classic groups (Kafka method `describeGroups`).
//!
//! A group that does not exist, or is not a classic group, is GROUP_ID_NOT_FOUND from version 6 on,
//! and a dead group before.

use millrace_model::ErrorCode;

use super::GroupRequest;
use super::classic::{ClassicGroupState, ClassicGroupView};
use super::decision::{Caller, Decision, Outcome};
use super::view::GroupView;
use crate::wire::describe_groups_response::DescribedGroup;

/// DescribeGroups, of these groups; the broker adds the authorized operations.
#[derive(Clone, Debug, PartialEq)]
pub struct DescribeGroups(pub Vec<String>);

impl GroupRequest for DescribeGroups {
    type Response = Vec<DescribedGroup>;

    fn refuse(&self, error: ErrorCode) -> Vec<DescribedGroup> {
        let answer = |group: &String| DescribedGroup {
            group_id: group.clone(),
            error_code: error.code(),
            ..Default::default()
        };
        self.0.iter().map(answer).collect()
    }

    fn handle(&self, shard: &mut Decision<'_>, caller: &Caller) -> Outcome<Self::Response> {
        let describe = |id: &String| match shard.find(id).map(GroupView::as_classic) {
            Some(Some(view)) => alive(id, view),
            Some(None) => dead(id, "is not a classic group", caller),
            None => dead(id, "not found", caller),
        };
        Ok(Some(self.0.iter().map(describe).collect()))
    }
}

fn alive(id: &str, view: ClassicGroupView<'_>) -> DescribedGroup {
    let stable = view.active.filter(|group| group.state == ClassicGroupState::Stable);
    let protocol = stable.and_then(|group| group.protocol.as_deref());
    let members = view.active.into_iter().flat_map(|group| group.members.values());
    DescribedGroup {
        group_id: id.to_owned(),
        group_state: view.state.name().to_owned(),
        protocol_type: view.protocol_type.unwrap_or_default().to_owned(),
        protocol_data: protocol.unwrap_or_default().to_owned(),
        members: members.map(|member| member.describe(protocol)).collect(),
        ..Default::default()
    }
}

fn dead(id: &str, why: &str, caller: &Caller) -> DescribedGroup {
    let is_error = caller.client.version >= 6;
    DescribedGroup {
        error_code: if is_error { ErrorCode::GroupIdNotFound.code() } else { 0 },
        error_message: is_error.then(|| format!("Group {id} {why}.")),
        group_id: id.to_owned(),
        group_state: "Dead".to_owned(),
        ..Default::default()
    }
}
