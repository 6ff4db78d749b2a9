//! Finds the replicas that an image changes.
//!
//! Once dormant replicas are allowed, a change of a leader or an ISR visits only the awake replicas. A
//! dormant one is visited when it is placed here, when its settings or its tier change, and once at the start.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use millrace_metadata::{Delta, Partition, ResourceKind};
use millrace_model::{DirectoryId, Durability, PartitionId, TopicId, set_of};
use millrace_replication::{AssignedReplica, PlacedReplica, Placement};
use millrace_storage::Presence;

use super::broker_configs_changed;
use super::placement::ImagePlacement;
use millrace_data_path::node::BrokerServices;

/// Up to so many changed partitions are looked up among the watched ones. With more, it is the other
/// way round.
const FEW_CHANGES: usize = 10_000;

/// The difference between two images, for one broker.
pub(super) struct Comparison<'a> {
    pub(super) broker: &'a BrokerServices,
    pub(super) delta: &'a Delta,
    /// The newer image.
    pub(super) placement: &'a ImagePlacement,
}

/// What an image asks of this broker's replicas.
#[derive(Default)]
pub(super) struct Changes {
    /// Replicas that are to be awake, and are new or changed.
    pub(super) assigned: Vec<AssignedReplica>,
    /// Replicas whose logs are deleted.
    pub(super) removed: Vec<PartitionId>,
    /// Dormant replicas that have something to tell the controller.
    pub(super) to_wake: Vec<PartitionId>,
}

/// What becomes of a replica that is new here, or that a start finds.
enum Arrival {
    Awake,
    Dormant,
    /// It wakes in its turn, and so reports its log directory.
    Unrecorded,
}

