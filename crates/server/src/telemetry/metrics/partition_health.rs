//! The partitions that lack replicas or a leader. An update looks only at what has changed.

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::{Delta, Image, Partition, ResourceKind};
use millrace_model::{BrokerId, PartitionId};

/// The partitions of one image, by their condition.
#[derive(Default)]
pub(crate) struct PartitionHealth {
    /// The image that the sets of partitions were made from.
    pub image: Arc<Image>,
    /// Brokers that do not answer, though no controller has fenced them. They count as fenced.
    pub unreachable: BTreeSet<BrokerId>,
    /// Partitions of the cluster without a leader.
    pub offline: BTreeSet<PartitionId>,
    /// Led partitions whose ISR lacks a replica, other than one that is being added.
    pub under_replicated: BTreeSet<PartitionId>,
    /// Led partitions below `min.insync.replicas`.
    pub under_min_isr: BTreeSet<PartitionId>,
    /// Led partitions exactly at `min.insync.replicas`.
    pub at_min_isr: BTreeSet<PartitionId>,
    /// Led partitions that are being reassigned.
    pub reassigning: BTreeSet<PartitionId>,
}

impl PartitionHealth {
    /// Takes over a newer image, as the broker `node` sees it.
    pub fn update(&mut self, node: BrokerId, image: Arc<Image>, unreachable: BTreeSet<BrokerId>) {
        let delta = Delta::between(&self.image, &image);
        let mut changed = Vec::from_iter(delta.partitions.iter().map(|change| change.id));
        let configs = |kind| delta.configs.iter().filter(move |resource| resource.kind == kind);
        if unreachable != self.unreachable || configs(ResourceKind::Broker).next().is_some() {
            changed.extend(image.partitions().map(|(id, _)| id));
        }
        for topic in
            configs(ResourceKind::Topic).filter_map(|resource| image.topic_named(&resource.name))
        {
            changed.extend(image.partitions_of(topic.id).map(|(id, _)| id));
        }
        self.image = image;
        self.unreachable = unreachable;
        changed.into_iter().for_each(|id| self.classify(node, id));
    }

    /// The members of an ISR that answer.
    pub fn in_sync(&self, partition: &Partition) -> usize {
        partition.isr.iter().filter(|id| !self.unreachable.contains(id)).count()
    }

    /// The replicas that must be in sync (Kafka method `AssignmentState.replicationFactor`).
    pub fn replication_factor(partition: &Partition) -> usize {
        partition.replicas.len().saturating_sub(partition.adding.len())
    }

    fn classify(&mut self, node: BrokerId, id: PartitionId) {
        let partition = self.image.partition(id);
        let is_gone = |leader| self.unreachable.contains(&leader);
        let is_offline = partition.is_some_and(|partition| partition.leader.is_none_or(is_gone));
        let led = partition.filter(|partition| partition.leader == Some(node));
        let mut is_under_replicated = false;
        let mut is_under_min_isr = false;
        let mut is_at_min_isr = false;
        let mut is_reassigning = false;
        if let Some((partition, topic)) = led.zip(self.image.topic(id.topic)) {
            let in_sync = self.in_sync(partition);
            let min = self.image.min_insync(&topic.name, partition);
            is_under_replicated = in_sync < PartitionHealth::replication_factor(partition);
            is_under_min_isr = in_sync < min;
            is_at_min_isr = in_sync == min;
            is_reassigning = partition.is_reassigning();
        }
        for (set, belongs) in [
            (&mut self.offline, is_offline),
            (&mut self.under_replicated, is_under_replicated),
            (&mut self.under_min_isr, is_under_min_isr),
            (&mut self.at_min_isr, is_at_min_isr),
            (&mut self.reassigning, is_reassigning),
        ] {
            _ = if belongs { set.insert(id) } else { set.remove(&id) };
        }
    }
}
