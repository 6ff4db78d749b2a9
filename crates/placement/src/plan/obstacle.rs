//! Why a partition cannot reach the goal of a plan.

use millrace_model::space::Size;
use millrace_model::{BrokerId, PartitionId};

/// Why a partition cannot reach the goal.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// There is no leader to copy from.
    NoLeader(PartitionId),
    /// A replica that stays is offline. A move ends only when all replicas that stay are in sync.
    Offline(PartitionId, BrokerId),
    /// The broker to which a replica is to return does not run.
    FormerBrokerDown(PartitionId, BrokerId),
    /// The replication factor has changed since the former replicas were saved. It was this one.
    FactorChanged(PartitionId, usize),
    /// Too few brokers take replicas for this replication factor.
    TooFewBrokers(PartitionId, usize),
    /// No broker that could take a replica has the space.
    NoSpace {
        /// The partition.
        id: PartitionId,
        /// The size of the replica.
        bytes: u64,
        /// The most bytes that one of those directories could still take.
        room: u64,
    },
}

impl Obstacle {
    /// The partition that cannot reach the goal.
    pub fn partition(&self) -> PartitionId {
        match *self {
            Obstacle::NoLeader(id)
            | Obstacle::Offline(id, _)
            | Obstacle::FormerBrokerDown(id, _)
            | Obstacle::FactorChanged(id, _)
            | Obstacle::TooFewBrokers(id, _)
            | Obstacle::NoSpace { id, .. } => id,
        }
    }

    /// What is wrong with the partition `name`, and what helps.
    pub fn explain(&self, name: &str) -> String {
        match *self {
            Obstacle::NoLeader(_) => {
                format!(
                    "{name} has no leader to copy from; start a broker that has its records. If those \
                     brokers are lost for good, follow `millrace doctor`, or delete the topic"
                )
            }
            Obstacle::Offline(_, broker) => format!(
                "{name} needs broker {broker}, which is down or has a failed disk; bring that \
                 broker back, or drain it"
            ),
            Obstacle::FormerBrokerDown(_, broker) => {
                format!("{name} was on broker {broker}, which is down; start it first")
            }
            Obstacle::FactorChanged(_, former) => format!(
                "{name} had a replication factor of {former}, and has another one now; to move it \
                 back too, change the factor back first"
            ),
            Obstacle::TooFewBrokers(_, factor) => format!(
                "too few brokers can take {name} with a replication factor of {factor}; add a \
                 broker first. Brokers that are down, slow or cordoned take no replicas"
            ),
            Obstacle::NoSpace { bytes, room, .. } => format!(
                "{name} needs {}, and the emptiest disk that could take it has room for {}; add a \
                 broker or disk space first",
                Size(bytes),
                Size(room)
            ),
        }
    }
}
