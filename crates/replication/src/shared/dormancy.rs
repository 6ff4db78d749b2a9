//! Dormant replicas (REPL-17 to REPL-21): replicas that have no [`Replica`], only a row in the store.
//!
//! - `reading`: answers from the row
//! - `sleeping`: the task that puts idle replicas to sleep
//! - `early_sleep`: which of them it takes sooner while many are awake
//! - `waking`: the task that wakes replicas for which no client waits, a bounded number at a time
//! - `rows`: how dormant followers return to the ISR
//!
//! **What must hold**
//! - A replica sleeps, wakes and has its row compared under the lock of its [`Shard`]. The placement
//!   is read under that lock too. So an image either finds a replica awake, or the replica wakes with
//!   that image.
//! - A replica falls asleep only while the shard alone holds it. So no caller sees that happen.

mod early_sleep;
mod reading;
pub(crate) mod rows;
pub(crate) mod sleeping;
pub(crate) mod waking;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use millrace_host::{Mutex, RwLock};
use millrace_model::{
    BrokerId, DirectoryId, LeaderEpoch, PartitionEpoch, PartitionId, Tier, TopicName,
};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use crate::core::{CarriedOver, PendingAdditions};
use crate::options::AssignedReplica;
use crate::replica::Replica;
use crate::shared::ReplicationContext;
pub use reading::DormantReplica;

/// How long a replica stays awake that no client woke and that got no records.
const SHORT_STAY: Duration = Duration::from_secs(1);

/// How long a `Wake` waits for the image that has its partition, and how many may wait. The leader
/// repeats the others.
const EARLY_WAKE_LIFE: Duration = Duration::from_secs(2);
const MAX_EARLY_WAKES: usize = 10_000;

/// What one image says about the replicas of this broker. No method may block.
pub trait Placement: Send + Sync + 'static {
    /// The role and the settings of a replica; `None` if this broker has none.
    fn assigned(&self, id: PartitionId) -> Option<AssignedReplica>;
    /// What is needed to answer for a dormant replica. It costs less than [`Placement::assigned`].
    fn placed(&self, id: PartitionId) -> Option<PlacedReplica<'_>>;
    /// The number of replicas.
    fn replica_count(&self) -> usize;
    /// The number of replicas whose partition has a replica outside its ISR.
    fn under_replicated_count(&self) -> usize;
    /// The brokers that this one follows, each with the length of [`Placement::outside_isr`].
    fn leaders(&self) -> BTreeMap<BrokerId, usize>;
    /// The partitions of a leader whose ISR lacks this broker and could take it. If the answer of an
    /// `earlier` image has them all, no other partition is looked at.
    fn outside_isr(&self, leader: BrokerId, earlier: Vec<PartitionId>) -> Vec<PartitionId>;
}

/// A replica of this broker in an image.
#[derive(Clone, Copy, Debug)]
pub struct PlacedReplica<'a> {
    /// The topic's name.
    pub topic: &'a TopicName,
    /// The recorded log directory, if there is one.
    pub directory: Option<DirectoryId>,
    /// The leader, if there is one.
    pub leader: Option<BrokerId>,
    /// Whether the leader serves no client yet (REPL-27).
    pub has_unverified_leader: bool,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The partition epoch.
    pub partition_epoch: PartitionEpoch,
    /// Whether the replica never sleeps, as those of internal topics.
    pub stays_awake: bool,
    /// The pointer to the partition's tier, if it has one.
    pub tier: Option<Tier>,
}

/// The replicas of some partitions.
#[derive(Default)]
pub(crate) struct Shard {
    pub(crate) awake: BTreeMap<PartitionId, Arc<Replica>>,
    /// What dormant leaders have requested (REPL-20).
    additions: BTreeMap<PartitionId, PendingAdditions>,
}

/// The state of dormancy that is not in the shards.
#[derive(Default)]
pub(crate) struct Dormancy {
    /// The newest image; `None` until all brokers know dormant replicas.
    placement: RwLock<Option<Arc<dyn Placement>>>,
    /// The number of awake replicas.
    pub(crate) awake: AtomicUsize,
    /// The largest round in which a replica had joined when it fell asleep.
    rounds: AtomicU32,
    /// Replicas that are to wake when it is their turn.
    queue: Mutex<BTreeSet<PartitionId>>,
    queued: Notify,
    /// When a `Wake` arrived for each partition that the image did not have yet.
    early_wakes: Mutex<BTreeMap<PartitionId, Instant>>,
    /// For each broker that this one has followed: how many of its ISRs lack this broker.
    outside_isrs: Mutex<BTreeMap<BrokerId, watch::Sender<usize>>>,
}

/// Why a replica wakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum WakeReason {
    /// A client or an image needs it. It stays awake for the idle time.
    Use,
    /// A peer or the store needs it. It sleeps again soon, unless it gets records.
    Upkeep,
}

impl Dormancy {
    pub(crate) fn placement(&self) -> Option<Arc<dyn Placement>> {
        self.placement.read().clone()
    }

