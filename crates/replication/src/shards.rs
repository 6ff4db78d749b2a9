//! Maps by partition are split, each part with a lock of its own, so that partitions seldom wait for
//! each other.

use millrace_model::PartitionId;

/// The number of parts.
pub(crate) const SHARDS: usize = 64;

/// The part that holds a partition.
pub(crate) fn shard(id: PartitionId) -> usize {
    let topic = u64::from_le_bytes(id.topic.0.0[..8].try_into().expect("eight bytes of sixteen"));
    (topic.wrapping_add(id.index as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 58) as usize
        % SHARDS
}
