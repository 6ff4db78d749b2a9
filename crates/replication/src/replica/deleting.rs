//! Deleting records for a client (DeleteRecords, KIP-107).

use std::sync::Arc;
use std::time::Duration;

use millrace_model::Offset;
use millrace_model::limits::FULL_DISK_DELETE_WAIT;
use millrace_storage::AppendError;
use tokio::time::Instant;

use super::{LogRef, Replica};
use crate::failure::AppendFailure;
use crate::options::TierStart;
use crate::waiting::Waiter;

/// How long a leader waits for the image with a new start of its tier, before it asks again.
const TIER_START_RETRY: Duration = Duration::from_millis(250);

/// Why records were not deleted, or not on every replica.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeleteFailure {
    /// This broker does not lead, or its log directory has failed.
    #[error(transparent)]
    Leadership(#[from] AppendFailure),
    /// The offset is above the high watermark.
    #[error(
        "cannot increment the log start offset to {to} since it is larger than the high watermark \
         {high_watermark}"
    )]
    OutOfRange {
        /// The offset asked for.
        to: Offset,
        /// What is committed.
        high_watermark: Offset,
    },
    /// The topic is only compacted.
    #[error("records can not be deleted due to the configured policy")]
    Policy,
}

impl Replica {
    /// Moves the log start to `to`, or to the high watermark if that is `None`, and waits until
    /// every live replica has done so durably. Returns the offset before which none of them has
    /// records.
    ///
    /// # Errors
    /// After a timeout or on a full disk, the records may still be deleted.
    pub async fn delete_records(
        self: &Arc<Self>,
        to: Option<Offset>,
        deadline: Instant,
    ) -> Result<Offset, DeleteFailure> {
        let waiter = Waiter::new();
        self.watch(&waiter);
        let (to, mut request) = self.advance_log_start(to)?;
        while let Some(start) = request {
            let moving = async {
                self.shared.link.move_tier_start(start).await;
                let _ = tokio::time::timeout(TIER_START_RETRY, waiter.woken()).await;
            };
            tokio::time::timeout_at(deadline, moving).await.map_err(|_| AppendFailure::TimedOut)?;
            request = self.advance_log_start(Some(to))?.1;
        }
        let (deadline, failure) = if self.log().lacks_space() {
            let soon = self.shared.host.clock.now() + FULL_DISK_DELETE_WAIT;
            (deadline.min(soon), AppendFailure::Log(AppendError::NoSpace))
        } else {
            (deadline, AppendFailure::TimedOut)
        };
        loop {
            let low = {
                let inner = self.lock();
                inner.core.serving().ok_or_else(|| inner.not_leading())?;
                let log = LogRef { log: self.log.get(), synced: inner.synced };
                inner.core.low_watermark(&log)
            };
            match low {
                Some(low) if low >= to => return Ok(low),
                _ if tokio::time::timeout_at(deadline, waiter.woken()).await.is_ok() => {}
                _ => return Err(failure.into()),
            }
        }
    }

    /// Moves the log start of this replica, and returns the requested offset. If the start of a tier
    /// must move first, it returns the request for that too (REPL-22).
    fn advance_log_start(
        self: &Arc<Self>,
        to: Option<Offset>,
    ) -> Result<(Offset, Option<TierStart>), DeleteFailure> {
        self.act(|inner, log, now, fx| {
            let leader_epoch = inner.core.serving().ok_or_else(|| inner.not_leading())?;
            let settings = self.log().settings();
            if settings.compact && !settings.delete {
                return Err(DeleteFailure::Policy);
            }
            let high_watermark = inner.core.high_watermark();
            let to = to.unwrap_or(high_watermark);
            if to > high_watermark {
                return Err(DeleteFailure::OutOfRange { to, high_watermark });
            }
            if let Some(tier) = inner.core.tier().filter(|_| inner.core.log_start() < to) {
                let epoch_before = self.log().epoch_at(to.plus(-1));
                let start =
                    TierStart { id: self.id, leader_epoch, tier: tier.id, start: to, epoch_before };
                return Ok((to, Some(start)));
            }
            self.log().advance_log_start(to);
            inner.core.log_moved(log, now, fx);
            Ok((to, None))
        })
    }
}
