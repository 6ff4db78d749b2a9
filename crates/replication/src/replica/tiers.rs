//! A replica and its tier: following the pointer, and beginning anew at its end (REPL-22 to REPL-24).

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Backoff, log_grouped, log_limited};
use millrace_model::{LeaderEpoch, Offset, Planted, Tier};
use millrace_storage::{History, Log, StorageError};

use super::Replica;
use super::jobs::RETRY;

/// The pauses before a snapshot is fetched again.
const FETCHES: Backoff = Backoff::doubling(Duration::from_millis(100), Duration::from_secs(5));

/// What a leader has that may be due for an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierBacklog {
    /// The epoch in which this broker leads.
    pub leader_epoch: LeaderEpoch,
    /// The first offset of its own log.
    pub local_start: Offset,
    /// The end of the closed segments. A dormant log gives its log end if it may have a closed segment
    /// that is not uploaded, and else its local start.
    pub closed_end: Offset,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// Bytes of all local batches.
    pub bytes: u64,
}

impl Replica {
    /// The pointer of the newest image that the replica has seen, if the partition has a tier.
    pub fn tier(&self) -> Option<Tier> {
        self.lock().core.tier().copied()
    }

    pub(crate) fn tier_backlog(&self) -> Option<TierBacklog> {
        let leader_epoch = self.lock().core.serving()?;
        let log = self.open_log()?;
        let closed_end = log.closed_end();
        let bounds = log.bounds();
        let bytes = log.size_bytes();
        let local_start = bounds.log_start;
        Some(TierBacklog { leader_epoch, local_start, closed_end, log_end: bounds.log_end, bytes })
    }

    /// Drops the records before the start of the tier (REPL-22).
    pub(crate) fn follow_tier_start(self: &Arc<Self>) {
        self.act(|inner, log, now, fx| {
            if let Some(start) = inner.core.start_to_follow() {
                self.log().advance_log_start(start);
                inner.core.log_moved(log, now, fx);
            }
        });
    }

    /// Begins the log anew at the end of the newest pointer, as soon as the store gives the snapshot
    /// (REPL-24). Does nothing if the tier is removed meanwhile.
    pub(super) async fn restart_at_tier(self: &Arc<Self>, log: &Log) -> Result<(), StorageError> {
        let mut backoff = FETCHES;
        while let Some(tier) = self.tier() {
            if !self.is_current() {
                return Err(StorageError::Deleted);
            }
            let mut is_bare = tier.is_empty();
            if Planted::RestartWithoutSnapshot.is_here() {
                is_bare = true;
            }
            let restarted = if is_bare {
                log.restart_at(tier.end).await
            } else {
                match self.fetch_history(tier).await {
                    Ok(history) => log.restart_after(tier.end, Arc::new(history)).await,
                    Err(why) => {
                        log_limited!(warn, self.id, partition = %self.id, why,
                            "this replica cannot start its log after the tiered records without a \
                             producer snapshot from the object store; trying again");
                        backoff.pause().await;
                        continue;
                    }
                }
            };
            if matches!(restarted, Err(StorageError::NoSpace | StorageError::Busy)) {
                tokio::time::sleep(RETRY).await;
                continue;
            }
            let at = tier.end;
            return restarted.inspect(|()| {
                log_grouped!(info, self.id, "the local log starts again after the last tiered record", %at);
            });
        }
        Ok(())
    }

    async fn fetch_history(&self, tier: Tier) -> Result<History, String> {
        let source = self.shared.tier_source.read().clone();
        let source = source.ok_or("this broker has no object store yet")?;
        let fetching = self.shared.stopping.run_until_cancelled(source.snapshot(self.id, tier));
        let snapshot = fetching.await.ok_or("this broker stops")??;
        let last = snapshot.epochs.iter().rfind(|(_, first)| *first < tier.end);
        History::new(&snapshot.producers, last.map_or(tier.end_epoch, |(epoch, _)| *epoch))
    }
}
