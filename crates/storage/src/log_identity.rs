//! Tells a file that describes a log's records from one that describes other records.

use millrace_model::{LeaderEpoch, Offset, PartitionId};

use crate::epochs::Epochs;

/// Which records a log has. Two logs of a partition have the same records before an offset if the
/// last of these has the same leader epoch in both.
pub(crate) struct LogIdentity {
    pub(crate) id: PartitionId,
    pub(crate) epochs: Epochs,
}

impl LogIdentity {
    /// The epoch of the record before `offset`; `NONE` if it is not known.
    pub(crate) fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        self.epochs.epoch_at(offset.plus(-1))
    }
}

/// Binds the checksum of an index or a snapshot to its partition.
pub(crate) fn checksum_of(id: PartitionId) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&id.topic.0.0), &id.index.to_be_bytes())
}