impl Comparison<'_> {
    /// The outdated logs of partitions that a reassignment gives back to this broker. They must be deleted before
    /// the placement is shown: after that, a replica may wake with its old log, and its leader would count on it.
    pub(super) fn given_back(&self) -> Vec<PartitionId> {
        let ImagePlacement { me, image, .. } = self.placement;
        if !image.states().any(|count| count.state.adding.contains(me)) {
            return Vec::new();
        }
        let logs = self.broker.store.logs().into_iter();
        let waiting = logs.filter(|log| log.first_unstable().is_some());
        let erased = image.erased_topics().flat_map(|topic| image.partitions_of(topic));
        let erased = erased.filter(|(_, partition)| partition.adding.contains(me));
        let ids = set_of(waiting.map(|log| log.id()).chain(erased.map(|(id, _)| id)));
        let assigned = ids.into_iter().filter_map(|id| self.placement.assigned(id));
        assigned.filter(|replica| self.must_copy_anew(replica)).map(|replica| replica.id).collect()
    }

    /// The changes of a broker that keeps all its replicas awake.
    pub(super) fn of_all(&self) -> Changes {
        let changed = self.delta.partitions.iter().map(|change| change.id);
        self.changes(changed.chain(self.reconfigured()).collect(), Vec::new())
    }

    /// The changes of a broker with dormant replicas. The placement must be shown already, so that
    /// the replicas that wake from now on need no visit.
    pub(super) fn of_awake(&self) -> Changes {
        let mut awake = self.changed_and_awake();
        let mut to_wake = self.unconfirmed();
        let directories = self.broker.store.directories();
        let working = directories.iter().filter(|directory| directory.offline().is_none());
        let working: Vec<DirectoryId> = working.map(|directory| directory.id).collect();
        let has_failed = working.len() < directories.len();
        for change in self.delta.partitions.placed().filter(|change| !self.hosts(change.before)) {
            let id = change.id;
            let Some(placed) = self.placement.placed(id) else { continue };
            match self.arrive(id, placed, &working, has_failed) {
                Arrival::Awake => _ = awake.insert(id),
                Arrival::Unrecorded => to_wake.push(id),
                Arrival::Dormant => {}
            }
        }
        for id in self.reconfigured() {
            if self.broker.replicas.get(id).is_some() {
                awake.insert(id);
            } else {
                self.reconfigure_dormant(id);
            }
        }
        self.changes(awake, to_wake)
    }

    /// Adds the ISRs of led partitions that shrank or grew to the metrics, dormant ones too.
    pub(super) fn count_isr_changes(&self) {
        let metrics = self.broker.replicas.metrics();
        let me = Some(self.placement.me);
        for change in self.delta.partitions.by_state() {
            let Some((before, after)) = change.before.zip(change.after) else { continue };
            if (before.leader, after.leader) != (me, me) || before.isr.len() == after.isr.len() {
                continue;
            }
            let has_grown = after.isr.len() > before.isr.len();
            let counter = if has_grown { &metrics.isr_expands } else { &metrics.isr_shrinks };
            counter.fetch_add(change.partitions as u64, Relaxed);
        }
    }

    /// Tells waiting fetches of the changed partitions. A dormant replica cannot do that itself.
    pub(super) fn notify_watchers(&self) {
        let watchers = self.broker.replicas.watchers();
        let changed = self.delta.partitions.iter().map(|change| change.id);
        self.delta.tiers.iter().for_each(|id| watchers.moved(*id));
        let changed = Vec::from_iter(changed.take(FEW_CHANGES + 1));
        if changed.len() <= FEW_CHANGES {
            changed.into_iter().for_each(|id| watchers.moved(id));
        } else {
            watchers.moved_where(&|id| self.delta.partitions.get(id).is_some());
        }
    }

    fn changes(&self, awake: BTreeSet<PartitionId>, to_wake: Vec<PartitionId>) -> Changes {
        let assigned =
            Vec::from_iter(awake.into_iter().filter_map(|id| self.placement.assigned(id)));
        let placed = self.delta.partitions.placed();
        let gone = placed.filter(|change| self.hosts(change.before) && !self.hosts(change.after));
        Changes { removed: gone.map(|change| change.id).collect(), assigned, to_wake }
    }

    /// The awake replicas whose partitions have changed. Goes through the shorter of the two lists.
    fn changed_and_awake(&self) -> BTreeSet<PartitionId> {
        let replicas = &self.broker.replicas;
        let awake = replicas.counts().awake;
        let changed = self.delta.partitions.iter().map(|change| change.id);
        let changed: Vec<PartitionId> = changed.take(awake + 1).collect();
        if changed.len() <= awake {
            return changed.into_iter().filter(|id| replicas.get(*id).is_some()).collect();
        }
        let awake = replicas.all().into_iter().map(|replica| replica.id());
        set_of(awake.filter(|id| self.delta.partitions.get(*id).is_some()))
    }

    /// The led partitions that were changed to fsync. The controller waits for their leader to confirm
    /// that the ISR has synced them.
    fn unconfirmed(&self) -> Vec<PartitionId> {
        let unconfirmed = self.placement.image.partitions_where(|count| {
            count.state.leader == Some(self.placement.me)
                && (count.state.durability, count.durability)
                    == (Durability::PageCache, Durability::Fsync)
        });
        unconfirmed.map(|(id, _)| id).collect()
    }

    /// `working` are the usable log directories, and `has_failed` tells whether there are others.
    fn arrive(
        &self,
        id: PartitionId,
        placed: PlacedReplica<'_>,
        working: &[DirectoryId],
        has_failed: bool,
    ) -> Arrival {
        if placed.stays_awake {
            return Arrival::Awake;
        }
        let is_elsewhere = placed.directory.is_some_and(|recorded| !working.contains(&recorded));
        match self.broker.store.presence(id, placed.topic, placed.directory) {
            // The controller knows that the directory is lost.
            Presence::Unavailable if is_elsewhere && has_failed => Arrival::Dormant,
            Presence::Awake(_) | Presence::Unavailable => Arrival::Awake,
            Presence::Dormant(row) => {
                self.reconfigure_dormant(id);
                let is_recorded = placed.directory == Some(row.directory);
                if is_recorded { Arrival::Dormant } else { Arrival::Unrecorded }
            }
            Presence::Empty if is_elsewhere || placed.directory.is_none() => Arrival::Unrecorded,
            Presence::Empty => Arrival::Dormant,
        }
    }

    fn reconfigure_dormant(&self, id: PartitionId) {
        if let Some(replica) = self.placement.assigned(id) {
            self.broker.store.reconfigure_dormant(id, &replica.settings);
        }
    }

    /// Whether compaction may have removed the marker for which a log waits, because the partition left
    /// this broker and came back unseen (TXN-23). A dormant log waits for none.
    /// Such a log may also have missed an erasure (`ERASURE.md`).
    fn must_copy_anew(&self, replica: &AssignedReplica) -> bool {
        let own = &self.placement.me;
        let was_erased = self.placement.image.was_erased(replica.id.topic);
        if !replica.adding.contains(own) || !(replica.settings.compact || was_erased) {
            return false;
        }
        let Some(change) = self.delta.partitions.get(replica.id) else { return false };
        let Some(after) = change.after else { return false };
        // After a start or in a new leader epoch, no acknowledgement of this replica counts.
        let has_missed_changes = change.before.is_none_or(|before| {
            // While the partition had no leader, this log could have been the last copy. Check it
            // again now.
            after.leader_epoch > before.leader_epoch
                && (after.partition_epoch > before.partition_epoch.next()
                    || before.leader.is_none())
        });
        has_missed_changes && replica.assignment.can_be_refetched()
    }

    fn hosts(&self, partition: Option<&Partition>) -> bool {
        partition.is_some_and(|partition| partition.replicas.contains(&self.placement.me))
    }

    /// The partitions of this broker whose settings, tier or throttle may have changed, except those of new topics.
    fn reconfigured(&self) -> Vec<PartitionId> {
        let ImagePlacement { me, image, .. } = self.placement;
        let is_old = |id: &PartitionId| {
            self.delta.partitions.get(*id).is_none_or(|change| self.hosts(change.before))
        };
        if broker_configs_changed(self.delta, *me) {
            return image.hosted_by(*me).map(|(id, _)| id).filter(is_old).collect();
        }
        let resources = self.delta.configs.iter();
        let topics = resources.filter(|resource| resource.kind == ResourceKind::Topic);
        let topics = topics.filter_map(|resource| image.topic_named(&resource.name));
        let ids: BTreeSet<TopicId> =
            set_of(topics.map(|topic| topic.id).chain(self.delta.tiered_topics.iter().copied()));
        let partitions = ids.into_iter().flat_map(|id| image.partitions_of(id));
        let moved = self.delta.tiers.iter().filter_map(|id| Some((*id, image.partition(*id)?)));
        // A move can leave or join a job without a change of its partition.
        let throttled = self.delta.job.then(|| image.reassigning()).into_iter().flatten();
        let hosted = partitions
            .chain(moved)
            .chain(throttled)
            .filter(|(_, partition)| self.hosts(Some(partition)));
        hosted.map(|(id, _)| id).filter(is_old).collect()
    }
}
