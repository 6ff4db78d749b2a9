//! What brokers report about their disks when the controller asks.

use std::collections::BTreeMap;

use millrace_model::space::Space;
use millrace_model::{BrokerId, DirectoryId, PartitionId};

/// The reports of the brokers that have answered.
#[derive(Clone, Debug, Default)]
pub struct Reports(pub BTreeMap<BrokerId, BrokerReport>);

/// The disks of one broker.
#[derive(Clone, Debug, Default)]
pub struct BrokerReport {
    /// The directories that are online.
    pub directories: Vec<DirectoryReport>,
    /// The replicas that were asked for, sorted by partition. A list of all replicas leaves out the empty ones.
    pub replicas: Vec<ReplicaReport>,
    /// The replicas that are being copied to another directory of the broker.
    pub futures: Vec<FutureReport>,
}

/// A log directory.
#[derive(Clone, Debug, Default)]
pub struct DirectoryReport {
    /// The directory's id.
    pub id: DirectoryId,
    /// The directory's path.
    pub path: String,
    /// The directory's file system.
    pub space: Space,
    /// The bytes of deleted replicas that the broker is about to remove.
    pub deleted_bytes: u64,
}

/// A replica.
#[derive(Clone, Copy, Debug)]
pub struct ReplicaReport {
    /// The partition.
    pub id: PartitionId,
    /// The directory that holds the replica.
    pub directory: DirectoryId,
    /// The local size of the replica.
    pub bytes: u64,
}

/// A replica that is being copied to another directory.
#[derive(Clone, Copy, Debug)]
pub struct FutureReport {
    /// The partition.
    pub id: PartitionId,
    /// The new directory.
    pub directory: DirectoryId,
    /// The bytes that are not copied yet.
    pub missing_bytes: u64,
}

impl Reports {
    /// What a broker has reported of its replica of a partition.
    pub fn replica(&self, broker: BrokerId, id: PartitionId) -> Option<ReplicaReport> {
        let replicas = &self.0.get(&broker)?.replicas;
        replicas.binary_search_by_key(&id, |replica| replica.id).ok().map(|place| replicas[place])
    }

    /// The size of the largest replica that one of `brokers` has reported.
    pub fn size(&self, id: PartitionId, brokers: &[BrokerId]) -> u64 {
        let replicas = brokers.iter().filter_map(|broker| self.replica(*broker, id));
        replicas.map(|replica| replica.bytes).max().unwrap_or(0)
    }

    /// The copy of a broker's replica that is being made in another directory.
    pub fn future(&self, broker: BrokerId, id: PartitionId) -> Option<FutureReport> {
        self.0.get(&broker)?.futures.iter().find(|future| future.id == id).copied()
    }
}
