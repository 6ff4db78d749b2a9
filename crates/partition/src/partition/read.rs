//! Reads batches (TIER-13 to TIER-16).
//!
//! A read is planned first, so that its caller can reserve memory. A consumer's read of a tier looks
//! into the cache, and never waits. Its request waits for the downloads as for new records.

use bytes::Bytes;
use millrace_model::limits::MAX_WAKES_OF_A_REQUEST;
use millrace_model::{LeaderEpoch, Offset, Tier};
use millrace_replication::{
    FetchIsolation, OffsetsView, ReadFailure, ReadRequest, ReadResult, Replica,
};
use millrace_storage::{AbortedTransaction, ReadPlan};
use millrace_tier::limits::MEMORY_RETRY;
use millrace_tier::{ColdRead, ColdRequest, Pending, TierRef};

use super::cold::{error_of_tier, without_erased};
use super::{Partition, Reader, RowOrLog};
use crate::error::RecordsError;
use crate::tiers::{Tiers, with_pointer};

/// How many more replicas one request may wake.
pub struct WakeBudget(usize);

impl Default for WakeBudget {
    fn default() -> WakeBudget {
        WakeBudget(MAX_WAKES_OF_A_REQUEST)
    }
}

/// A planned read.
pub struct PlannedRead<'a> {
    /// How to get the batches.
    pub records: RecordsPlan<'a>,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The log start that clients see.
    pub log_start: Offset,
    /// As [`ReadResult::diverging`].
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

/// How to get the batches of a read.
pub enum RecordsPlan<'a> {
    /// They are in memory or on the disk. The plan is empty if there are none.
    Local(ReadPlan),
    /// They are in the store.
    Cold(Box<ColdPlan<'a>>),
}

/// A read of records that only the store has.
pub struct ColdPlan<'a> {
    partition: Partition<'a>,
    replica: &'a Replica,
    pointer: Tier,
    request: ReadRequest,
    /// The reader's limit.
    upper: Offset,
}

/// What the store has for a read at this moment. No batch has an erased record.
pub enum ColdRecords {
    /// Batches, and the aborted transactions in them if the reader ends at the last stable offset.
    Batches(Vec<Bytes>, Vec<AbortedTransaction>),
    /// As [`ReadResult::diverging`].
    Diverging(LeaderEpoch, Offset),
    /// The batches are not there yet.
    Pending(Pending),
}

impl<'a> Partition<'a> {
    /// Answers a consumer of a dormant replica with the offsets alone. `None` if the replica is not
    /// dormant, or has begun to wake because the consumer needs its records. Once `wakes` is spent, such a
    /// consumer gets only the offsets too, as from a response that is full.
    ///
    /// `last_fetched_epoch` is that of the consumer's record before `from`, if it knows that.
    pub fn read_without_log(
        &self,
        reader: Reader,
        from: Offset,
        last_fetched_epoch: Option<LeaderEpoch>,
        wakes: &mut WakeBudget,
    ) -> Option<Result<OffsetsView, RecordsError>> {
        let replicas = &self.all.node.replicas;
        let row = replicas.dormant(self.id)?;
        let offsets = RowOrLog::Row(row).offsets(reader);
        if offsets.is_ok() && !row.ends_at(from, last_fetched_epoch) && wakes.0 > 0 {
            wakes.0 -= 1;
            replicas.wake(self.id);
            return None;
        }
        Some(offsets)
    }

