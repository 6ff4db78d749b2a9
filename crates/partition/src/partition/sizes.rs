//! The bytes of a partition. No answer here wakes a replica.

use millrace_metadata::{Image, UNASSIGNED_DIRECTORY};
use millrace_model::DirectoryId;
use millrace_protocol::report::TierSizeReport;
use millrace_storage::Presence;

use super::Partition;

impl Partition<'_> {
    /// The log directory of this broker's replica, and its bytes there. A replica that never had a
    /// record has no files, and the size 0.
    pub fn local_size(&self, image: &Image) -> Option<(DirectoryId, u64)> {
        let node = &self.all.node;
        let recorded = image.partition(self.id)?.directory(node.id)?;
        let topic = &image.topic(self.id.topic)?.name;
        let place = Some(recorded).filter(|place| *place != UNASSIGNED_DIRECTORY);
        match node.store.presence(self.id, topic, place) {
            Presence::Awake(log) => Some((log.directory_id(), log.size_bytes())),
            Presence::Dormant(row) => Some((row.directory, row.size_bytes)),
            Presence::Empty => Some((place?, 0)),
            Presence::Unavailable => None,
        }
    }

    /// The bytes in the store, and the offset at which they end; `None` without a tier.
    pub fn remote_size(&self, image: &Image) -> Option<TierSizeReport> {
        let pointer = image.tier(self.id)?;
        let bytes = pointer.bytes.try_into().unwrap_or(i64::MAX);
        Some(TierSizeReport { bytes, end: pointer.end.get() })
    }
}
