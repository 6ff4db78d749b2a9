//! Turns images of the cluster into assignments of this broker's replicas.
//!
//! One task compares each image with the one before and tells `replication` which partitions to lead,
//! follow or stop, at which epochs and with which settings. An image from a snapshot is handled alike.
//!
//! A starting node replays old images. A partition that left this broker in one of them may have come
//! back since, so the task skips all images before the one with this broker's current registration.
//! Logs that this image does not assign to the broker are renamed to `-stray`, not deleted.

mod changes;
mod placement;
mod throttles;

use std::collections::BTreeSet;
use std::mem::replace;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::StreamExt;
use millrace_config::{Config, broker};
use millrace_host::log_limited;
use millrace_metadata::{Delta, Image, Partition, Resource};
use millrace_model::{
    BrokerEpoch, BrokerId, ImageVersion, PartitionId, Situation, TopicName, set_of,
};
use millrace_quorum::BrokerStatus;
use millrace_replication::{ClusterView, PeerView};
use millrace_rpc::{PeerChannels, PeerListener};
use millrace_storage::StrayReason;
use tokio::sync::watch;

use crate::broker::erasures::{Erasures, settle_unerased_logs};
use crate::broker::log_settings::{rate, reconfigure_store};
use crate::broker::only_voter::OnlyVoterMark;
use changes::Comparison;
use millrace_data_path::node::Node;
use placement::{ImagePlacement, ResolvedSettings};
use throttles::ThrottledTopics;

/// How many rows of dormant replicas are checked for strays at a time.
const ROWS_AT_A_TIME: usize = 10_000;

/// How many stray logs are renamed at a time. They share their syncs.
const RENAMES_AT_A_TIME: usize = 1024;

/// Why a node ends that would otherwise serve logs of another history.
const CANNOT_SET_ASIDE: &str = "this node cannot set aside a log from the time when it was the only \
    controller; repair the directory that the log above names, or empty it, and start the node again";

/// Keeps the replicas of this broker in line with the newest image.
pub struct Reconciler {
    /// The node whose replicas follow the images.
    pub node: Arc<Node>,
    /// Connections to other brokers, which need their addresses.
    pub channels: PeerChannels,
}

/// What the reconciler has derived from the images so far.
struct Derived {
    settings: Arc<ResolvedSettings>,
    throttled: ThrottledTopics,
}

impl Reconciler {
    /// Follows the images and this broker's registration until the node stops.
    pub(super) async fn run(
        self,
        mut status: watch::Receiver<BrokerStatus>,
        mut mark: OnlyVoterMark,
    ) {
        let checked = self.node.quorum.wait_until_disks_are_own();
        if self.node.lifecycle.stopping.run_until_cancelled(checked).await.is_none() {
            return;
        }
        let mut voters = self.node.quorum.voters();
        let mut images = self.node.quorum.images();
        let settings = ResolvedSettings::new(self.node.config());
        let mut derived = Derived { settings, throttled: ThrottledTopics::default() };
        let mut applied: Option<(Arc<Image>, Option<BrokerEpoch>)> = None;
        let erasures = Erasures::start(&self.node);
        let mut records_seen = 0;
        loop {
            let image = images.borrow_and_update().clone();
            let records_before = replace(&mut records_seen, self.node.quorum.records_applied());
            self.node.host.spend_on_records(records_seen - records_before).await;
            let version = image.version();
            let newest = image.clone();
            let own_epoch = status.borrow_and_update().epoch;
            if let Some((applied_image, applied_epoch)) = &applied {
                let delta = Delta::between(applied_image, &image);
                erasures.begin(&self.node, &image, false);
                if !delta.is_empty() || *applied_epoch != own_epoch {
                    self.settle_missing_topics(&delta, applied_image, &image).await;
                    self.apply(&delta, &image, own_epoch, &mut derived);
                    self.rename_unusable_strays(&image).await;
                    applied = Some((image, own_epoch));
                }
            } else if image.broker(self.node.id).is_some_and(|own| Some(own.epoch) == own_epoch) {
                erasures.begin(&self.node, &image, true);
                if mark.has_foreign_logs && !self.set_foreign_logs_aside(&image).await {
                    self.node.lifecycle.failed.send_replace(Some(CANNOT_SET_ASIDE.to_owned()));
                    return;
                }
                mark.update().await;
                self.set_renamed_logs_aside(&image).await;
                settle_unerased_logs(&self.node).await;
                self.apply(
                    &Delta::between(&Image::default(), &image),
                    &image,
                    own_epoch,
                    &mut derived,
                );
                self.node.lifecycle.reconciled.send_replace(Some(ImageVersion::default()));
                self.rename_stray_logs(&image).await;
                applied = Some((image, own_epoch));
            } else {
                Situation::OldImageLacksLog.note_if(|| self.has_log_of_others(&image));
            }
            if applied.is_some() {
                mark.update().await;
                erasures.end(&self.node, &newest);
                self.node.lifecycle.reconciled.send_replace(Some(version));
            }
            tokio::select! {
                biased;
                () = self.node.lifecycle.stopping.cancelled() => return,
                changed = images.changed() => if changed.is_err() { return },
                changed = status.changed() => if changed.is_err() { return },
                changed = voters.changed() => if changed.is_err() { return },
            }
        }
    }