    /// Plans a read of this partition's `replica`. It waits for nothing.
    ///
    /// # Errors
    /// See [`ReadFailure`].
    pub fn read(
        &self,
        replica: &'a Replica,
        request: &ReadRequest,
    ) -> Result<PlannedRead<'a>, ReadFailure> {
        let ReadResult { plan, high_watermark, last_stable, log_start, cold, diverging } =
            replica.read(request)?;
        let records = cold.map_or(RecordsPlan::Local(plan), |pointer| {
            let is_stable = request.upper == FetchIsolation::LastStable;
            let upper = if is_stable { last_stable } else { high_watermark };
            let request = *request;
            RecordsPlan::Cold(Box::new(ColdPlan {
                partition: *self,
                replica,
                pointer,
                request,
                upper,
            }))
        });
        Ok(PlannedRead { records, high_watermark, last_stable, log_start, diverging })
    }

    /// The batch with the offset `from`, or the next one; `None` if the log start has passed the offset.
    /// The caller knows that the record is committed, and leads `replica` in `epoch`.
    ///
    /// # Errors
    /// If the replica no longer leads in that epoch, or the disk or the store fails.
    pub async fn batch_at(
        &self,
        replica: &'a Replica,
        epoch: LeaderEpoch,
        from: Offset,
    ) -> Result<Option<Bytes>, RecordsError> {
        let request = ReadRequest::of_one_batch(from, epoch);
        let plan = match self.read(replica, &request).map(|read| read.records) {
            Ok(RecordsPlan::Local(plan)) => plan,
            Ok(RecordsPlan::Cold(plan)) => return plan.wait_for_first().await,
            Err(ReadFailure::OutOfRange { log_start, .. }) if from < log_start => return Ok(None),
            Err(failure) => return Err(failure.into()),
        };
        let parts = plan.load_verified(&self.all.node.host.tasks).await;
        let parts = parts.map_err(|error| RecordsError::Unreadable(error.to_string()))?;
        // A read that runs into damage elsewhere in the segment finds nothing, though the record is there.
        let first = parts.into_iter().next().filter(|batch| !batch.is_empty());
        first.map(Some).ok_or_else(|| RecordsError::Unreadable("the log gave no batch".to_owned()))
    }
}

impl ColdPlan<'_> {
    /// When a reader that has no memory for the batches should ask again.
    pub fn later(&self) -> Pending {
        Pending::Until(self.partition.all.node.host.clock.now() + MEMORY_RETRY)
    }

    /// Takes up to `max_bytes` from the cache, and starts the downloads of what that lacks. A reader without
    /// free memory passes `None`, and learns when to ask again.
    ///
    /// # Errors
    /// If the store fails. No error says that the offset is out of range, which would reset a consumer.
    pub fn load(&self, max_bytes: Option<usize>) -> Result<ColdRecords, RecordsError> {
        let ColdPlan { partition, replica, request, .. } = self;
        let (tiers, tier) = self.tier()?;
        // The replica must not fall asleep under its reader.
        partition.all.node.replicas.used(partition.id);
        let Some(max_bytes) = max_bytes else { return Ok(ColdRecords::Pending(self.later())) };
        let wanted = ColdRequest {
            from: request.from,
            upper: self.upper,
            local_start: replica.log().bounds().log_start,
            max_bytes,
            at_least_one: request.at_least_one,
            read_committed: request.upper == FetchIsolation::LastStable,
            last_fetched_epoch: request.last_fetched_epoch,
        };
        match tiers.remote.read(&tier, &wanted) {
            ColdRead::Batches(parts, aborted) => {
                let filter = without_erased(replica.log());
                Ok(ColdRecords::Batches(parts.into_iter().map(&*filter).collect(), aborted))
            }
            ColdRead::Diverging(epoch, end) => Ok(ColdRecords::Diverging(epoch, end)),
            ColdRead::Pending(pending) => Ok(ColdRecords::Pending(pending)),
            ColdRead::Failed(failure)
                if failure.error.is_of_object()
                    && !partition.is_confirmed(&tier, &failure.error, failure.since) =>
            {
                Ok(ColdRecords::Pending(self.later()))
            }
            ColdRead::Failed(failure) => Err(error_of_tier(&failure.error)),
            ColdRead::Beyond => {
                Err(RecordsError::Unreadable("the tier ends before this offset".to_owned()))
            }
        }
    }

    /// Downloads the first batch, in one attempt.
    async fn wait_for_first(&self) -> Result<Option<Bytes>, RecordsError> {
        let (tiers, tier) = self.tier()?;
        let batch = Box::pin(tiers.remote.batch_at(&tier, self.request.from)).await;
        let batch = batch.map_err(|error| error_of_tier(&error))?;
        Ok(batch.map(&*without_erased(self.replica.log())))
    }

    fn tier(&self) -> Result<(&Tiers, TierRef), RecordsError> {
        let Partition { all, id } = self.partition;
        let lacks = |why: &str| RecordsError::Unreadable(why.to_owned());
        let tiers = all.tiers.as_ref().ok_or_else(|| lacks("this broker has no object store"))?;
        let tier = with_pointer(&all.node.image(), id, self.pointer);
        Ok((tiers, tier.ok_or_else(|| lacks("the topic was deleted"))?))
    }
}
