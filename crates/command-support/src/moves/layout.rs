//! Where the replicas of a cluster are, as Kafka's APIs tell it.

use std::collections::BTreeMap;

use millrace_client::TopicPartition;
use millrace_model::{BrokerId, map_of};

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
    /// Whether the broker is registered and not fenced.
    pub is_up: bool,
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
}

/// What a broker carries.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of replicas on the broker.
    pub replicas: u64,
    /// The number of partitions that the broker leads.
    pub leaders: u64,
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
            }
        }
        loads
    }

    /// Whether a broker is fenced or unknown.
    pub fn is_down(&self, id: BrokerId) -> bool {
        self.brokers.get(&id).is_none_or(|broker| !broker.is_up)
    }

    /// Why a reassignment to the brokers `to` cannot end, and what helps. It ends only when they are all in sync.
    pub fn obstacle(&self, partition: &TopicPartition, to: &[BrokerId]) -> Option<String> {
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
             broker back, or cancel the move"
        ))
    }
}
