//! Decides when an instance takes part in a rebalance (GATE-23).
//!
//! After a rebalance the group goes on at the committed offsets, so a later commit comes too late.
//! While the owner works on records, the group therefore waits for its commit or its next request
//! for records, as it waits for the next poll of Kafka's consumer.

use std::time::Duration;

use super::{Instance, Source};
use crate::http::error::{Error, Result};

/// What a member does if its group is rebalancing.
#[derive(Clone, Copy)]
pub enum PendingRebalance {
    /// It gives up its partitions, and joins again.
    Join,
    /// It keeps its partitions, and only sends heartbeats.
    Delay,
}

impl Instance {
    /// Keeps the instance in its group between the requests of its owner.
    pub async fn keep_membership(&mut self) -> Result<()> {
        let pending = self.pending_rebalance();
        self.settle_membership(pending, Duration::ZERO).await
    }

    /// A rebalance must wait while the owner has records that are not committed.
    pub(super) fn pending_rebalance(&mut self) -> PendingRebalance {
        self.forget_revoked();
        // The target of a seek is in both maps.
        let mut uncommitted = self.uncommitted.iter();
        let has_records =
            uncommitted.any(|(partition, next)| self.starts.get(partition) != Some(next));
        if has_records || self.is_removed() {
            PendingRebalance::Delay
        } else {
            PendingRebalance::Join
        }
    }

    /// Sends a heartbeat if one is due. A member that joins waits up to `wait` for its partitions.
    pub(super) async fn settle_membership(
        &mut self,
        pending: PendingRebalance,
        wait: Duration,
    ) -> Result<()> {
        let deadline = self.now() + wait;
        self.match_pattern().await?;
        self.note_starts();
        let committed = self.commit_starts().await;
        let clock = &self.client.host().clock;
        match (&mut self.source, pending) {
            (Source::Subscribed(own), PendingRebalance::Join) => {
                own.is_removed = false;
                while !Box::pin(own.member.keep_membership()).await? && clock.now() < deadline {}
            }
            (Source::Subscribed(own), PendingRebalance::Delay) if !own.is_removed => {
                Box::pin(own.member.keep_assignment()).await?;
                own.is_removed = own.member.assignment().1.is_empty();
            }
            _ => {}
        }
        self.forget_revoked();
        self.follow_topics().await?;
        committed
    }

    /// Refuses a commit that comes too late to keep other members from reading the records again.
    pub(super) fn check_membership(&self) -> Result<()> {
        let why = "Nothing was committed: the group has removed this consumer, and reads its \
                   uncommitted records again. Request records to join again.";
        if self.is_removed() { Err(Error::new(40903, why)) } else { Ok(()) }
    }

    fn is_removed(&self) -> bool {
        matches!(&self.source, Source::Subscribed(own) if own.is_removed)
    }
}
