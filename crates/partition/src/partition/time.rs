//! Searches by time, through tier and log.

use millrace_model::Timestamp;
use millrace_replication::{DormantReplica, OffsetsView};
use millrace_storage::{Log, ReadError, StorageError, TimestampLookup};
use millrace_tier::TierRef;

use super::cold::ColdPart;
use super::{Partition, Patience, Reader, RowOrLog};
use crate::error::RecordsError;

/// Which record a search by time finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeQuery {
    /// The first one with this timestamp or a later one.
    FirstAt(Timestamp),
    /// The first one with the largest timestamp (KIP-734).
    Largest,
}

impl Partition<'_> {
    /// The offsets before the search, and the record that it finds. That may not be committed.
    ///
    /// # Errors
    /// If this broker has no replica that serves `reader`, or the disk or the store fails.
    pub async fn offset_for_time(
        &self,
        reader: Reader,
        query: TimeQuery,
        patience: Patience,
    ) -> Result<(OffsetsView, Option<TimestampLookup>), RecordsError> {
        let is_empty = |row: &DormantReplica| {
            row.log_start() == row.log_end() && self.pointer().is_none_or(|tier| tier.is_empty())
        };
        let holder = self.holder(is_empty).await?;
        let view = holder.offsets(reader)?;
        let RowOrLog::Log(replica) = holder else { return Ok((view, None)) };
        let log = replica.log();
        let found = match query {
            TimeQuery::FirstAt(timestamp) => {
                let local = log.offset_for_timestamp(timestamp).await.map_err(error_of_log)?;
                self.first_in_tier(log, timestamp, patience).await?.or(local)
            }
            TimeQuery::Largest => {
                let local = log.max_timestamp().await.map_err(error_of_log)?;
                let least = local.map_or(Timestamp(0), |(_, timestamp, _)| timestamp);
                self.largest_in_tier(log, least, patience).await?.or(local)
            }
        };
        Ok((view, found))
    }

    async fn first_in_tier(
        &self,
        log: &Log,
        timestamp: Timestamp,
        patience: Patience,
    ) -> Result<Option<TimestampLookup>, RecordsError> {
        let Some(cold) = self.cold_part(log).filter(ColdPart::has_records) else { return Ok(None) };
        let ColdPart { tiers, local_start, .. } = cold;
        let search = |tier: TierRef| async move {
            tiers.remote.offset_for_timestamp(&tier, timestamp, local_start).await
        };
        self.search_tier(tiers, patience, search).await
    }

    /// The tier's first record with its largest timestamp, if that is `least` or more.
    async fn largest_in_tier(
        &self,
        log: &Log,
        least: Timestamp,
        patience: Patience,
    ) -> Result<Option<TimestampLookup>, RecordsError> {
        let Some(cold) = self.cold_part(log).filter(ColdPart::has_records) else { return Ok(None) };
        let ColdPart { tiers, local_start, .. } = cold;
        let search =
            |tier: TierRef| async move { tiers.remote.max_timestamp(&tier, local_start).await };
        let largest = self.search_tier(tiers, patience, search).await?;
        if largest < least { Ok(None) } else { self.first_in_tier(log, largest, patience).await }
    }
}

fn error_of_log(error: ReadError) -> RecordsError {
    match error {
        ReadError::Storage(StorageError::Oversized(_)) => RecordsError::Oversized,
        // The log is being truncated or deleted, so this broker does not lead it.
        ReadError::Changed | ReadError::Deleted => RecordsError::NotLeader,
        error => RecordsError::Unreadable(error.to_string()),
    }
}
