//! The records that only a partition's tier has.

use std::sync::Arc;

use millrace_host::log_limited;
use millrace_model::{Offset, Tier};
use millrace_storage::Log;
use millrace_tier::{ReadFilter, TierError, TierRef};
use tokio::time::{Instant, timeout_at};

use super::{Partition, Patience};
use crate::error::RecordsError;
use crate::tiers::{Tiers, name_of, tier_of};

/// A tier, and where the local log continues it.
pub(super) struct ColdPart<'a> {
    pub(super) tiers: &'a Tiers,
    pub(super) pointer: Tier,
    pub(super) local_start: Offset,
}

impl ColdPart<'_> {
    /// The log start that clients see.
    pub(super) fn log_start(&self) -> Offset {
        self.pointer.log_start(self.local_start)
    }

    /// Whether the tier has records before the local log.
    pub(super) fn has_records(&self) -> bool {
        self.log_start() < self.local_start
    }
}

/// Leaves out the records that open orders erase from `log`. The leader may not have rewritten the tier yet.
pub(super) fn without_erased(log: &Arc<Log>) -> ReadFilter {
    let log = log.clone();
    Arc::new(move |batches| log.without_erased(batches))
}

pub(super) fn error_of_tier(error: &TierError) -> RecordsError {
    if error.is_of_object() {
        RecordsError::Damaged(error.to_string())
    } else {
        RecordsError::Unreadable(error.to_string())
    }
}

impl<'a> Partition<'a> {
    /// The pointer in the newest image, if this broker has a store.
    pub(super) fn pointer(&self) -> Option<Tier> {
        self.all.tiers.as_ref()?;
        self.all.node.image().tier(self.id)
    }

    /// The tier before `log`. Ask the log first: this covers all that local retention has deleted since.
    pub(super) fn cold_part(&self, log: &Log) -> Option<ColdPart<'a>> {
        self.all.tiers.as_ref()?;
        self.cold_part_before(log.bounds().log_start)
    }

    /// The tier before a local start that was read earlier.
    pub(super) fn cold_part_before(&self, local_start: Offset) -> Option<ColdPart<'a>> {
        let tiers = self.all.tiers.as_ref()?;
        Some(ColdPart { tiers, pointer: self.pointer()?, local_start })
    }

    /// Whether `tier` was still current after a read of it had first failed at `since`. Else the leader
    /// may have replaced the object. If it was, this logs the `error`.
    pub(super) fn is_confirmed(&self, tier: &TierRef, error: &TierError, since: Instant) -> bool {
        let node = &self.all.node;
        let session = node.session.get();
        let is_fresh = session.is_some_and(|session| session.metadata_fresh_at() > since);
        let image = node.image();
        if !is_fresh || image.tier(tier.id) != Some(tier.pointer) {
            return false;
        }
        let partition = name_of(&image, tier.id);
        log_limited!(error, partition, partition, %error, "cannot read records of a tier");
        true
    }

    /// Repeats `attempt` with the newest pointer until it succeeds, or cannot.
    pub(super) async fn search_tier<T, F: Future<Output = Result<T, TierError>>>(
        &self,
        tiers: &Tiers,
        patience: Patience,
        attempt: impl Fn(TierRef) -> F,
    ) -> Result<T, RecordsError> {
        let node = &self.all.node;
        let attempts = Box::pin(async move {
            let mut lost_since = None;
            loop {
                let tier = tier_of(&node.image(), self.id).ok_or(RecordsError::NotLeader)?;
                let error = match attempt(tier.clone()).await {
                    Ok(found) => return Ok(found),
                    Err(error) => error,
                };
                let is_final = matches!(patience, Patience::OneAttempt)
                    || matches!(error, TierError::Local(_))
                    || error.is_of_object() && {
                        let since = *lost_since.get_or_insert_with(|| node.host.clock.now());
                        self.is_confirmed(&tier, &error, since)
                    };
                if is_final {
                    return Err(error_of_tier(&error));
                }
                tokio::time::sleep(tiers.times.pause(0)).await;
            }
        });
        match patience {
            Patience::OneAttempt => attempts.await,
            Patience::Until(deadline) => {
                timeout_at(deadline, attempts).await.unwrap_or(Err(RecordsError::TimedOut))
            }
        }
    }
}
