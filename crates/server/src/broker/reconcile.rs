//! Turns images of the cluster into assignments of this broker's replicas.
//!
//! One task compares each image with the one before and tells `replication` which partitions to lead,
//! follow or stop, at which epochs and with which settings. An image from a snapshot is handled alike.
//!
//! A starting node replays old images. A partition that left this broker in one of them may have come
//! back since, so the task skips all images before the one with this broker's current registration.
//! Logs that this image does not assign to the broker are renamed to `-stray`, not deleted.

mod throttles;

use std::collections::BTreeSet;
use std::mem::replace;
use std::sync::Arc;

use millrace_config::{broker, configs_of};
use millrace_host::log_limited;
use millrace_metadata::{Delta, Image, Partition, Resource, ResourceKind, UNASSIGNED_DIRECTORY};
use millrace_model::{BrokerEpoch, BrokerId, Durability, ImageVersion, PartitionId, TopicId};
use millrace_quorum::BrokerStatus;
use millrace_replication::{
    AssignedReplica, Assignment, ClusterView, Following, Leadership, PeerView,
};
use millrace_rpc::{PeerChannels, PeerListener};
use tokio::sync::watch;

use crate::broker::log_settings::{log_settings, rate, reconfigure_store};
use crate::node::Node;

/// Keeps the replicas of this broker in line with the newest image.
pub struct Reconciler {
    /// The node whose replicas follow the images.
    pub node: Arc<Node>,
    /// Connections to other brokers, which need their addresses.
    pub channels: PeerChannels,
}

impl Reconciler {
    /// Follows the images and this broker's registration until the node stops.
    pub async fn run(self, mut status: watch::Receiver<BrokerStatus>) {
        let mut images = self.node.quorum.images();
        let mut applied: Option<(Arc<Image>, Option<BrokerEpoch>)> = None;
        let mut records_seen = 0;
        loop {
            let image = images.borrow_and_update().clone();
            let records_before = replace(&mut records_seen, self.node.quorum.records_applied());
            self.node.host.spend_on_records(records_seen - records_before).await;
            let version = image.version();
            let own_epoch = status.borrow_and_update().epoch;
            if let Some((applied_image, applied_epoch)) = &applied {
                let delta = Delta::between(applied_image, &image);
                if !delta.is_empty() || *applied_epoch != own_epoch {
                    self.apply(&delta, &image, own_epoch);
                    self.rename_unusable_strays(&image).await;
                    applied = Some((image, own_epoch));
                }
            } else if image.broker(self.node.id).is_some_and(|own| Some(own.epoch) == own_epoch) {
                self.apply(&Delta::between(&Image::default(), &image), &image, own_epoch);
                self.node.lifecycle.reconciled.send_replace(Some(ImageVersion::default()));
                self.rename_stray_logs(&image).await;
                applied = Some((image, own_epoch));
            }
            if applied.is_some() {
                self.node.lifecycle.reconciled.send_replace(Some(version));
            }
            tokio::select! {
                biased;
                () = self.node.lifecycle.stopping.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
                changed = status.changed() => if changed.is_err() { return },
            }
        }
    }

    fn apply(&self, delta: &Delta, image: &Arc<Image>, own_epoch: Option<BrokerEpoch>) {
        apply_dynamic_settings(&self.node, delta, image);
        let broker = self.node.broker();
        let config = self.node.config();
        for peer in delta.brokers.iter().filter_map(|change| change.after.as_ref()) {
            let name = peer.node_listener.as_ref().unwrap_or(&config.inter_broker_listener);
            if let Some(at) = peer.listener(name) {
                self.channels.set_address(peer.id, PeerListener::Broker, &at.host, at.port);
            }
        }
        let (assigned, removed) = self.changes(delta, image);
        let leader_rate = rate(config.settings.get(broker::LEADER_REPLICATION_THROTTLED_RATE));
        broker.replicas.throttle(throttles::replication_throttles(
            image,
            self.node.id,
            leader_rate,
        ));
        broker.replicas.update(cluster_view(image, own_epoch), assigned, removed);
        broker.coordinators.update(&config, image, delta);
        self.node.metrics.cluster_changed(delta, self.node.host.clock.now());
    }

