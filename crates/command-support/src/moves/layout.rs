//! Where the replicas of a cluster lie, and moves that change it.

use std::collections::BTreeMap;

use millrace_client::TopicPartition;
use millrace_model::{BrokerId, map_of, set_of};

/// The brokers and partitions of a cluster.
#[derive(Clone, Debug, Default)]
pub struct Layout {
    /// The brokers that are registered or have replicas.
    pub brokers: BTreeMap<BrokerId, Broker>,
    /// The partitions of all topics.
    pub partitions: BTreeMap<TopicPartition, Partition>,
    /// How many topics are left out, because the client may not describe them.
    pub hidden_topics: u64,
}

/// One broker.
#[derive(Clone, Debug, Default)]
pub struct Broker {
    /// The broker's rack. Brokers without a rack count as one rack.
    pub rack: Option<String>,
    /// Whether the broker can take replicas.
    pub state: State,
}

/// What a broker can do.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// The broker runs and takes new replicas.
    Open,
    /// The broker runs, but takes no new replicas.
    Cordoned,
    /// The broker is fenced or not registered.
    #[default]
    Down,
}

/// One partition.
#[derive(Clone, Debug, Default)]
pub struct Partition {
    /// The replicas, the preferred leader first.
    pub replicas: Vec<BrokerId>,
    /// The replicas on a broker that is down or in a directory that has failed.
    pub offline: Vec<BrokerId>,
    /// The present leader.
    pub leader: Option<BrokerId>,
    /// The size of the partition's largest replica.
    pub bytes: u64,
}

/// New replicas or a new leader for a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Move {
    /// The partition that moves.
    pub partition: TopicPartition,
    /// The replicas before the move.
    pub from: Vec<BrokerId>,
    /// The replicas after the move. The first is to lead.
    pub to: Vec<BrokerId>,
    /// The size of one replica.
    pub bytes: u64,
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

impl Layout {
    /// The load of each broker.
    pub fn loads(&self) -> BTreeMap<BrokerId, Load> {
        let mut loads = map_of(self.brokers.keys().map(|id| (*id, Load::default())));
        for partition in self.partitions.values() {
            for id in &partition.replicas {
                let load = loads.entry(*id).or_default();
                load.replicas += 1;
                load.leaders += u64::from(partition.leader == Some(*id));
                load.bytes += partition.bytes;
            }
        }
        loads
    }

    /// The load of each broker at the end of `moves`, which have distinct partitions.
    pub fn loads_after(&self, moves: &[Move]) -> BTreeMap<BrokerId, Load> {
        let mut loads = self.loads();
        for Move { partition, to, .. } in moves {
            let Some(found) = self.partitions.get(partition) else { continue };
            for id in &found.replicas {
                let load = loads.entry(*id).or_default();
                load.replicas -= 1;
                load.leaders -= u64::from(found.leader == Some(*id));
                load.bytes -= found.bytes;
            }
            for (place, id) in to.iter().enumerate() {
                let load = loads.entry(*id).or_default();
                load.replicas += 1;
                load.leaders += u64::from(place == 0);
                load.bytes += found.bytes;
            }
        }
        loads
    }

    /// Over how many racks these brokers are spread.
    pub fn racks(&self, brokers: &[BrokerId]) -> usize {
        let known = brokers.iter().filter_map(|id| self.brokers.get(id));
        set_of(known.map(|broker| &broker.rack)).len()
    }

    /// Whether a broker is fenced or unknown.
    pub fn is_down(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_none_or(|broker| broker.state == State::Down)
    }

    /// Why a move cannot end, and what helps. It ends only when all its targets are in sync.
    pub fn obstacle(&self, planned: &Move) -> Option<String> {
        self.obstacle_or_else(planned, "include it in the drain")
    }

    /// Like [`Layout::obstacle`], with the caller's advice for a broker that does not come back.
    pub fn obstacle_or_else(&self, planned: &Move, way_out: &str) -> Option<String> {
        let Move { partition, to, .. } = planned;
        let found = self.partitions.get(partition)?;
        let (topic, index) = partition;
        if found.leader.is_none() {
            return Some(format!(
                "{topic}-{index} has no leader to copy from; start a broker that has its records"
            ));
        }
        let id = to.iter().find(|id| self.is_down(**id) || found.offline.contains(id))?;
        Some(format!(
            "{topic}-{index} needs broker {id}, which is down or has a failed disk; bring that \
             broker back, or {way_out}"
        ))
    }
}

impl Move {
    /// The move of a partition to `to`.
    pub fn of(name: &TopicPartition, partition: &Partition, to: Vec<BrokerId>) -> Move {
        Move {
            partition: name.clone(),
            from: partition.replicas.clone(),
            to,
            bytes: partition.bytes,
        }
    }

    /// The brokers that get a copy.
    pub fn added(&self) -> impl Iterator<Item = BrokerId> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }

    /// The bytes of all new copies.
    pub fn copied_bytes(&self) -> u64 {
        self.bytes * self.added().count() as u64
    }
}
