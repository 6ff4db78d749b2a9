//! The log directories and the partitions of the simulated cluster, and its last stop.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use millrace_host::Disk;
use millrace_metadata::{Image, Partition, Topic};
use millrace_model::topic_names::SHARE_GROUP_STATE;

use super::{CHURN_DIRECTORIES, Cluster, GROUP_OFFSETS};
use crate::plan::Kind;
use crate::trace::event;
use crate::workload::transactions;

/// The folder of a partition, such as `exact-0`. If there is none, where it would be in the first log
/// directory.
pub fn folder_of(disk: &dyn Disk, partition: &str) -> PathBuf {
    let [first, second] = CHURN_DIRECTORIES.map(|directory| Path::new(directory).join(partition));
    if disk.exists(&second) { second } else { first }
}

impl Cluster {
    /// `log.dirs` of each broker.
    pub fn directories(&self) -> &'static [&'static str] {
        if self.churn.is_some() || self.plan.kind == Kind::Erasure {
            &CHURN_DIRECTORIES
        } else {
            &CHURN_DIRECTORIES[..1]
        }
    }

    /// Sets whether blocking jobs of brokers stall now and then.
    pub fn allow_stalls(&self, allowed: bool) {
        self.brokers.iter().for_each(|broker| broker.machine.jobs.allow_stalls(allowed));
    }

    /// A broker goes on when one of two log directories fails. An operator restarts it, if a fault of
    /// the disk explains that; otherwise the broker's report of it is a finding.
    pub fn restart_for_failed_directories(&mut self) {
        for (id, node) in
            self.nodes().into_iter().filter(|_| self.directories().len() > 1).collect::<Vec<_>>()
        {
            let directories = node.broker().store.directories();
            let has_failed = directories.iter().any(|directory| directory.offline().is_some());
            if has_failed && self.broker(id).stop.is_some() {
                event!("broker {id} has a failed log directory and is told to stop");
                self.broker(id).terminate();
            }
        }
    }

    /// Tells all brokers to stop, and starts none of them again.
    pub fn stop_for_good(&mut self) {
        self.is_over = true;
        self.brokers.iter_mut().for_each(super::BrokerMachine::terminate);
    }

    /// Whether the topics of the workload are there and this holds for each of their partitions. It
    /// must also hold for the internal topics and the topic that is made anew, while they exist.
    pub(super) fn every_partition(
        &self,
        image: &Image,
        holds: impl Fn(&Partition) -> bool,
    ) -> bool {
        let hold = |topic: &Arc<Topic>| {
            let mut partitions = image.partitions_of(topic.id);
            partitions.all(|(_, partition)| holds(partition))
        };
        let mut churned = self.churn.iter().flat_map(|plan| &plan.topics);
        let mut tiered = self.tiers.iter().flat_map(|tiers| &tiers.plan.topics);
        self.topics.iter().all(|topic| image.topic_named(topic.name).is_some_and(hold))
            && churned.all(|topic| image.topic_named(topic.name).map_or(topic.is_remade, hold))
            && tiered.all(|topic| image.topic_named(topic.name).is_none_or(hold))
            && image.topic_named(GROUP_OFFSETS).is_none_or(hold)
            && image.topic_named(SHARE_GROUP_STATE).is_none_or(hold)
            && image.topic_named(transactions::STATE).is_none_or(hold)
    }
}
