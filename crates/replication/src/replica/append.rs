//! Appending as leader, and waiting until batches are committed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_host::HeldWakeups;
use millrace_model::liveness::Contact;
use millrace_model::{BrokerId, LeaderEpoch, Offset, Planted, Timestamp};
use millrace_protocol::batch::restored::RestoredBatches;
use millrace_protocol::batch::{UnvalidatedBatch, ValidBatch};
use millrace_storage::{AppendError, Appended, Log, PreviousBatch};
use tokio::time::Instant;

use super::{LockedReplica, Replica};
use crate::core::Role;
use crate::failure::AppendFailure;

/// The shortest time between two checks of one caller whether the leader is cut off.
const LEAST_WAIT: Duration = Duration::from_millis(10);

/// The acknowledgement that a producer waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// The producer waits for no acknowledgement.
    None,
    /// The leader has made the batch durable.
    Leader,
    /// Every ISR member has made the batch durable.
    All,
}

impl Acks {
    fn waits_for_isr(self) -> bool {
        if Planted::AckFromLeaderAlone.is_here() {
            return false;
        }
        self == Acks::All
    }
}

impl Replica {
    /// Appends a client's batch, and returns its offsets and leader epoch. `previous` is what the
    /// caller knows of the batch before it. It does not wait: call [`Replica::wait_committed`] for
    /// what the client asked for.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append(
        self: &Arc<Self>,
        batch: UnvalidatedBatch,
        acks: Acks,
        previous: PreviousBatch,
    ) -> Result<(Appended, LeaderEpoch), AppendFailure> {
        self.append_when(None, |log, wall| log.validate(batch, wall), acks, previous)
    }

    /// Like [`Replica::append`], for the result of an earlier [`Log::validate`] of this replica's log.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append_validated(
        self: &Arc<Self>,
        batch: Result<ValidBatch, AppendError>,
        acks: Acks,
        previous: PreviousBatch,
    ) -> Result<(Appended, LeaderEpoch), AppendFailure> {
        self.append_when(None, |_, wall| Ok(batch?.appended_at(wall)), acks, previous)
    }

    /// Like [`Replica::append`], for a batch that a later leader epoch may forbid.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append_while(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        batch: UnvalidatedBatch,
        acks: Acks,
        previous: PreviousBatch,
    ) -> Result<(Appended, LeaderEpoch), AppendFailure> {
        self.append_when(Some(epoch), |log, wall| log.validate(batch, wall), acks, previous)
    }

    /// Appends a batch in one leadership only: for a caller that knows the log up to its end and
    /// appends what follows from that. Sequences are not checked.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append_in(
        self: &Arc<Self>,
        epoch: LeaderEpoch,
        batch: UnvalidatedBatch,
        acks: Acks,
    ) -> Result<Appended, AppendFailure> {
        let validate = |log: &Log, wall| log.validate(batch, wall);
        Ok(self.append_when(Some(epoch), validate, acks, PreviousBatch::Unnumbered)?.0)
    }

    /// Appends the batches of a backup at their own offsets, under the conditions of acks=all.
    ///
    /// # Errors
    /// Nothing is appended then.
    pub fn append_restored(
        self: &Arc<Self>,
        batches: RestoredBatches,
    ) -> Result<(Appended, LeaderEpoch), AppendFailure> {
        self.act(|inner, log, now, fx| {
            let epoch = self.may_append(inner, Acks::All)?;
            let appended = self.log().append_restored(batches, epoch)?;
            inner.core.log_moved(log, now, fx);
            Ok((appended, epoch))
        })
    }

    /// Refuses all appends in a leader epoch whose log the next leadership may replace (TIER-20). `None` ends that.
    pub fn refuse_appends_in(&self, epoch: Option<LeaderEpoch>) {
        self.lock().closed_epoch = epoch;
    }

    fn append_when(
        self: &Arc<Self>,
        only_in: Option<LeaderEpoch>,
        validate: impl FnOnce(&Log, Timestamp) -> Result<ValidBatch, AppendError>,
        acks: Acks,
        previous: PreviousBatch,
    ) -> Result<(Appended, LeaderEpoch), AppendFailure> {
        // The checksum takes longer than all that follows, so it is verified outside of the lock.
        // An error about leadership takes precedence over an error about the batch.
        let wall = self.shared.host.clock.wall();
        let Some(opened) = self.open_log() else {
            return Err(self.lock().not_leading());
        };
        let batch = validate(opened, wall);
        let _wakeups = HeldWakeups::begin();
        self.act(|inner, log, now, fx| {
            let epoch = self.may_append(inner, acks)?;
            if only_in.is_some_and(|wanted| wanted != epoch) {
                return Err(AppendFailure::NotLeader);
            }
            if only_in.is_none() && self.ends_without_successor(inner) {
                return Err(AppendFailure::NotLeader);
            }
            let appended = opened.append_as_leader(batch?, epoch, wall, previous)?;
            if !appended.duplicate {
                inner.core.log_moved(log, now, fx);
            }
            Ok((appended, epoch))
        })
    }

    /// Checks that this broker leads (REPL-1), and that the ISR is large enough for acks=all.
    pub(super) fn may_append(
        &self,
        inner: &LockedReplica,
        acks: Acks,
    ) -> Result<LeaderEpoch, AppendFailure> {
        let Some(epoch) = inner.core.serving() else {
            let waits = inner.core.role() == Role::Leader { serving: false };
            if waits && self.log.get().is_some_and(|log| log.lacks_space()) {
                // The log cannot be made durable before there is space, and no other broker leads.
                return Err(AppendFailure::Log(AppendError::NoSpace));
            }
            return Err(inner.not_leading());
        };
        // With acks=all, a batch is acknowledged only if the high watermark passes it. Acks=1 needs
        // no other replica, so a successor must be ruled out.
        let refuses = match acks {
            Acks::All => self.is_isolated(inner),
            Acks::Leader | Acks::None => self.may_have_successor(inner),
        };
        if refuses || inner.closed_epoch == Some(epoch) {
            return Err(AppendFailure::NotLeader);
        }
        let (isr, min) = inner.core.isr_and_min();
        if acks == Acks::All && isr < min {
            return Err(AppendFailure::NotEnoughReplicas { isr, min });
        }
        // In a hand-over this batch could not be acknowledged. A refusal lets its retry double nothing.
        if self.acks_in_force(inner, acks) == Acks::All && isr < min {
            return Err(AppendFailure::NotLeader);
        }
        Ok(epoch)
    }

    /// Whether another broker may have been elected: for a session this broker's metadata was
    /// stale, and it lags behind the controller or another ISR member has no recent answer.
    /// It takes no further batch with acks=1 or acks=0 then (REPL-1).
    pub fn is_cut_off(&self) -> bool {
        self.may_have_successor(&self.lock())
    }

    /// The latest moment at which no other broker can have led; `None` if none is known, or if this broker
    /// does not serve in `epoch`. While this broker's metadata is fresh, that is now.
    pub fn led_alone_at(&self, epoch: LeaderEpoch) -> Option<Instant> {
        let inner = self.lock();
        // The leadership may have ended since the caller checked it. A follower has no contact to lose.
        inner.core.serving().filter(|serving| *serving == epoch)?;
        let now = self.shared.host.clock.now();
        if self.contact_lost(&inner, None) { self.followed_by_all_at(&inner) } else { Some(now) }
    }

    /// When the newest message was sent that all other members of the maximal ISR have answered.
    fn followed_by_all_at(&self, inner: &LockedReplica) -> Option<Instant> {
        let others = inner.core.others_maybe_in_sync();
        let followed = others.map(|id| inner.confirmed_at(id)).min().flatten();
        // Answers on a stream rule out a fence, but not the election that a missing image may hold.
        followed.filter(|_| !self.shared.link.lags_behind())
    }

    fn may_have_successor(&self, inner: &LockedReplica) -> bool {
        if !self.contact_lost(inner, None) {
            return false;
        }
        let until =
            self.followed_by_all_at(inner).map(|at| at + self.shared.settings.answers_last());
        until.is_none_or(|until| until <= self.shared.host.clock.now())
    }

    /// Whether for a session this broker's metadata was stale, and no other ISR member answered.
    /// Its callers then get an error, so that they look for another leader.
    fn is_isolated(&self, inner: &LockedReplica) -> bool {
        self.contact_lost(inner, inner.latest_confirmation())
    }

    fn contact_lost(&self, inner: &LockedReplica, followed: Option<Instant>) -> bool {
        let timeout = self.shared.settings.session_timeout;
        let core = &inner.core;
        (core.has_possible_successor() || core.others_maybe_in_sync().next().is_some())
            && self.contact(followed).is_dead(timeout, self.shared.host.clock.now())
    }

    /// This leader's contact with the cluster. Fresh metadata confirms it, and so do followers that
    /// answered a message sent at `followed`.
    fn contact(&self, followed: Option<Instant>) -> Contact<Instant> {
        let fresh_at = self.shared.link.metadata_fresh_at();
        Contact::new(followed.map_or(fresh_at, |followed| followed.max(fresh_at)))
    }

    /// Waits until everything up to `last`, appended in the leader epoch `epoch`, is acknowledged
    /// as `acks` demands. A leader that is cut off meanwhile returns an error, so that its callers
    /// look for another one. If another broker has taken over, the batches are acknowledged if it
    /// has committed them (REPL-4).
    ///
    /// # Errors
    /// The batches may still be committed.
    pub async fn wait_committed(
        &self,
        last: Offset,
        epoch: LeaderEpoch,
        acks: Acks,
        deadline: Instant,
    ) -> Result<(), AppendFailure> {
        let needed = last.next();
        let waited = self.wait_as_leader(needed, epoch, acks, deadline).await;
        if matches!(waited, Err(AppendFailure::NotLeader)) {
            let inherited = tokio::time::timeout_at(deadline, self.is_inherited(needed, epoch));
            if Box::pin(inherited).await == Ok(true) {
                return Ok(());
            }
        }
        waited
    }

    /// Waits until the ISR has the batches that this leader acknowledged with acks=1. Returns
    /// whether it still leads with such batches above the high watermark.
    pub(crate) async fn wait_until_copied(&self, deadline: Instant) -> bool {
        let Some((epoch, end)) = self.lock().acknowledged_alone else { return false };
        let waited = self.wait_as_leader(end, epoch, Acks::All, deadline).await;
        waited.is_err() && self.lock().tenures.leads_since(epoch)
    }

    /// Whether this leadership is about to end, and no successor can say which batches are committed.
    /// A producer would write a batch again that waits for the disk at that moment (REPL-4).
    fn ends_without_successor(&self, inner: &LockedReplica) -> bool {
        self.shared.handing_over.load(Ordering::Relaxed) && !inner.core.has_possible_successor()
    }

    /// Waits until a leader that ends without a successor has committed the batches that it took.
    pub(crate) async fn wait_for_last_batches(&self, deadline: Instant) {
        let (end, epoch) = {
            let inner = self.lock();
            let (isr, min) = inner.core.isr_and_min();
            let can_commit = isr >= min && self.ends_without_successor(&inner);
            let Some(epoch) = inner.core.serving().filter(|_| can_commit) else { return };
            (self.log().bounds().log_end, epoch)
        };
        // After an error the producers get one too, and decide for themselves.
        let _ = self.wait_as_leader(end, epoch, Acks::All, deadline).await;
    }

    /// What a caller that asked for `acks` must wait for. The caller holds the replica's lock, so a
    /// hand-over either sees an acknowledgement of acks=1 or prevents it.
    fn acks_in_force(&self, inner: &LockedReplica, acks: Acks) -> Acks {
        if acks != Acks::Leader {
            return acks;
        }
        // A slow leader whose ISR is too small keeps its leadership, and could commit nothing.
        let can_commit =
            || inner.core.others_maybe_in_sync().count() + 1 >= inner.core.isr_and_min().1;
        let hands_over = self.shared.handing_over.load(Ordering::Relaxed)
            || (self.shared.is_slow.load(Ordering::Relaxed) && can_commit());
        if hands_over { Acks::All } else { acks }
    }

    async fn wait_as_leader(
        &self,
        needed: Offset,
        epoch: LeaderEpoch,
        acks: Acks,
        deadline: Instant,
    ) -> Result<(), AppendFailure> {
        // Nearly every wait ends before the first check.
        let mut next_check = self.shared.host.clock.now() + self.shared.settings.session_timeout;
        loop {
            let woken = {
                let mut inner = self.lock();
                let acks = self.acks_in_force(&inner, acks);
                if inner.acknowledge(needed, epoch, acks)? {
                    return Ok(());
                }
                let queue =
                    if acks.waits_for_isr() { &mut inner.commits } else { &mut inner.durables };
                queue.wait_for(needed)
            };
            if tokio::time::timeout_at(deadline.min(next_check), woken).await.is_ok() {
                continue;
            }
            let mut inner = self.lock();
            if deadline <= next_check {
                let acks = self.acks_in_force(&inner, acks);
                let in_time = inner.acknowledge(needed, epoch, acks)?;
                return if in_time { Ok(()) } else { Err(inner.timed_out(acks)) };
            }
            if self.is_isolated(&inner) {
                return Err(AppendFailure::NotLeader);
            }
            let contact = self.contact(inner.latest_confirmation());
            let until = contact.expires_at(self.shared.settings.session_timeout);
            next_check = until.max(next_check) + LEAST_WAIT;
        }
    }
}