    /// This broker's replicas whose assignment or settings changed, and those that it no longer has.
    fn changes(&self, delta: &Delta, image: &Image) -> (Vec<AssignedReplica>, Vec<PartitionId>) {
        let changed = delta.partitions.iter().map(|change| change.id);
        let changed = changed.chain(self.partitions_with_changed_configs(delta, image));
        let mut seen = BTreeSet::new();
        let assigned =
            changed.filter(|id| seen.insert(*id)).filter_map(|id| self.assignment(image, id));
        let removed = delta.partitions.iter().filter(|change| {
            let before = change.before.as_ref();
            let after = change.after.as_ref();
            (self.has_replica(before) && !self.has_replica(after))
                || after.is_some_and(|after| self.must_copy_anew(image, change.id, before, after))
        });
        (assigned.collect(), removed.map(|change| change.id).collect())
    }

    /// Whether the log waits for a marker that compaction may have removed, because the partition
    /// left this broker and came back unseen (`TRANSACTIONS.md` rule 23).
    fn must_copy_anew(
        &self,
        image: &Image,
        id: PartitionId,
        before: Option<&Arc<Partition>>,
        after: &Partition,
    ) -> bool {
        let own = &self.node.id;
        // After a start or in a new leader epoch, no acknowledgement of this replica counts.
        let has_missed_changes = before.is_none_or(|before| {
            // While the partition had no leader, this log could have been the last copy. Check it
            // again now.
            after.leader_epoch > before.leader_epoch
                && (after.partition_epoch > before.partition_epoch.next()
                    || before.leader.is_none())
        });
        let is_spare =
            after.leader.is_some() && !after.isr.contains(own) && !after.elr.contains(own);
        after.adding.contains(own)
            && has_missed_changes
            && is_spare
            && self.node.broker().store.log(id).is_some_and(|log| log.first_unstable().is_some())
            && self.assignment(image, id).is_some_and(|replica| replica.settings.compact)
    }

    fn has_replica(&self, partition: Option<&Arc<Partition>>) -> bool {
        partition.is_some_and(|partition| partition.replicas.contains(&self.node.id))
    }

    /// The partitions of this broker whose settings may have changed.
    fn partitions_with_changed_configs(&self, delta: &Delta, image: &Image) -> Vec<PartitionId> {
        if broker_configs_changed(delta, self.node.id) {
            return image.hosted_by(self.node.id).map(|(id, _)| id).collect();
        }
        let topics = delta.configs.iter().filter(|resource| resource.kind == ResourceKind::Topic);
        let topics = topics.filter_map(|resource| image.topic_named(&resource.name));
        let ids: BTreeSet<TopicId> = topics.map(|topic| topic.id).collect();
        let partitions = ids.into_iter().flat_map(|id| image.partitions_of(id));
        partitions.map(|(id, _)| id).collect()
    }

