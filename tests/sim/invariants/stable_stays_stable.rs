//! Once a leader knows what is committed, its last stable offset is not below one that any replica
//! has had before.

use std::collections::BTreeMap;

use millrace_model::{LeaderEpoch, Offset, PartitionId};
use millrace_replication::Role;

use super::{Invariant, View};

/// The newest leader epoch and the highest last stable offset of each partition.
#[derive(Default)]
pub struct Check(BTreeMap<PartitionId, (LeaderEpoch, Offset)>);

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        for (broker, place, id, state) in view.transactional_replicas() {
            let epoch = state.leader_epoch;
            let stable = state.last_stable;
            let (newest, highest) = self.0.entry(id).or_insert((epoch, Offset::ZERO));
            if stable < *highest
                && epoch >= *newest
                && let Some(replica) = broker.node.broker().replicas.get(id)
                && replica.offsets(None, false).is_ok_and(|offsets| offsets.is_settled())
            {
                findings
                    .push(format!("{place:?} went from {highest} to {stable} in epoch {epoch}"));
            }
            if matches!(state.role, Role::Leader { .. } | Role::Follower(_)) {
                *newest = epoch.max(*newest);
                *highest = stable.max(*highest);
            }
        }
        findings
    }
}