impl LockedReplica {
    /// When the newest message was sent that this follower has answered.
    fn confirmed_at(&self, follower: BrokerId) -> Option<Instant> {
        self.route(follower)?.stream.confirmed_at()
    }

    fn latest_confirmation(&self) -> Option<Instant> {
        let others = self.core.others_maybe_in_sync();
        others.filter_map(|id| self.confirmed_at(id)).max()
    }

    pub(super) fn not_leading(&self) -> AppendFailure {
        match self.core.role() {
            Role::Offline => AppendFailure::Offline,
            _ => AppendFailure::NotLeader,
        }
    }

    fn is_acknowledged(
        &self,
        needed: Offset,
        epoch: LeaderEpoch,
        acks: Acks,
    ) -> Result<bool, AppendFailure> {
        let still_leads = self.tenures.leads_since(epoch);
        let mut serves = still_leads && self.core.serving().is_some();
        if Planted::NoEpochCheck.is_here() {
            serves = true;
        }
        match acks {
            Acks::None => Ok(true),
            // The leader prepares its next epoch.
            _ if !serves && still_leads && self.core.epoch() > epoch => Ok(false),
            _ if !serves => Err(self.not_leading()),
            _ if acks.waits_for_isr() => Ok(self.core.high_watermark() >= needed),
            _ => Ok(self.core.bounds().durable_end >= needed),
        }
    }

    /// Like [`LockedReplica::is_acknowledged`], and notes what only this replica is known to have.
    fn acknowledge(
        &mut self,
        needed: Offset,
        epoch: LeaderEpoch,
        acks: Acks,
    ) -> Result<bool, AppendFailure> {
        let acknowledged = self.is_acknowledged(needed, epoch, acks)?;
        if acknowledged && acks == Acks::Leader {
            self.acknowledged_alone = self.acknowledged_alone.max(Some((epoch, needed)));
        }
        Ok(acknowledged)
    }

    fn timed_out(&self, acks: Acks) -> AppendFailure {
        let (isr, min) = self.core.isr_and_min();
        if acks == Acks::All && isr < min {
            return AppendFailure::NotEnoughReplicasAfterAppend { isr, min };
        }
        AppendFailure::TimedOut
    }
}
