//! Searches that may need the tier: by time, and for the end of a leader epoch.
//!
//! Each takes the answer of the local log, which the caller has asked first. The pointer is read
//! after that, so it covers all that local retention has deleted meanwhile.

use millrace_host::log_limited;
use millrace_model::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp};
use millrace_storage::{Log, TimestampLookup};
use millrace_tier::core::epochs;
use millrace_tier::{TierError, TierRef};
use tokio::time::{Instant, timeout_at};

use super::{Tiers, name_of, tier_of};
use crate::broker::LocalBroker;

/// Whether `tier` was still current after a read of it had first failed at `since`. Else the leader
/// may have replaced the object. If it was, this logs the `error`.
pub fn is_confirmed(node: &LocalBroker, tier: &TierRef, error: &TierError, since: Instant) -> bool {
    let is_fresh = node.session.get().is_some_and(|session| session.metadata_fresh_at() > since);
    let image = node.image();
    if !is_fresh || image.tier(tier.id) != Some(tier.pointer) {
        return false;
    }
    let partition = name_of(&image, tier.id);
    log_limited!(error, partition, partition, %error, "cannot read records of a tier");
    true
}

/// The local start, if the tier has records before it.
fn cold_end(node: &LocalBroker, log: &Log) -> Option<Offset> {
    let local_start = log.bounds().log_start;
    let tier = node.image().tier(log.id())?;
    (tier.log_start(local_start) < local_start).then_some(local_start)
}

impl Tiers {
    /// The partition's first record whose timestamp is `timestamp` or later.
    pub async fn first_at(
        &self,
        (node, log): (&LocalBroker, &Log),
        timestamp: Timestamp,
        local: Option<TimestampLookup>,
        deadline: Instant,
    ) -> Result<Option<TimestampLookup>, ErrorCode> {
        let Some(below) = cold_end(node, log) else { return Ok(local) };
        let remote = &self.remote;
        let search = |tier: TierRef| async move {
            remote.offset_for_timestamp(&tier, timestamp, below).await
        };
        Ok(self.persist(node, log.id(), deadline, search).await?.or(local))
    }

    /// The partition's first record with the largest timestamp.
    pub async fn latest(
        &self,
        (node, log): (&LocalBroker, &Log),
        local: Option<TimestampLookup>,
        deadline: Instant,
    ) -> Result<Option<TimestampLookup>, ErrorCode> {
        let Some(below) = cold_end(node, log) else { return Ok(local) };
        let remote = &self.remote;
        let search = |tier: TierRef| async move { remote.max_timestamp(&tier, below).await };
        let largest = self.persist(node, log.id(), deadline, search).await?;
        if largest < local.map_or(Timestamp(0), |(_, timestamp, _)| timestamp) {
            return Ok(local);
        }
        self.first_at((node, log), largest, local, deadline).await
    }

    /// The largest epoch that is not above `epoch`, and its end.
    pub async fn epoch_end(
        &self,
        (node, log): (&LocalBroker, &Log),
        epoch: LeaderEpoch,
        local: Option<(LeaderEpoch, Offset)>,
        deadline: Instant,
    ) -> Result<Option<(LeaderEpoch, Offset)>, ErrorCode> {
        let is_before_log = |local_start| {
            let first = log.epoch_at(local_start);
            epoch < first || first == LeaderEpoch::NONE
        };
        let ends_in_tier = cold_end(node, log).is_some_and(is_before_log)
            && node.image().tier(log.id()).is_some_and(|tier| epoch < tier.end_epoch);
        if epoch < LeaderEpoch(0) || !ends_in_tier {
            return Ok(local);
        }
        let remote = &self.remote;
        let search = |tier: TierRef| async move {
            let manifest = remote.manifest(&tier).await?;
            Ok(epochs::end_of(&manifest.epochs, epoch, tier.pointer.start))
        };
        Ok(self.persist(node, log.id(), deadline, search).await?.or(local))
    }

    /// Repeats `attempt` with the newest pointer until it succeeds, or cannot.
    async fn persist<T, F: Future<Output = Result<T, TierError>>>(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        deadline: Instant,
        attempt: impl Fn(TierRef) -> F,
    ) -> Result<T, ErrorCode> {
        let attempts = Box::pin(async move {
            let mut lost_since = None;
            loop {
                let tier = tier_of(&node.image(), id).ok_or(ErrorCode::NotLeaderOrFollower)?;
                let error = match attempt(tier.clone()).await {
                    Ok(found) => return Ok(found),
                    Err(TierError::Local(_)) => return Err(ErrorCode::KafkaStorageError),
                    Err(error) => error,
                };
                if error.is_of_object() {
                    let since = *lost_since.get_or_insert_with(|| self.clock.now());
                    if is_confirmed(node, &tier, &error, since) {
                        return Err(ErrorCode::CorruptMessage);
                    }
                }
                tokio::time::sleep(self.times.pause(0)).await;
            }
        });
        timeout_at(deadline, attempts).await.unwrap_or(Err(ErrorCode::RequestTimedOut))
    }
}
