//! Opening and ending transactions as leader, and the last stable offset.
//!
//! The log orders the transactions of a producer within one leader epoch. So a coordinator's
//! message counts only in the leader epoch that it was meant for. The rules are numbered as in
//! `coordinator/TRANSACTIONS.md`.

use std::sync::Arc;

use millrace_model::{LeaderEpoch, Offset, Planted, ProducerEpoch, ProducerId};
use millrace_storage::{Appended, Joined, Marker};
use tokio::time::Instant;

use super::{Acks, Replica};
use crate::failure::AppendFailure;

impl Replica {
    /// The current leader epoch, if a batch of this producer would open a transaction. The caller
    /// then asks the coordinator and calls [`Replica::join`] (TXN-11). `None` if the transaction is
    /// open, or the batch will be refused in any case.
    pub fn must_join(&self, producer: ProducerId, epoch: ProducerEpoch) -> Option<LeaderEpoch> {
        self.lock().core.serving().filter(|_| self.log().must_join(producer, epoch))
    }

    /// Accepts the batches of a transaction, for which the coordinator was asked in the leader epoch
    /// `asked_in` (TXN-12).
    ///
    /// # Errors
    /// If that epoch or the transaction has ended, or the coordinator was deposed.
    pub fn join(&self, asked_in: LeaderEpoch, joined: Joined) -> Result<(), AppendFailure> {
        let inner = self.lock();
        if Planted::JoinedInAnyEpoch.is_here() && inner.core.serving().is_some() {
            return Ok(self.log().join(joined)?);
        }
        match inner.core.serving() {
            Some(epoch) if epoch == asked_in => Ok(self.log().join(joined)?),
            _ => Err(inner.not_leading()),
        }
    }

    /// Appends a marker in the leader epoch `epoch` only (TXN-14 and TXN-15). The result is a duplicate
    /// if the transaction has ended already. Call [`Replica::wait_marker_committed`] in both cases.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append_marker(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        marker: Marker,
    ) -> Result<Appended, AppendFailure> {
        self.act(|inner, log, now, fx| {
            let current = self.may_append(inner, Acks::All)?;
            let mut is_other_epoch = current != epoch;
            if Planted::EndInAnyEpoch.is_here() {
                is_other_epoch = false;
            }
            if is_other_epoch {
                return Err(AppendFailure::NotLeader);
            }
            let appended = self.log().append_marker(marker, current)?;
            if !appended.duplicate {
                inner.core.log_moved(log, now, fx);
            }
            Ok(appended)
        })
    }

    /// Waits until no leader change can truncate the marker at `last` (TXN-16).
    ///
    /// # Errors
    /// The marker stays appended, and may still be committed.
    pub async fn wait_marker_committed(
        &self,
        last: Offset,
        epoch: LeaderEpoch,
        deadline: Instant,
    ) -> Result<(), AppendFailure> {
        let mut acks = Acks::All;
        if Planted::EndedBeforeCommit.is_here() {
            acks = Acks::None;
        }
        self.wait_committed(last, epoch, acks, deadline).await
    }

    /// Where the oldest transaction without a committed marker begins. Read it under the lock, since
    /// it changes with the high watermark.
    pub(super) fn first_unstable(&self) -> Option<Offset> {
        self.log.get()?.first_unstable()
    }
}
