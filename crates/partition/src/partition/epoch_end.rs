//! Where a leader epoch ends, in tier or log (KIP-320).

use millrace_model::{LeaderEpoch, Offset};
use millrace_replication::DormantReplica;
use millrace_tier::TierRef;
use millrace_tier::core::epochs;

use super::cold::ColdPart;
use super::{Partition, Patience, Reader, RowOrLog};
use crate::error::RecordsError;

impl Partition<'_> {
    /// The largest leader epoch that is not above `epoch`, and its end offset.
    ///
    /// # Errors
    /// If this broker has no replica that serves `reader`, or the store fails.
    pub async fn epoch_end(
        &self,
        reader: Reader,
        epoch: LeaderEpoch,
        patience: Patience,
    ) -> Result<Option<(LeaderEpoch, Offset)>, RecordsError> {
        let may_end_in_tier =
            self.pointer().is_some_and(|tier| !tier.is_empty() && epoch < tier.end_epoch);
        if !may_end_in_tier && let Some(row) = self.all.node.replicas.dormant(self.id) {
            RowOrLog::Row(row).offsets(reader)?;
            // After a failover, consumers ask this of each idle partition.
            if let Some(end) = end_by_row(&row, epoch) {
                return Ok(Some(end));
            }
        }
        let replica = self.awake().await?;
        replica.offsets(reader.leader_epoch, reader.allow_follower)?;
        let log = replica.log();
        let local = log.epoch_end_for_clients(epoch);
        let ends_there = |cold: &ColdPart<'_>| {
            let first_local = log.epoch_at(cold.local_start);
            let is_before_log = epoch < first_local || first_local == LeaderEpoch::NONE;
            let tiered = LeaderEpoch(0)..cold.pointer.end_epoch;
            cold.has_records() && is_before_log && tiered.contains(&epoch)
        };
        let Some(ColdPart { tiers, .. }) = self.cold_part(log).filter(ends_there) else {
            return Ok(local);
        };
        let search = |tier: TierRef| async move {
            let manifest = tiers.remote.manifest(&tier).await?;
            Ok(epochs::end_of(&manifest.epochs, epoch, tier.pointer.start))
        };
        Ok(self.search_tier(tiers, patience, search).await?.or(local))
    }
}

/// The answer for an epoch from that of the last record on.
fn end_by_row(row: &DormantReplica, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
    let last = row.last_epoch();
    let leading = row.leader_epoch();
    let is_known = epoch == leading || last == LeaderEpoch::NONE;
    let end = (if is_known { epoch } else { last }, row.log_end());
    (last.max(LeaderEpoch(0))..=leading).contains(&epoch).then_some(end)
}
