//! A partition's registration (replicas, ISR, leader), and changes to it.

use std::fmt;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use millrace_model::{
    BrokerId, DirectoryId, Durability, LeaderEpoch, PartitionEpoch, PartitionId, Uuid,
};

use crate::config::ReplicationSettings;
use crate::doubts::Doubts;
use crate::unknown::UnknownFields;

/// The replica's broker has yet to choose a directory (Kafka's `DirectoryId.UNASSIGNED`).
pub const UNASSIGNED_DIRECTORY: DirectoryId = DirectoryId(Uuid::ZERO);

/// Whether the leader still has to recover from an unclean election (KIP-704).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Recovery {
    /// The leader holds everything that was acknowledged.
    #[default]
    Recovered,
    /// The leader was elected although it may lack acknowledged records.
    Recovering,
}

/// A partition as the quorum has agreed on it: its own epochs, and the [`SharedState`] that it
/// dereferences to.
#[derive(Clone, Default)]
pub struct Partition {
    /// Raised by every change of leader, and when older acknowledgements must stop counting.
    pub leader_epoch: LeaderEpoch,
    /// Raised by every change of this registration.
    pub partition_epoch: PartitionEpoch,
    pub(crate) shared: Arc<Shared>,
}

/// All that a decision reads of a partition. An image holds each distinct value once.
///
/// [`Record::StateChanges`](crate::Record::StateChanges) changes all partitions with an equal value, so
/// all nodes must compare alike. A new field needs a new level of `millrace.records.version`.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Shared {
    pub state: SharedState,
    /// The topic's own settings. They are derived from its configuration when a record is applied.
    pub settings: ReplicationSettings,
}

/// A partition without its epochs. Most partitions have the same state as many others.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct SharedState {
    /// The brokers that hold it; the first is the preferred leader.
    pub replicas: Vec<BrokerId>,
    /// The log directory of each of `replicas`.
    pub directories: Vec<DirectoryId>,
    /// The replicas that hold everything below the high watermark and follow.
    pub isr: Vec<BrokerId>,
    /// The eligible leader replicas (KIP-966): out of the ISR, yet known to hold everything below
    /// the high watermark, because it could not move since they left.
    pub elr: Vec<BrokerId>,
    /// The last leader, while ISR and ELR are empty.
    pub last_known_elr: Vec<BrokerId>,
    /// The leader, if a replica can lead.
    pub leader: Option<BrokerId>,
    /// Whether the leader was elected cleanly.
    pub recovery: Recovery,
    /// Replicas that a reassignment adds.
    pub adding: Vec<BrokerId>,
    /// Replicas that a reassignment removes once the added ones are in sync.
    pub removing: Vec<BrokerId>,
    /// The durability that all acknowledged records have. After the setting changes to fsync, this
    /// stays at page-cache until the leader confirms that the ISR has synced the log.
    pub durability: Durability,
    /// The replicas whose logs may be wrong.
    pub doubts: Doubts,
    /// What a newer release wrote and this build does not understand.
    pub unknown: UnknownFields,
}

impl Partition {
    /// This registration after `change`, with the epochs that the change carries.
    #[must_use]
    pub fn changed_by(&self, change: &PartitionChange) -> Partition {
        let PartitionChange { leader_epoch, partition_epoch, .. } = *change;
        Partition { leader_epoch, partition_epoch, shared: self.shared.changed_by(change) }
    }
}

impl From<SharedState> for Partition {
    /// A partition in this state whose epochs are 0.
    fn from(state: SharedState) -> Partition {
        Partition {
            leader_epoch: LeaderEpoch::default(),
            partition_epoch: PartitionEpoch::default(),
            shared: Arc::new(Shared { state, settings: ReplicationSettings::default() }),
        }
    }
}

impl Deref for Partition {
    type Target = SharedState;

    fn deref(&self) -> &SharedState {
        &self.shared.state
    }
}

impl DerefMut for Partition {
    fn deref_mut(&mut self) -> &mut SharedState {
        &mut Arc::make_mut(&mut self.shared).state
    }
}

/// The settings of the topic are no part of a partition's value.
impl PartialEq for Partition {
    fn eq(&self, other: &Partition) -> bool {
        self.partition_epoch == other.partition_epoch
            && self.leader_epoch == other.leader_epoch
            && (Arc::ptr_eq(&self.shared, &other.shared) || self.shared.state == other.shared.state)
    }
}

impl Eq for Partition {}

impl fmt::Debug for Partition {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("Partition")
            .field("leader_epoch", &self.leader_epoch)
            .field("partition_epoch", &self.partition_epoch)
            .field("state", &self.shared.state)
            .finish()
    }
}

impl Shared {
    pub fn changed_by(&self, change: &PartitionChange) -> Arc<Shared> {
        Arc::new(Shared { state: self.state.changed_by(change), settings: self.settings })
    }

    /// Tells the states of one image apart in one comparison. No result may depend on its order.
    pub fn address(self: &Arc<Shared>) -> usize {
        Arc::as_ptr(self).addr()
    }
}

impl SharedState {
    /// The replicas at the end of a running reassignment.
    pub fn target(&self) -> Vec<BrokerId> {
        self.replicas.iter().copied().filter(|broker| !self.removing.contains(broker)).collect()
    }

    /// The directory recorded for `broker`'s replica; `None` if it holds none.
    pub fn directory(&self, broker: BrokerId) -> Option<DirectoryId> {
        let place = self.replicas.iter().position(|r| *r == broker)?;
        self.directories.get(place).copied()
    }