    fn apply(
        &self,
        delta: &Delta,
        image: &Arc<Image>,
        own_epoch: Option<BrokerEpoch>,
        Derived { settings, throttled }: &mut Derived,
    ) {
        apply_dynamic_settings(&self.node, delta, image);
        let broker = self.node.broker();
        let config = self.node.config();
        for peer in delta.brokers.iter().filter_map(|change| change.after.as_ref()) {
            let name = peer.node_listener.as_ref().unwrap_or(&config.inter_broker_listener);
            if let Some(at) = peer.listener(name) {
                self.channels.set_address(peer.id, PeerListener::Broker, &at.host, at.port);
            }
        }
        if !Arc::ptr_eq(&settings.config, &config) {
            *settings = ResolvedSettings::new(config.clone());
        }
        let leader_rate = rate(config.settings.get(broker::LEADER_REPLICATION_THROTTLED_RATE));
        throttled.update(delta, image);
        let rates = throttled.rates(image, self.node.id, leader_rate);
        let job_rate = config.settings.get(broker::MILLRACE_MOVE_BYTES_PER_SECOND);
        broker.replicas.throttle(throttles::with_job(rates, image, self.node.id, job_rate));
        if delta.job && image.job().is_none() {
            broker.store.cancel_job_moves();
        }
        let placement =
            ImagePlacement { me: self.node.id, image: image.clone(), settings: settings.clone() };
        broker.coordinators.queues.update_settings(&config, image, delta);
        self.update_replicas(delta, placement, cluster_view(image, own_epoch, &config));
        broker.coordinators.update(&config, image, delta);
        self.node.metrics.cluster_changed(delta, self.node.host.clock.now());
    }

    fn update_replicas(&self, delta: &Delta, placement: ImagePlacement, view: ClusterView) {
        let broker = self.node.broker();
        let placement = Arc::new(placement);
        let comparison = Comparison { broker, delta, placement: &placement };
        let outdated = comparison.given_back();
        self.settle_unerased_cuts(&placement.image, &outdated);
        broker.replicas.update(view.clone(), Vec::new(), outdated);
        if placement.image.is_release_0_6_finalized() {
            broker.store.enable_encrypted_journals();
        }
        broker.replicas.show(view.clone(), placement.clone());
        let keeps_all =
            placement.settings.config.settings.get(broker::MILLRACE_REPLICA_IDLE_MS) < 0;
        let changes = if keeps_all { comparison.of_all() } else { comparison.of_awake() };
        broker.replicas.update(view, changes.assigned, changes.removed);
        broker.replicas.wake_later(changes.to_wake);
        comparison.notify_watchers();
        comparison.count_isr_changes();
    }

    /// Outdated logs may have missed an erasure, and so may what was cut from them (ERASE-15).
    fn settle_unerased_cuts(&self, image: &Image, outdated: &[PartitionId]) {
        let is_erased = |id: &PartitionId| image.erased_topics().any(|topic| topic == id.topic);
        let ids = set_of(outdated.iter().copied().filter(is_erased));
        if !ids.is_empty() {
            let store = self.node.broker().store.clone();
            self.node.host.tasks.spawn(async move { store.settle_unerased_cuts(ids).await });
        }
    }

    fn has_replica(&self, partition: Option<&Partition>) -> bool {
        partition.is_some_and(|partition| partition.replicas.contains(&self.node.id))
    }

