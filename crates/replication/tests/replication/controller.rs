//! A controller in memory: one image, told to every broker that listens.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::BoxFuture;
use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, LeaderEpoch, PartitionEpoch, PartitionId, Tier, TopicName,
};
use millrace_replication::{
    AssignedReplica, Assignment, Claim, ClusterView, ControllerLink, DamageReport, Following,
    IsrChange, Leadership, PeerView, Replicas, ThrottledTraffic, TierStart,
};
use millrace_storage::LogSettings;
use tokio::sync::watch;
use tokio::time::Instant;

/// A partition as the image holds it.
#[derive(Clone, Debug)]
pub struct Partition {
    pub replicas: Vec<BrokerId>,
    pub isr: Vec<BrokerId>,
    pub leader: BrokerId,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    pub min_isr: usize,
    pub throttled: ThrottledTraffic,
    pub settings: LogSettings,
}

pub struct Controller {
    /// Held while an image is published, which takes the locks of the replicas.
    image: Mutex<Image>,
    reachable: watch::Sender<bool>,
    /// Since when it gives no answers. A replica reads this under its own lock, so it has to be
    /// outside of `image`.
    silent_since: Mutex<Option<Instant>>,
}

#[derive(Default)]
struct Image {
    brokers: BTreeMap<BrokerId, PeerView>,
    partitions: BTreeMap<PartitionId, Partition>,
    listeners: BTreeMap<BrokerId, Replicas>,
    deaf: BTreeSet<BrokerId>,
    granted: Vec<IsrChange>,
    damage_reports: usize,
}

impl Default for Controller {
    fn default() -> Controller {
        let reachable = watch::Sender::new(true);
        Controller { image: Mutex::default(), reachable, silent_since: Mutex::default() }
    }
}

pub fn topic() -> TopicName {
    TopicName::new("replicated").unwrap()
}

impl Partition {
    fn next(&mut self) {
        self.partition_epoch = self.partition_epoch.next();
    }

    fn elect(&mut self, leader: BrokerId) {
        self.leader = leader;
        self.leader_epoch = self.leader_epoch.next();
    }

    fn assignment(&self, id: PartitionId, to: BrokerId) -> Option<AssignedReplica> {
        self.replicas.contains(&to).then_some(())?;
        let epoch = self.leader_epoch;
        let partition_epoch = self.partition_epoch;
        let assignment = if self.leader == to {
            Assignment::Lead(Leadership {
                epoch,
                partition_epoch,
                replicas: self.replicas.clone(),
                isr: self.isr.clone(),
                directories: Vec::new(),
                adding: Vec::new(),
                removing: Vec::new(),
                elr: Vec::new(),
                min_isr: self.min_isr,
                confirm_fsync: false,
                is_recovering: false,
                is_unverified: false,
            })
        } else {
            let leader = Some(self.leader);
            let in_isr_or_elr = self.isr.contains(&to);
            Assignment::Follow(Following {
                leader,
                epoch,
                partition_epoch,
                in_isr_or_elr,
                in_isr: in_isr_or_elr,
            })
        };
        Some(AssignedReplica {
            id,
            topic: topic(),
            directory: None,
            settings: LogSettings {
                is_replicated: self.replicas.len() > 1,
                ..self.settings.clone()
            },
            throttled: self.throttled.clone(),
            adding: Vec::new(),
            assignment,
        })
    }
}

impl Image {
    fn publish(&self) {
        for (id, replicas) in &self.listeners {
            if self.deaf.contains(id) {
                continue;
            }
            let view = ClusterView {
                own_epoch: Some(self.brokers[id].epoch),
                brokers: self.brokers.clone(),
                ..ClusterView::default()
            };
            let partitions = self.partitions.iter();
            let assignments = partitions.filter_map(|(p, state)| state.assignment(*p, *id));
            replicas.update(view, assignments.collect(), Vec::new());
        }
    }

    /// REPL-10.
    fn alter(&mut self, from: BrokerId, change: IsrChange) -> bool {
        let eligible = change.isr.iter().all(|(id, epoch)| {
            let broker = self.brokers.get(id);
            broker.is_some_and(|broker| !broker.fenced && broker.epoch == *epoch)
        });
        let Some(partition) = self.partitions.get_mut(&change.id) else {
            return false;
        };
        let current = partition.leader == from
            && partition.leader_epoch == change.leader_epoch
            && partition.partition_epoch == change.partition_epoch;
        if !current || !eligible {
            return false;
        }
        partition.isr = change.isr.iter().map(|(id, _)| *id).collect();
        partition.next();
        self.granted.push(change);
        true
    }

    /// REPL-28: a follower in the ISR takes over from a leader that lacks records.
    fn grant(&mut self, from: BrokerId, claim: Claim) -> bool {
        let Some(partition) = self.partitions.get_mut(&claim.id) else {
            return false;
        };
        let former = partition.leader;
        let is_eligible = former != from && partition.isr.contains(&from);
        if !is_eligible || partition.partition_epoch != claim.partition_epoch {
            return false;
        }
        partition.isr.retain(|member| *member != former);
        partition.elect(from);
        partition.next();
        true
    }
}