    /// The first replica, which leads when the cluster is balanced.
    pub fn preferred_leader(&self) -> Option<BrokerId> {
        self.replicas.first().copied()
    }

    /// The members of ISR and ELR: the replicas that must hold everything that is committed.
    pub fn isr_and_elr(&self) -> impl Iterator<Item = BrokerId> {
        self.isr.iter().chain(&self.elr).copied()
    }

    /// Whether `broker` is among [`SharedState::isr_and_elr`].
    pub fn is_in_isr_or_elr(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker) || self.elr.contains(&broker)
    }

    /// Whether the leader serves no client yet, since it waits for a member of the ELR (REPL-27).
    pub fn has_unverified_leader(&self) -> bool {
        self.leader.is_some_and(|leader| self.doubts.unverified.contains(&leader))
    }

    /// Whether the ISR has a member that may commit records. Its only member may be unverified (REPL-26).
    pub(crate) fn has_verified_isr(&self) -> bool {
        match self.isr[..] {
            [] => false,
            [only] => !self.doubts.unverified.contains(&only),
            _ => true,
        }
    }

    /// Whether the partition may lose its leader or an ISR member with `broker`'s replica.
    pub(crate) fn depends_on(&self, broker: BrokerId) -> bool {
        self.isr.contains(&broker) || (self.has_unverified_leader() && self.elr.contains(&broker))
    }

    /// Whether a reassignment is under way.
    pub fn is_reassigning(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    fn changed_by(&self, change: &PartitionChange) -> SharedState {
        let pick =
            |new: &Option<Vec<BrokerId>>, old: &Vec<BrokerId>| new.as_ref().unwrap_or(old).clone();
        SharedState {
            replicas: pick(&change.replicas, &self.replicas),
            directories: change.directories.as_ref().unwrap_or(&self.directories).clone(),
            isr: pick(&change.isr, &self.isr),
            elr: pick(&change.elr, &self.elr),
            last_known_elr: pick(&change.last_known_elr, &self.last_known_elr),
            leader: change.leader.unwrap_or(self.leader),
            recovery: change.recovery.unwrap_or(self.recovery),
            adding: pick(&change.adding, &self.adding),
            removing: pick(&change.removing, &self.removing),
            durability: change.durability.unwrap_or(self.durability),
            doubts: change.doubts.as_ref().unwrap_or(&self.doubts).clone(),
            unknown: self.unknown.merged_with(&change.unknown),
        }
    }
}

/// What changed in a partition; `None` means unchanged. The epochs are those after the change, so
/// that a node that applies it can tell that nothing is missing in between.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PartitionChange {
    /// Which partition.
    pub id: PartitionId,
    /// The partition epoch after the change: always one more than before.
    pub partition_epoch: PartitionEpoch,
    /// The leader epoch after the change: one more than before if `leader` is given, else as
    /// before.
    pub leader_epoch: LeaderEpoch,
    /// The leader; given also when the same broker leads on under a new epoch.
    pub leader: Option<Option<BrokerId>>,
    /// The replicas.
    pub replicas: Option<Vec<BrokerId>>,
    /// The directories of the replicas.
    pub directories: Option<Vec<DirectoryId>>,
    /// The in-sync replicas.
    pub isr: Option<Vec<BrokerId>>,
    /// The eligible leader replicas.
    pub elr: Option<Vec<BrokerId>>,
    /// The last leader, while ISR and ELR are empty.
    pub last_known_elr: Option<Vec<BrokerId>>,
    /// Replicas that a reassignment adds.
    pub adding: Option<Vec<BrokerId>>,
    /// Replicas that a reassignment removes.
    pub removing: Option<Vec<BrokerId>>,
    /// Whether the leader was elected cleanly.
    pub recovery: Option<Recovery>,
    /// The durability that all acknowledged records have.
    pub durability: Option<Durability>,
    /// The replicas whose logs may be wrong.
    pub doubts: Option<Doubts>,
    /// What a newer release wrote and this build does not understand.
    pub unknown: UnknownFields,
}

impl PartitionChange {
    /// A change that only raises the partition epoch of `before`.
    pub fn of(id: PartitionId, before: &Partition) -> PartitionChange {
        PartitionChange::between(id, before, before)
    }

    /// The change from `before` to `after`, except for the leader and its epoch.
    pub(crate) fn between(id: PartitionId, before: &Partition, after: &SharedState) -> Self {
        fn changed<T: Clone + PartialEq>(before: &T, after: &T) -> Option<T> {
            (before != after).then(|| after.clone())
        }
        PartitionChange {
            id,
            partition_epoch: before.partition_epoch.next(),
            leader_epoch: before.leader_epoch,
            leader: None,
            replicas: changed(&before.replicas, &after.replicas),
            directories: changed(&before.directories, &after.directories),
            isr: changed(&before.isr, &after.isr),
            elr: changed(&before.elr, &after.elr),
            last_known_elr: changed(&before.last_known_elr, &after.last_known_elr),
            adding: changed(&before.adding, &after.adding),
            removing: changed(&before.removing, &after.removing),
            recovery: changed(&before.recovery, &after.recovery),
            durability: changed(&before.durability, &after.durability),
            doubts: changed(&before.doubts, &after.doubts),
            unknown: UnknownFields::default(),
        }
    }
}
