//! The image with which a cluster goes on after it has lost metadata, or may have.

use millrace_model::limits::RECOVERY_INDEX_JUMP;
use millrace_model::{ImageVersion, LeaderEpoch, PartitionEpoch, ProducerId};

use super::Image;

/// More changes than one partition can have had since the survivor's metadata. The epochs have 31 bits.
const EPOCH_JUMP: i32 = 1_000_000;

/// A billion blocks of producer ids.
const PRODUCER_ID_JUMP: i64 = 1_000_000_000_000;

impl Image {
    /// This image, with counters beyond all that the lost controllers can have given out. Logs and clients
    /// may hold leader epochs and producer ids that this image has never seen. Broker epochs follow
    /// `version`, which must jump too.
    #[must_use]
    pub fn after_lost_majority(mut self, version: ImageVersion) -> Image {
        self.version = version;
        self.raise_counters(EPOCH_JUMP, EPOCH_JUMP, PRODUCER_ID_JUMP);
        self
    }

    /// Whether the quorum was recovered between `before` and this image. What this image lacks may then
    /// never have been deleted.
    pub fn is_recovered_since(&self, before: &Image) -> bool {
        // `before` may be ahead of the survivor's metadata.
        self.version.get().saturating_sub(before.version.get()) > RECOVERY_INDEX_JUMP / 2
    }

    /// Raises the epochs of all partitions, and the first free producer id, by these amounts.
    pub(super) fn raise_counters(
        &mut self,
        leader_epochs: i32,
        partition_epochs: i32,
        producer_ids: i64,
    ) {
        self.next_producer_id =
            ProducerId(self.next_producer_id.get().saturating_add(producer_ids));
        self.partitions.rewrite(|before| {
            let mut row = before.clone();
            row.leader_epoch = LeaderEpoch(row.leader_epoch.get().saturating_add(leader_epochs));
            row.partition_epoch =
                PartitionEpoch(row.partition_epoch.get().saturating_add(partition_epochs));
            Some(row)
        });
    }
}