    /// Whether this broker has an open log of a partition that the image assigns only to other brokers.
    fn has_log_of_others(&self, image: &Image) -> bool {
        let logs = self.node.broker().store.logs();
        let mut partitions = logs.iter().filter_map(|log| image.partition(log.id()));
        partitions.any(|partition| !self.has_replica(Some(partition)))
    }

    /// Renames the logs on disk that the image does not assign to this broker.
    async fn rename_stray_logs(&self, image: &Image) {
        let store = &self.node.broker().store;
        let is_stray = |id: &PartitionId| !self.has_replica(image.partition(*id));
        self.rename_logs(&is_stray).await;
        self.rename_unusable_strays(image).await;
        // If the metadata does not know a partition, the metadata may be wrong. That folder stays.
        let has_moved = |id| image.partition(id).is_some() && is_stray(&id);
        store.expire_strays_of(StrayReason::Reassigned, has_moved).await;
    }

    /// Renames the logs that this node may have written in another history, if another replica has all
    /// committed records. This runs before the first replica starts. Returns whether it has worked.
    async fn set_foreign_logs_aside(&self, image: &Image) -> bool {
        tracing::warn!(
            "this node's logs are from a time when it was the only controller; it sets aside those \
             that another replica has, and copies them from there"
        );
        let has_other_member = |partition: &Partition| {
            partition.isr.iter().chain(&partition.elr).any(|member| *member != self.node.id)
        };
        let is_spare = |id: &PartitionId| image.partition(*id).is_some_and(has_other_member);
        let has_worked = self.rename_logs(&is_spare).await;
        self.node.broker().store.expire_strays_of(StrayReason::Doubtful, |id| is_spare(&id)).await;
        has_worked
    }

    /// Sets aside the logs whose folders an operator has given another topic's name, if another replica has all
    /// committed records. Their own folders are known to be missing, so the replicas are repaired.
    async fn set_renamed_logs_aside(&self, image: &Image) {
        let store = &self.node.broker().store;
        let mut renamed = BTreeSet::new();
        for log in store.logs() {
            let id = log.id();
            if let Some((topic, partition)) = image.topic(id.topic).zip(image.partition(id))
                && topic.name != *log.topic()
                && store.unusable(&topic.name, id.index).is_some()
                && partition.isr_and_elr().any(|member| member != self.node.id)
            {
                renamed.insert(id);
            }
        }
        if !renamed.is_empty() {
            self.rename_logs(&|id| renamed.contains(id)).await;
        }
    }

    /// Renames these logs to `-stray`. Returns whether that has worked for all.
    async fn rename_logs(&self, is_stray: &(dyn Fn(&PartitionId) -> bool + Sync)) -> bool {
        let store = &self.node.broker().store;
        let open = store.logs().into_iter().map(|log| log.id());
        let mut strays = Vec::from_iter(open.chain(store.unopened()).filter(is_stray));
        let mut rows = store.dormant_logs(None, ROWS_AT_A_TIME);
        while let Some(last) = rows.last().map(|row| row.id) {
            strays.extend(rows.iter().map(|row| row.id).filter(is_stray));
            rows = store.dormant_logs(Some(last), ROWS_AT_A_TIME);
        }
        let has_failed = &AtomicBool::new(false);
        let rename = |id: PartitionId| async move {
            if let Err(error) = store.rename_to_stray(id).await {
                has_failed.store(true, Ordering::Relaxed);
                tracing::error!(partition = %id, %error, "cannot rename a stray log");
            }
        };
        futures::stream::iter(strays).for_each_concurrent(RENAMES_AT_A_TIME, rename).await;
        !has_failed.load(Ordering::Relaxed)
    }

    /// Removes the stray folders of deleted topics. A recovered quorum may only have forgotten a topic or a
    /// move, so the logs that it does not know are set aside before their replicas would delete them.
    async fn settle_missing_topics(&self, delta: &Delta, before: &Image, image: &Image) {
        let store = self.node.broker().store.clone();
        if image.is_recovered_since(before) {
            self.rename_stray_logs(image).await;
        } else if !delta.topics_deleted.is_empty() && store.strays(0).0 > 0 {
            let topics = delta.topics_deleted.iter().map(|topic| topic.id).collect();
            self.node.host.tasks.spawn(async move { store.remove_strays_of(topics).await });
        }
    }