    /// The role and settings of this broker's replica of a partition, if it has one.
    fn assignment(&self, image: &Image, id: PartitionId) -> Option<AssignedReplica> {
        let partition =
            image.partition(id).filter(|partition| self.has_replica(Some(partition)))?;
        let topic = &image.topic(id.topic)?.name;
        let own = configs_of(image, &Resource::topic(topic));
        let config = self.node.config();
        let own = millrace_config::topic::overrides(&config.settings, topic.as_str(), own);
        let mut settings = log_settings(&config.settings, &own);
        settings.keeps_markers = partition.isr.len() < partition.replicas.len();
        settings.uses_reserve = millrace_metadata::internal_topics::is_internal(topic.as_str());
        if image.configured_durability(topic) == Durability::Fsync {
            // The controller assumes that this topic is synced, so no broker setting may weaken that.
            settings.durability = Durability::Fsync;
        }
        let directory = partition.directory(self.node.id);
        let directory = directory.filter(|id| *id != UNASSIGNED_DIRECTORY);
        let epoch = partition.leader_epoch;
        let partition_epoch = partition.partition_epoch;
        let assignment = if partition.leader == Some(self.node.id) {
            let fsync = settings.durability == Durability::Fsync;
            Assignment::Lead(Leadership {
                epoch,
                partition_epoch,
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
                elr: partition.elr.clone(),
                min_isr: image.min_insync(topic, partition),
                confirm_fsync: fsync && partition.durability == Durability::PageCache,
            })
        } else {
            let members = [&partition.isr, &partition.elr];
            Assignment::Follow(Following {
                leader: partition.leader,
                epoch,
                partition_epoch,
                in_isr_or_elr: members.iter().any(|members| members.contains(&self.node.id)),
            })
        };
        let throttled = throttles::throttled_replicas(&own, self.node.id, id.index, partition);
        let topic = topic.clone();
        let adding = partition.adding.clone();
        Some(AssignedReplica { id, topic, directory, settings, throttled, adding, assignment })
    }

    /// Renames the logs on disk that the image does not assign to this broker.
    async fn rename_stray_logs(&self, image: &Image) {
        let store = &self.node.broker().store;
        let open = store.logs().into_iter().map(|log| log.id());
        for id in open.chain(store.unopened()) {
            if self.has_replica(image.partition(id)) {
                continue;
            }
            if let Err(error) = store.rename_to_stray(id).await {
                tracing::error!(partition = %id, %error, "cannot rename a stray log");
            }
        }
        self.rename_unusable_strays(image).await;
    }

    /// Renames the directories that failed to open, unless this broker still has a replica of their
    /// partition. Such a directory has no log that could be deleted when the partition leaves.
    async fn rename_unusable_strays(&self, image: &Image) {
        let store = &self.node.broker().store;
        for (topic, index) in store.failed_partitions() {
            let named = image.topic_named(topic.as_str()).map(|topic| topic.id);
            let partition = named.and_then(|topic| image.partition(PartitionId { topic, index }));
            if self.has_replica(partition) {
                continue;
            }
            if let Err(error) = store.rename_failed_to_stray(&topic, index).await {
                log_limited!(error, format!("{topic}-{index}"), %topic, index, %error,
                    "cannot rename a stray log");
            }
        }
    }
}

/// Applies the dynamic settings of this node and of all brokers, if `delta` changes them.
pub(crate) fn apply_dynamic_settings(node: &Node, delta: &Delta, image: &Image) {
    if !broker_configs_changed(delta, node.id) {
        return;
    }
    match node.config().at_image(image) {
        Ok(config) => {
            for name in config.settings.changed_without_effect(&node.config().settings) {
                tracing::warn!("the dynamic setting {name:?} has no effect in Millrace");
            }
            if let Some(broker) = node.broker.get() {
                config.settings.warn_about_overruled();
                reconfigure_store(&broker.store, &config.settings);
            }
            node.config.send_replace(Arc::new(config));
        }
        Err(error) => tracing::error!(%error,
            "this node ignores its changed settings; correct them with kafka-configs.sh"),
    }
}

/// Whether settings of this broker, or of all brokers, changed.
fn broker_configs_changed(delta: &Delta, id: BrokerId) -> bool {
    delta.configs.contains(&Resource::broker(id)) || delta.configs.contains(&Resource::cluster())
}

fn cluster_view(image: &Image, own_epoch: Option<BrokerEpoch>) -> ClusterView {
    let peer = |broker: &Arc<millrace_metadata::Broker>| {
        let view = PeerView {
            epoch: broker.epoch,
            fenced: broker.fenced,
            shutting_down: broker.shutting_down,
            slow: !broker.degraded.slow_sync.is_empty(),
        };
        (broker.id, view)
    };
    ClusterView { own_epoch, brokers: image.brokers().map(peer).collect() }
}
