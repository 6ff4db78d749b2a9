//! Searches by time, through tier and log.

use millrace_model::{PartitionId, Timestamp};
use millrace_replication::{DormantReplica, OffsetsView};
use millrace_storage::{ReadError, StorageError, TimestampLookup};
use millrace_tier::TierRef;

use super::cold::ColdPart;
use super::{Partition, Partitions, Patience, Reader, RowOrLog};
use crate::error::RecordsError;

/// Which record a search by time finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimeQuery {
    /// The first one with this timestamp or a later one.
    FirstAt(Timestamp),
    /// The first one with the largest timestamp (KIP-734).
    Largest,
}

impl TimeQuery {
    /// Whether the log of a dormant replica may have the record.
    fn needs_log(self, row: &DormantReplica) -> bool {
        row.may_reach(match self {
            TimeQuery::FirstAt(timestamp) => timestamp,
            TimeQuery::Largest => Timestamp(i64::MIN),
        })
    }
}

impl Partitions {
    /// Begins to wake the first dormant replicas that these searches need, so that they share a sync.
    pub fn wake_for_searches(&self, searches: impl IntoIterator<Item = (PartitionId, TimeQuery)>) {
        let needs_log = |(id, query): &(PartitionId, TimeQuery)| {
            self.node.replicas.dormant(*id).is_some_and(|row| query.needs_log(&row))
        };
        let ids = searches.into_iter().filter(needs_log).map(|(id, _)| id);
        self.wake_needed(ids, Reader::OF_ANY_REPLICA);
    }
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
        let holder = self.holder(|row| !query.needs_log(row)).await?;
        let view = holder.offsets(reader)?;
        let local = match (&holder, query) {
            (RowOrLog::Row(_), _) => Ok(None),
            (RowOrLog::Log(replica), TimeQuery::FirstAt(timestamp)) => {
                replica.log().offset_for_timestamp(timestamp).await
            }
            (RowOrLog::Log(replica), TimeQuery::Largest) => replica.log().max_timestamp().await,
        };
        let local = local.map_err(error_of_log)?;
        let cold = match &holder {
            RowOrLog::Row(_) => self.cold_part_before(view.local_start),
            RowOrLog::Log(replica) => self.cold_part(replica.log()),
        };
        let Some(cold) = cold.filter(ColdPart::has_records) else { return Ok((view, local)) };
        let tiered = match query {
            TimeQuery::FirstAt(timestamp) => self.first_in_tier(&cold, timestamp, patience).await?,
            TimeQuery::Largest => {
                let least = local.map_or(Timestamp(0), |(_, timestamp, _)| timestamp);
                self.largest_in_tier(&cold, least, patience).await?
            }
        };
        Ok((view, tiered.or(local)))
    }

    async fn first_in_tier(
        &self,
        cold: &ColdPart<'_>,
        timestamp: Timestamp,
        patience: Patience,
    ) -> Result<Option<TimestampLookup>, RecordsError> {
        let ColdPart { tiers, local_start, .. } = *cold;
        let search = |tier: TierRef| async move {
            tiers.remote.offset_for_timestamp(&tier, timestamp, local_start).await
        };
        self.search_tier(tiers, patience, search).await
    }

    /// The tier's first record with its largest timestamp, if that is `least` or more.
    async fn largest_in_tier(
        &self,
        cold: &ColdPart<'_>,
        least: Timestamp,
        patience: Patience,
    ) -> Result<Option<TimestampLookup>, RecordsError> {
        let ColdPart { tiers, local_start, .. } = *cold;
        let search =
            |tier: TierRef| async move { tiers.remote.max_timestamp(&tier, local_start).await };
        let largest = self.search_tier(tiers, patience, search).await?;
        if largest < least { Ok(None) } else { self.first_in_tier(cold, largest, patience).await }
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
