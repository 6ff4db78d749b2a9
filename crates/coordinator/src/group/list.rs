//! ListGroups: the groups of a shard by state and type (Kafka method `listGroups`), and their
//! number for metrics.

use millrace_model::ErrorCode;
use millrace_protocol::report;

use super::decision::{Caller, Decision, Outcome};
use super::state::{ReplicatedState, SoftState};
use super::view::GroupView;
use super::{GroupId, GroupRequest, GroupStateCounts};
use crate::wire::ListGroupsRequest;
use crate::wire::list_groups_response::ListedGroup;

impl GroupRequest for ListGroupsRequest {
    type Response = Vec<ListedGroup>;

    /// ListGroups has one error for all groups, which the broker sets.
    fn refuse(&self, _error: ErrorCode) -> Vec<ListedGroup> {
        Vec::new()
    }

    fn handle(&self, shard: &mut Decision<'_>, _: &Caller) -> Outcome<Self::Response> {
        let normal = |text: &String| text.trim().to_lowercase();
        let states: Vec<String> = self.states_filter.iter().map(normal).collect();
        let types: Vec<String> = self.types_filter.iter().map(|text| text.to_lowercase()).collect();
        let passes = |filter: &[String], value: &str| {
            filter.is_empty() || filter.contains(&value.to_lowercase())
        };
        let mut groups: Vec<_> =
            all_groups(shard.replicated, shard.soft).map(|(id, group)| listed(id, group)).collect();
        groups
            .retain(|each| passes(&states, &each.group_state) && passes(&types, &each.group_type));
        if report::is_asked(&self.unknown_tagged_fields) {
            let now = shard.context.now;
            for group in &mut groups {
                // A timer may have begun a rebalance, with no request since.
                shard.soft.note_classic_rebalance(&group.group_id, now);
                if let Some(streak) = shard.soft.streaks.report(&group.group_id, now) {
                    group.unknown_tagged_fields = report::answer(&streak);
                }
            }
        }
        Ok(Some(groups))
    }
}

/// All groups, including new ones that have no record yet.
fn all_groups<'a>(
    replicated: &'a ReplicatedState,
    soft: &'a SoftState,
) -> impl Iterator<Item = (&'a GroupId, GroupView<'a>)> {
    let unrecorded = soft.groups.keys().filter(|id| !replicated.groups.contains_key(*id));
    let ids = replicated.groups.keys().chain(unrecorded);
    ids.filter_map(|id| Some((id, GroupView::find(replicated, soft, id)?)))
}

fn listed(id: &GroupId, group: GroupView<'_>) -> ListedGroup {
    ListedGroup {
        group_id: id.to_string(),
        protocol_type: group.protocol_type().to_owned(),
        group_state: group.state_name().to_owned(),
        group_type: group.type_name().to_owned(),
        ..Default::default()
    }
}

/// Counts groups by state, and offsets.
pub(crate) fn states(replicated: &ReplicatedState, soft: &SoftState) -> GroupStateCounts {
    let mut states = GroupStateCounts { offsets: replicated.offsets.count(), ..Default::default() };
    for (_, group) in all_groups(replicated, soft) {
        group.count(&mut states);
    }
    states
}
