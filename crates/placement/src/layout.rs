//! Where the replicas of a cluster are, and the moves that change it.

use std::sync::Arc;

use millrace_model::space::Space;
use millrace_model::{BrokerId, DirectoryId, PartitionId};

/// The brokers and partitions of a cluster, as they are once the running moves have ended.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The brokers that are registered or have replicas, sorted by id.
    pub brokers: Vec<Broker>,
    /// The partitions, sorted by id.
    pub partitions: Vec<Partition>,
    /// `millrace.balancer.disk.percent`: a directory that is fuller must be relieved.
    pub limit_percent: u8,
}

/// One broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// The broker's id.
    pub id: BrokerId,
    /// The broker's rack. Brokers without a rack count as one rack.
    pub rack: Option<String>,
    /// Whether the broker can take replicas.
    pub state: BrokerState,
    /// The directories that are online. A broker that is down has none.
    pub directories: Vec<Directory>,
}

/// Whether a broker takes new replicas and leaderships, or why it does not.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum BrokerState {
    /// The broker takes them.
    Up,
    /// All its directories are slow, or its network is.
    Slow,
    /// All its directories are cordoned.
    Cordoned,
    /// The broker is fenced, stopping or not registered.
    #[default]
    Down,
}

/// One log directory.
#[derive(Clone, Debug, Default)]
pub struct Directory {
    /// The directory's id.
    pub id: DirectoryId,
    /// The directory's path, for messages.
    pub path: String,
    /// The directory's file system.
    pub space: Space,
    /// The directory is cordoned or slow, so it takes no new replicas.
    pub is_closed: bool,
}

/// One partition.
#[derive(Clone, Debug)]
pub struct Partition {
    /// The partition's id.
    pub id: PartitionId,
    /// The replicas, the preferred leader first. Partitions with equal lists share them.
    pub replicas: Arc<[Replica]>,
    /// The present leader.
    pub leader: Option<BrokerId>,
    /// The size of the largest replica.
    pub bytes: u64,
    /// `millrace.replicas.pinned`: the replicas do not move for the sake of balance or space.
    pub is_pinned: bool,
}

/// The place of one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica {
    /// The broker.
    pub broker: BrokerId,
    /// The log directory; all zeros if the broker has not chosen one yet.
    pub directory: DirectoryId,
    /// The broker is down, or the directory has failed.
    pub is_offline: bool,
}

/// New brokers, new directories or a new leader for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition that moves.
    pub partition: PartitionId,
    /// The brokers before the move.
    pub from: Vec<BrokerId>,
    /// The brokers after the move. The first is to lead.
    pub to: Vec<BrokerId>,
    /// The directories of new replicas on brokers that have several, and of replicas that change their directory.
    pub directories: Vec<(BrokerId, DirectoryId)>,
    /// The size of one replica.
    pub bytes: u64,
    /// The move frees a directory that is above the limit, so it runs before the others.
    pub is_urgent: bool,
}

/// What a broker carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas on the broker.
    pub replicas: u64,
    /// The number of partitions that the broker leads.
    pub leaders: u64,
    /// The total size of the broker's replicas.
    pub bytes: u64,
}

impl BrokerState {
    /// The state as commands print it.
    pub fn name(self) -> &'static str {
        match self {
            BrokerState::Up => "up",
            BrokerState::Slow => "slow",
            BrokerState::Cordoned => "cordoned",
            BrokerState::Down => "down",
        }
    }
}

impl Move {
    /// The brokers that get a new replica.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The replicas that stay on their broker and change their directory.
    pub fn relocated(&self) -> impl Iterator<Item = (BrokerId, DirectoryId)> {
        self.directories.iter().copied().filter(|(id, _)| self.from.contains(id))
    }

    /// The directory that the move gives to the replica on `broker`.
    pub fn directory_on(&self, broker: BrokerId) -> Option<DirectoryId> {
        self.directories.iter().find(|(id, _)| *id == broker).map(|(_, directory)| *directory)
    }

    /// The number of replicas that are copied.
    pub fn copies(&self) -> usize {
        self.added().count() + self.relocated().count()
    }

    /// The bytes of all copies.
    pub fn copied_bytes(&self) -> u64 {
        self.bytes.saturating_mul(self.copies() as u64)
    }
}