    pub(crate) fn is_allowed(&self) -> bool {
        self.placement.read().is_some()
    }

    /// Queues replicas that are to wake.
    pub(crate) fn wake_later(&self, ids: impl IntoIterator<Item = PartitionId>) {
        self.queue.lock().extend(ids);
        self.queued.notify_one();
    }
}

impl ReplicationContext {
    /// Makes `placement` the image with which replicas wake. The view must be set before.
    pub(crate) fn show(self: &Arc<Self>, placement: Arc<dyn Placement>) {
        // The former image is freed outside of the lock.
        let _former = self.dormancy.placement.write().replace(placement.clone());
        self.arrivals.notify_waiters();
        rows::follow(self, &placement.leaders());
        let now = self.host.clock.now();
        let mut arrived = Vec::new();
        self.dormancy.early_wakes.lock().retain(|id, since| {
            let is_placed = placement.placed(*id).is_some();
            arrived.extend(is_placed.then_some(*id));
            !is_placed && now < *since + EARLY_WAKE_LIFE
        });
        for id in arrived {
            self.wake(id, WakeReason::Upkeep);
        }
    }

    /// The replica of a partition, which begins to wake if it is dormant (REPL-18). `None` if this
    /// broker has none.
    pub(crate) fn wake(self: &Arc<Self>, id: PartitionId, why: WakeReason) -> Option<Arc<Replica>> {
        if let Some(replica) = self.replica(id) {
            return Some(replica);
        }
        self.wake_or_add(id, why, None)
    }

    /// Like [`ReplicationContext::wake`]. Until dormant replicas are allowed, `new` is added instead.
    pub(crate) fn wake_or_add(
        self: &Arc<Self>,
        id: PartitionId,
        why: WakeReason,
        new: Option<&AssignedReplica>,
    ) -> Option<Arc<Replica>> {
        let mut shard = self.shard(id).write();
        if let Some(replica) = shard.awake.get(&id) {
            return Some(replica.clone());
        }
        if self.stopping.is_cancelled() {
            return None;
        }
        let replica = match self.dormancy.placement() {
            Some(placement) => {
                let assigned = placement.assigned(id)?;
                let rounds = self.dormancy.rounds.load(Ordering::Relaxed);
                let memory = CarriedOver { rounds, additions: shard.additions.remove(&id) };
                self.metrics.wakes.fetch_add(1, Ordering::Relaxed);
                Replica::woken(assigned, self.clone(), memory, self.stay(why))
            }
            None => Replica::new(new?, self.clone(), self.stay(why)),
        };
        shard.awake.insert(id, replica.clone());
        self.dormancy.awake.fetch_add(1, Ordering::Relaxed);
        drop(shard);
        self.arrivals.notify_waiters();
        replica.open();
        Some(replica)
    }

    /// The awake replicas that count towards the limit. Failed ones never sleep, so they do not.
    fn working_awake(&self) -> usize {
        self.dormancy.awake.load(Ordering::Relaxed).saturating_sub(self.offline.lock().len())
    }

    /// How long a replica stays awake if it is not used.
    fn stay(&self, why: WakeReason) -> Duration {
        let idle = self.settings.idle.unwrap_or_default();
        if why == WakeReason::Use { idle } else { idle.min(SHORT_STAY) }
    }

    /// Wakes a replica for its leader, also if the image that has it comes a moment later (REPL-19).
    pub(crate) fn wake_for_leader(self: &Arc<Self>, id: PartitionId) -> Option<Arc<Replica>> {
        self.wake(id, WakeReason::Upkeep).or_else(|| {
            let mut early = self.dormancy.early_wakes.lock();
            if early.len() < MAX_EARLY_WAKES {
                early.insert(id, self.host.clock.now());
            }
            drop(early);
            // The image may have come since the first attempt.
            self.wake(id, WakeReason::Upkeep)
        })
    }

    /// The replica for a join in `epoch`. A dormant one wakes only if it leads in that epoch.
    pub(crate) fn wake_for_join(
        self: &Arc<Self>,
        id: PartitionId,
        epoch: LeaderEpoch,
    ) -> Option<Arc<Replica>> {
        self.replica(id).or_else(|| {
            let placement = self.dormancy.placement()?;
            let placed = placement.placed(id)?;
            let leads = (placed.leader, placed.epoch) == (Some(self.node), epoch);
            leads.then(|| self.wake(id, WakeReason::Upkeep))?
        })
    }

    /// Forgets the additions that cannot be granted any more.
    fn forget_settled_additions(&self) {
        for shard in self.shards.iter().filter(|shard| !shard.read().additions.is_empty()) {
            let mut shard = shard.write();
            let Some(placement) = self.dormancy.placement() else { return };
            shard.additions.retain(|id, additions| {
                let placed = placement.placed(*id);
                placed.is_some_and(|placed| !additions.at(placed.partition_epoch).is_empty())
            });
        }
    }
}