impl Controller {
    fn lock(&self) -> MutexGuard<'_, Image> {
        self.image.lock().unwrap()
    }

    fn change(&self, change: impl FnOnce(&mut Image)) {
        let mut image = self.lock();
        change(&mut image);
        image.publish();
    }

    pub fn register(&self, broker: BrokerId, replicas: Replicas) {
        let view =
            PeerView { epoch: BrokerEpoch(100 + i64::from(broker.get())), ..PeerView::default() };
        self.change(|image| {
            image.brokers.insert(broker, view);
            image.listeners.insert(broker, replicas);
        });
    }

    pub fn create(&self, id: PartitionId, partition: Partition) {
        self.change(|image| {
            image.partitions.insert(id, partition);
        });
    }

    pub fn partition(&self, id: PartitionId) -> Partition {
        self.lock().partitions[&id].clone()
    }

    /// The numbers of the ISR's members, in order.
    pub fn isr(&self, id: PartitionId) -> Vec<i32> {
        let mut isr: Vec<i32> = self.partition(id).isr.iter().map(|id| id.get()).collect();
        isr.sort_unstable();
        isr
    }

    /// What leaders asked for and got.
    pub fn granted(&self) -> Vec<IsrChange> {
        self.lock().granted.clone()
    }

    /// How often brokers have reported a damaged replica.
    pub fn damage_reports(&self) -> usize {
        self.lock().damage_reports
    }

    /// Whether the brokers get answers; they are heard all the same.
    pub fn answers(&self, answers: bool) {
        self.reachable.send_replace(answers);
        *self.silent_since.lock().unwrap() = (!answers).then(Instant::now);
    }

    /// The broker gets no further image until [`Controller::tell`].
    pub fn keep_from(&self, broker: i32) {
        self.lock().deaf.insert(BrokerId(broker));
    }

    pub fn tell(&self, broker: i32) {
        self.change(|image| {
            image.deaf.remove(&BrokerId(broker));
        });
    }

    /// Another leader for one partition, with this ISR.
    pub fn elect(&self, id: PartitionId, leader: i32, isr: &[i32]) {
        self.change(|image| {
            let partition = image.partitions.get_mut(&id).unwrap();
            partition.isr = isr.iter().copied().map(BrokerId).collect();
            partition.elect(BrokerId(leader));
            partition.next();
        });
    }

    /// Sets the pointer to a partition's tier.
    pub fn point(&self, id: PartitionId, tier: Option<Tier>) {
        self.change(|image| {
            image.partitions.get_mut(&id).unwrap().settings.tier = tier.map(Arc::new)
        });
    }

    /// The broker leaves every ISR, and leads nothing any more where another broker can.
    pub fn fence(&self, broker: i32) {
        let broker = BrokerId(broker);
        self.change(|image| {
            image.brokers.get_mut(&broker).unwrap().fenced = true;
            for partition in image.partitions.values_mut() {
                if partition.isr.len() > 1 && partition.isr.contains(&broker) {
                    partition.isr.retain(|id| *id != broker);
                    if partition.leader == broker {
                        partition.elect(partition.isr[0]);
                    }
                    partition.next();
                }
            }
        });
    }

    pub fn unfence(&self, broker: i32) {
        self.change(|image| image.brokers.get_mut(&BrokerId(broker)).unwrap().fenced = false);
    }

    /// Forgets the brokers.
    pub fn stop(&self) {
        self.lock().listeners.clear();
    }
}

/// One broker's way to the controller; always open.
pub struct Link(pub Arc<Controller>, pub BrokerId);

impl ControllerLink for Link {
    fn move_tier_start(&self, start: TierStart) -> BoxFuture<'static, ()> {
        let TierStart { id, start, epoch_before, .. } = start;
        let tier = *self.0.partition(id).settings.tier.unwrap();
        let end_epoch = if start > tier.end { epoch_before } else { tier.end_epoch };
        self.0.point(id, Some(Tier { start, end: tier.end.max(start), end_epoch, ..tier }));
        Box::pin(std::future::ready(()))
    }

    fn alter_partitions(&self, changes: Vec<IsrChange>) -> BoxFuture<'static, Vec<bool>> {
        let controller = self.0.clone();
        let from = self.1;
        Box::pin(async move {
            let mut granted = Vec::new();
            controller.change(|image| {
                let changes = changes.into_iter();
                granted = changes.map(|change| image.alter(from, change)).collect();
            });
            granted
        })
    }

    fn metadata_fresh_at(&self) -> Instant {
        self.0.silent_since.lock().unwrap().unwrap_or_else(Instant::now)
    }

    fn lags_behind(&self) -> bool {
        false
    }

    fn controller_reachable(&self) -> watch::Receiver<bool> {
        self.0.reachable.subscribe()
    }

    fn is_fenced(&self, broker: BrokerId) -> bool {
        self.0.lock().brokers.get(&broker).is_some_and(|broker| broker.fenced)
    }

    fn leader_of(&self, id: PartitionId) -> Option<BrokerId> {
        Some(self.0.partition(id).leader)
    }

    fn opened(&self, _: PartitionId, _: DirectoryId) {}

    fn condition_changed(&self) {}

    fn claim_leaderships(&self, claims: Vec<Claim>) -> BoxFuture<'static, Vec<bool>> {
        let controller = self.0.clone();
        let from = self.1;
        Box::pin(async move {
            let mut granted = Vec::new();
            controller.change(|image| {
                granted = claims.into_iter().map(|claim| image.grant(from, claim)).collect();
            });
            granted
        })
    }

    fn replica_damaged(&self, _: DamageReport) -> BoxFuture<'static, bool> {
        self.0.lock().damage_reports += 1;
        Box::pin(std::future::ready(false))
    }

    fn directory_failed(&self, directory: DirectoryId, why: &str) {
        panic!("log directory {directory} failed: {why}");
    }
}
