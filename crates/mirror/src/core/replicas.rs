//! How many replicas a mirror needs (MIRROR-22).

use millrace_client::TopicMetadata;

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

#[cfg(test)]
mod tests {
    use millrace_client::PartitionMetadata;
    use millrace_model::{BrokerId, LeaderEpoch, TopicId, Uuid};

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
}
