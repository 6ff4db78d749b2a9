//! Maps by partition are split, each part with a lock of its own, so that partitions seldom wait for
//! each other. The live traffic of a stream is split into lanes in the same way.

use millrace_model::PartitionId;

/// The number of parts.
pub(crate) const SHARDS: usize = 64;

/// Most lanes of a stream. Each has a connection and a window of its own.
pub(crate) const MAX_LANES: usize = 16;

/// The part that holds a partition.
pub(crate) fn shard(id: PartitionId) -> usize {
    let topic = u64::from_le_bytes(id.topic.0.0[..8].try_into().expect("eight bytes of sixteen"));
    (topic.wrapping_add(id.index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58) as usize
        % SHARDS
}

/// The lane of a partition in a stream with so many lanes.
pub(crate) fn lane_of(id: PartitionId, lanes: usize) -> usize {
    shard(id) * lanes / SHARDS
}

#[cfg(test)]
mod tests {
    use millrace_model::{TopicId, Uuid};

    use super::*;

    #[test]
    fn the_partitions_that_one_of_three_brokers_leads_use_all_lanes_about_evenly() {
        for lanes in 1..=MAX_LANES {
            let mut counts = vec![0; lanes];
            for index in (0..).step_by(3).take(100 * lanes) {
                counts[lane_of(PartitionId { topic: TopicId(Uuid([7; 16])), index }, lanes)] += 1;
            }
            assert!(counts.iter().all(|count| (75..=125).contains(count)), "{counts:?}");
        }
    }
}
