//! Records that only a partition's tier has. Dead letters copy them, and a group may begin at one.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_model::{Offset, PartitionId, Tier, Timestamp};
use millrace_replication::Replica;

use super::Queues;

/// Reads tiers. Each call is one attempt, and its error is a sentence for the operator.
pub trait ColdRecords: Send + Sync + 'static {
    /// The batch that has `offset`, or the next one.
    fn batch_at(
        &self,
        id: PartitionId,
        tier: Tier,
        offset: Offset,
    ) -> BoxFuture<'static, Result<Option<Bytes>, String>>;

    /// The first record whose timestamp is `timestamp` or later, unless that lies well behind `below`.
    fn first_at(
        &self,
        id: PartitionId,
        tier: Tier,
        timestamp: Timestamp,
        below: Offset,
    ) -> BoxFuture<'static, Result<Option<Offset>, String>>;
}

impl Queues {
    /// Gives the queues the broker's store. Only the first call counts.
    pub fn set_cold_records(&self, cold: Arc<dyn ColdRecords>) {
        let _ = self.cold.set(cold);
    }

    pub(super) fn cold(&self) -> Result<&dyn ColdRecords, String> {
        self.cold.get().map(Arc::as_ref).ok_or_else(|| "this broker has no store".to_owned())
    }

    /// The first record of tier and log whose timestamp is `timestamp` or later.
    pub(super) async fn first_at(
        &self,
        replica: &Replica,
        timestamp: Timestamp,
    ) -> Result<Option<Offset>, String> {
        let local = replica.log().offset_for_timestamp(timestamp).await;
        let local = local.map_err(|error| error.to_string())?.map(|(offset, ..)| offset);
        let below = replica.log().bounds().log_start;
        let Some(tier) = replica.tier().filter(|tier| tier.log_start(below) < below) else {
            return Ok(local);
        };
        let cold = self.cold()?.first_at(replica.id(), tier, timestamp, below);
        Ok(cold.await?.or(local))
    }
}
