//! Opens single objects for `dump-log`, which has their bytes and no store.

use bytes::Bytes;
use millrace_model::ObjectName;

use crate::error::TierError;
use crate::index::SegmentIndex;
use crate::manifest::{RemoteSegment, SnapshotRef};
use crate::names::ObjectKind;
use crate::segment::within;

impl RemoteSegment {
    /// The segment's index, from the bytes of its object.
    ///
    /// # Errors
    /// If it is damaged, or the manifest was read without its master key.
    pub fn index_in(&self, stored: &[u8]) -> Result<SegmentIndex, TierError> {
        self.open_index("", stored)
    }

    /// The batches of one part, from the bytes of its object.
    ///
    /// # Errors
    /// As for [`RemoteSegment::index_in`].
    pub fn batches_in(
        &self,
        index: &SegmentIndex,
        part: ObjectName,
        stored: &[u8],
    ) -> Result<Bytes, TierError> {
        let blocks = index.blocks.iter().enumerate();
        let mut batches = Vec::new();
        for (number, block) in blocks.filter(|(_, block)| self.part_of(block).0 == part) {
            let stored = within(stored, 0, self.place_of(block));
            batches.extend_from_slice(&self.open_block("", index, number, stored)?);
        }
        Ok(batches.into())
    }
}

impl SnapshotRef {
    /// The producers in Kafka's format, from the bytes of the object.
    ///
    /// # Errors
    /// As for [`RemoteSegment::index_in`].
    pub fn producers_in(&self, stored: &[u8]) -> Result<Bytes, TierError> {
        self.seal.open("", (self.name, ObjectKind::Snapshot), 0, stored)
    }
}
