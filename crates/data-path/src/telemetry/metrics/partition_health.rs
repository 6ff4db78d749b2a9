//! Counts the partitions that lack replicas or a leader. It looks at their states, which are few.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::{Image, SharedState, StateCount};
use millrace_model::BrokerId;

/// The numbers of the partitions of one image, by their condition.
#[derive(Default)]
pub struct PartitionHealth {
    /// The image whose partitions were counted.
    pub image: Arc<Image>,
    /// Brokers that do not answer, though no controller has fenced them. They count as fenced.
    pub unreachable: BTreeSet<BrokerId>,
    /// Partitions of the cluster without a leader.
    pub offline: usize,
    /// Led partitions whose ISR lacks a replica, other than one that is being added.
    pub under_replicated: usize,
    /// Led partitions below `min.insync.replicas`.
    pub under_min_isr: usize,
    /// Led partitions exactly at `min.insync.replicas`.
    pub at_min_isr: usize,
    /// Led partitions that are being reassigned.
    pub reassigning: usize,
}

/// Why a partition needs attention, the most urgent reason first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Trouble {
    UnderMinIsr,
    UnderReplicated,
    Reassigning,
}

impl PartitionHealth {
    /// Takes over a newer image, as the broker `node` sees it.
    pub fn update(&mut self, node: BrokerId, image: Arc<Image>, unreachable: BTreeSet<BrokerId>) {
        *self = PartitionHealth { image: image.clone(), unreachable, ..PartitionHealth::default() };
        for StateCount { state, partitions, min_insync, .. } in image.states() {
            if state.leader.is_none_or(|leader| self.unreachable.contains(&leader)) {
                self.offline += partitions;
            }
            let in_sync = self.in_sync(state);
            let led = if state.leader == Some(node) { partitions } else { 0 };
            for (count, belongs) in [
                (&mut self.under_replicated, in_sync < PartitionHealth::replication_factor(state)),
                (&mut self.under_min_isr, in_sync < min_insync),
                (&mut self.at_min_isr, in_sync == min_insync),
                (&mut self.reassigning, state.is_reassigning()),
            ] {
                *count += if belongs { led } else { 0 };
            }
        }
    }

    /// Whether a led partition has a `Trouble`.
    pub fn has_trouble(&self) -> bool {
        self.under_min_isr + self.under_replicated + self.reassigning > 0
    }

    /// The most urgent trouble of a partition with this `min.insync.replicas`.
    pub fn trouble(&self, state: &SharedState, min_insync: usize) -> Option<Trouble> {
        let in_sync = self.in_sync(state);
        if in_sync < min_insync {
            Some(Trouble::UnderMinIsr)
        } else if in_sync < PartitionHealth::replication_factor(state) {
            Some(Trouble::UnderReplicated)
        } else {
            state.is_reassigning().then_some(Trouble::Reassigning)
        }
    }

    /// The members of an ISR that answer.
    pub fn in_sync(&self, state: &SharedState) -> usize {
        state.isr.iter().filter(|id| !self.unreachable.contains(id)).count()
    }

    /// The replicas that must be in sync (Kafka method `AssignmentState.replicationFactor`).
    pub fn replication_factor(state: &SharedState) -> usize {
        state.replicas.len().saturating_sub(state.adding.len())
    }
}
