//! How many replicas a mirror needs, and which brokers get the missing ones (MIRROR-22).

use std::collections::BTreeMap;

use millrace_client::{BrokerNode, TopicMetadata};
use millrace_model::BrokerId;

/// Up to this replication factor, a replica too many costs little.
const USUAL_FACTOR: usize = 3;

/// The replication factor of a topic. A partition that is being moved has further replicas, so the lowest count wins.
pub fn factor(topic: &TopicMetadata) -> usize {
    topic.partitions.iter().map(|one| one.replicas.len()).min().unwrap_or(1)
}

/// The factor to which an existing mirror of this topic grows. The mirror never removes a replica, so an unusual
/// factor counts only if a partition has it with all replicas in sync, which proves that no move inflates it.
pub fn proven_factor(source: &TopicMetadata) -> usize {
    let factor = factor(source);
    let mut partitions = source.partitions.iter();
    let is_settled = partitions.any(|one| one.replicas.len() == factor && one.isr.len() == factor);
    if is_settled { factor } else { factor.min(USUAL_FACTOR) }
}

/// `replicas` with further `brokers`, up to `goal` in all. A broker in an unused rack comes first, and then the one
/// with the lowest `load`, which counts the new replicas too.
pub fn grown(
    replicas: &[BrokerId],
    goal: usize,
    brokers: &[BrokerNode],
    load: &mut BTreeMap<BrokerId, usize>,
) -> Vec<BrokerId> {
    let mut replicas = replicas.to_vec();
    while replicas.len() < goal {
        let in_rack = |rack: &Option<String>| {
            brokers.iter().filter(|one| one.rack == *rack && replicas.contains(&one.id)).count()
        };
        let free = brokers.iter().filter(|one| !replicas.contains(&one.id));
        let best = free.min_by_key(|one| (in_rack(&one.rack), load.get(&one.id).copied()));
        let Some(best) = best else { break };
        replicas.push(best.id);
        *load.entry(best.id).or_default() += 1;
    }
    replicas
}

#[cfg(test)]
mod tests {
    use millrace_client::PartitionMetadata;
    use millrace_model::{LeaderEpoch, TopicId, Uuid};

    use super::*;

    #[test]
    fn a_move_at_the_source_adds_no_unusual_replicas() {
        for (counts, expected) in [
            (&[(3, 3), (6, 3)][..], (3, 3)),
            (&[(6, 5)], (6, 3)),
            (&[(5, 4), (5, 5)], (5, 5)),
            (&[(3, 2)], (3, 3)),
        ] {
            let partitions = counts.iter().map(|(replicas, in_sync)| PartitionMetadata {
                index: 0,
                leader: None,
                leader_epoch: LeaderEpoch::NONE,
                replicas: (0..*replicas).map(BrokerId).collect(),
                isr: (0..*in_sync).map(BrokerId).collect(),
            });
            let topic = TopicMetadata {
                name: String::new(),
                id: TopicId(Uuid::ZERO),
                is_internal: false,
                partitions: partitions.collect(),
            };
            assert_eq!((factor(&topic), proven_factor(&topic)), expected, "{counts:?}");
        }
    }

    #[test]
    fn new_replicas_spread_over_racks_and_brokers() {
        let brokers = [(1, "a"), (2, "a"), (3, "b"), (4, "b")].map(|(id, rack)| BrokerNode {
            id: BrokerId(id),
            host: String::new(),
            port: 0,
            rack: Some(rack.to_owned()),
        });
        let mut load = BTreeMap::new();
        for (goal, expected) in [(2, &[1, 3][..]), (2, &[1, 4]), (1, &[1]), (9, &[1, 3, 2, 4])] {
            let replicas = grown(&[BrokerId(1)], goal, &brokers, &mut load);
            assert_eq!(Vec::from_iter(replicas.iter().map(|id| id.get())), expected);
        }
    }
}
