//! Where a partition begins and ends. No answer here needs the store, or wakes a replica that has a row.

use millrace_model::{LeaderEpoch, Offset, Tier};
use millrace_replication::OffsetsView;
use millrace_tier::core::epochs;

use super::{Partition, Reader, RowOrLog};
use crate::error::RecordsError;
use crate::tiers::with_pointer;

/// An offset at which a part of a partition begins or ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Boundary {
    /// The first offset that clients can read.
    Start,
    /// The first offset on this broker's disk (KIP-405).
    LocalStart,
    /// The last offset in the tier (KIP-1005).
    LastTiered,
    /// The first committed offset that the tier lacks (KIP-1023).
    FirstToUpload,
}

impl Partition<'_> {
    /// The offsets of this broker's replica.
    ///
    /// # Errors
    /// If this broker has no replica that serves `reader`.
    pub async fn offsets(&self, reader: Reader) -> Result<OffsetsView, RecordsError> {
        self.holder(|_| true).await?.offsets(reader)
    }

    /// The offset of a boundary, if the partition has it, with its leader epoch. That is `NONE` where
    /// only the store, or the log of a dormant replica, could tell it.
    ///
    /// # Errors
    /// As [`Partition::offsets`].
    pub async fn boundary(
        &self,
        reader: Reader,
        wanted: Boundary,
    ) -> Result<Option<(Offset, LeaderEpoch)>, RecordsError> {
        let holder = self.holder(|_| true).await?;
        let view = holder.offsets(reader)?;
        let pointer = self.pointer();
        let offset = match wanted {
            Boundary::Start => Some(view.log_start),
            Boundary::LocalStart => Some(view.local_start.max(view.log_start)),
            Boundary::LastTiered => {
                let filled = pointer.filter(|pointer| !pointer.is_empty());
                return Ok(filled.map(|pointer| (pointer.end.plus(-1), pointer.end_epoch)));
            }
            Boundary::FirstToUpload => {
                let next = pointer.map(|pointer| pointer.end.max(view.log_start));
                next.filter(|next| *next < view.high_watermark)
            }
        };
        let Some(offset) = offset else { return Ok(None) };
        let epoch = if offset < view.local_start {
            pointer.and_then(|pointer| self.cached_epoch_at(pointer, offset))
        } else if offset == view.log_start {
            Some(view.log_start_epoch)
        } else if offset >= view.log_end {
            Some(view.leader_epoch)
        } else if let RowOrLog::Log(replica) = holder {
            Some(replica.log().epoch_at(offset))
        } else {
            None
        };
        Ok(Some((offset, epoch.unwrap_or(LeaderEpoch::NONE))))
    }

    /// The leader epoch of a record in the tier, if the cache has the manifest.
    fn cached_epoch_at(&self, pointer: Tier, offset: Offset) -> Option<LeaderEpoch> {
        let tier = with_pointer(&self.all.node.image(), self.id, pointer)?;
        let manifest = self.all.tiers.as_ref()?.remote.cached_manifest(&tier)?;
        Some(epochs::epoch_at(&manifest.epochs, offset))
    }
}
