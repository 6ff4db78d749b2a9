//! Decides when an instance takes part in a rebalance (GATE-23).
//!
//! After a rebalance the group goes on at the committed offsets, so a later commit comes too late.
//! The group therefore waits for the commit, but only for a while after the answer with the records,
//! because the owner may have gone. A commit that comes after the rebalance fails.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_client::{OffsetNotes, TopicPartition};
use millrace_model::Offset;

use super::{Instance, Source};
use crate::http::error::{Error, Result};
use crate::http::limits::{AUTOMATIC_COMMIT_WAIT, COMMIT_WAIT};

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

    /// Commits, unless that is too late to keep the group from reading the records again.
    pub async fn commit_for_owner(
        &mut self,
        given: Option<BTreeMap<TopicPartition, Offset>>,
        notes: &OffsetNotes,
    ) -> Result<()> {
        self.forget_revoked();
        if matches!(&self.source, Source::Subscribed(own) if own.has_lost_records) {
            let why = "Nothing was committed: the group has rebalanced, and reads this consumer's \
                       uncommitted records again. Request records to continue.";
            return Err(Error::new(40903, why));
        }
        self.commit(given, notes).await
    }

    /// Notes that the owner gets an answer to a request for records.
    pub(super) fn note_answer(&mut self) {
        let now = self.now();
        if let Source::Subscribed(own) = &mut self.source {
            own.answered_at = now;
            own.has_lost_records = false;
        }
    }

    /// A rebalance waits while the owner is likely to commit records.
    pub(super) fn pending_rebalance(&mut self) -> PendingRebalance {
        self.forget_revoked();
        let wait =
            if self.options.commits_automatically { AUTOMATIC_COMMIT_WAIT } else { COMMIT_WAIT };
        let is_recent =
            matches!(&self.source, Source::Subscribed(own) if self.now() < own.answered_at + wait);
        if is_recent && self.has_uncommitted_records() {
            PendingRebalance::Delay
        } else {
            PendingRebalance::Join
        }
    }

    pub(super) fn has_uncommitted_records(&self) -> bool {
        // The target of a seek is in both maps.
        self.uncommitted.iter().any(|(partition, next)| self.starts.get(partition) != Some(next))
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
                while !Box::pin(own.member.keep_membership()).await? && clock.now() < deadline {}
            }
            (Source::Subscribed(own), PendingRebalance::Delay) => {
                Box::pin(own.member.keep_assignment()).await?;
            }
            _ => {}
        }
        self.forget_revoked();
        self.follow_topics().await?;
        committed
    }
}
