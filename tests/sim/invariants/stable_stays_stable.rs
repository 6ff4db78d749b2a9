//! Once a leader knows what is committed, its last stable offset is not below one that any replica
//! has had before.

use std::collections::BTreeMap;

use millrace_model::{LeaderEpoch, Offset, PartitionId};
use millrace_replication::{Replicas, Role};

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
                && is_settled_leader(&broker.node.broker().replicas, id)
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

fn is_settled_leader(replicas: &Replicas, id: PartitionId) -> bool {
    let awake = replicas.get(id).map(|replica| replica.offsets(None, false));
    let offsets = awake.or_else(|| Some(replicas.dormant(id)?.offsets(None, false)));
    offsets.is_some_and(|offsets| offsets.is_ok_and(|offsets| offsets.is_settled()))
}