    /// Renames the directories that failed to open, unless this broker still has a replica of their
    /// partition. Such a directory has no log that could be deleted when the partition leaves.
    async fn rename_unusable_strays(&self, image: &Image) {
        let store = &self.node.broker().store;
        let mut strays = store.failed_partitions();
        strays.retain(|&(ref topic, index)| {
            let named = image.topic_named(topic.as_str()).map(|topic| topic.id);
            let partition = named.and_then(|topic| image.partition(PartitionId { topic, index }));
            !self.has_replica(partition)
        });
        let rename = |(topic, index): (TopicName, i32)| async move {
            if let Err(error) = store.rename_failed_to_stray(&topic, index, None).await {
                log_limited!(error, format!("{topic}-{index}"), %topic, index, %error,
                    "cannot rename a stray log");
            }
        };
        futures::stream::iter(strays).for_each_concurrent(RENAMES_AT_A_TIME, rename).await;
    }
}

/// The newest image, once the store has its erasures and the replicas follow it.
pub(super) async fn reconciled_image(
    node: &Node,
    reconciled: &mut watch::Receiver<Option<ImageVersion>>,
) -> Option<Arc<Image>> {
    // Until the stray logs are renamed, the node may still be replaying old images.
    reconciled.wait_for(|version| *version > Some(ImageVersion::default())).await.ok()?;
    let image = node.image();
    reconciled.wait_for(|version| *version >= Some(image.version())).await.ok()?;
    Some(image)
}

/// Applies the dynamic settings of this node and of all brokers, if `delta` changes them.
pub(crate) fn apply_dynamic_settings(node: &Node, delta: &Delta, image: &Image) {
    if !broker_configs_changed(delta, node.id) {
        return;
    }
    let before = node.config();
    let config = before.at_image(image).unwrap_or_else(|error| {
        tracing::error!(%error,
            "this node ignores its dynamic settings, except the log settings; correct them with \
             kafka-configs.sh");
        let newer = before.settings.at_image(image, Some(node.id));
        let mut config = Config::clone(&before);
        config.settings = before.settings.with_log_settings_of(&newer);
        config
    });
    for name in config.settings.changed_without_effect(&before.settings) {
        tracing::warn!("the dynamic setting {name:?} has no effect in Millrace");
    }
    // The controller may still adopt the values of a file that this broker has not registered yet.
    let registered = image.broker(node.id).map(|broker| &broker.file_defaults);
    if !config.is_broker || registered == Some(&config.settings.file_defaults()) {
        config.settings.warn_about_unused_safety_settings(image);
    }
    if let Some(broker) = node.broker.get() {
        config.settings.warn_about_overruled();
        reconfigure_store(&broker.store, &config.settings, &node.budgets.plan);
        broker.replicas.set_lanes(config.replication_lanes(node.host.tasks.threads()));
    }
    node.config.send_replace(Arc::new(config));
}

/// Whether settings of this broker, or of all brokers, changed.
fn broker_configs_changed(delta: &Delta, id: BrokerId) -> bool {
    delta.configs.contains(&Resource::broker(id)) || delta.configs.contains(&Resource::cluster())
}

fn cluster_view(image: &Image, own_epoch: Option<BrokerEpoch>, config: &Config) -> ClusterView {
    let racks = Vec::from_iter(set_of(image.brokers().map(|broker| &broker.rack)));
    let peer = |broker: &Arc<millrace_metadata::Broker>| {
        let view = PeerView {
            epoch: broker.epoch,
            fenced: broker.fenced,
            shutting_down: broker.shutting_down,
            slow: broker.is_slow(),
            rack: racks.partition_point(|rack| **rack < broker.rack),
        };
        (broker.id, view)
    };
    let brokers = image.brokers().map(peer).collect();
    // A controller of 0.5.0 would let a broker stop while a sick replica is out of the ISR.
    let isolates_sick_brokers = image.is_release_0_6_finalized()
        && config.settings.get(broker::MILLRACE_SICK_BROKER_ISOLATION_ENABLE);
    let slow_directories =
        image.brokers().flat_map(|broker| &broker.degraded.slow_sync).copied().collect();
    ClusterView { own_epoch, brokers, slow_directories, isolates_sick_brokers }
}
