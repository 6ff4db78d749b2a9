//! Jobs that wait for the disk: opening, truncating, making durable, deleting.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Backoff, log_grouped};
use millrace_model::limits::{LEAST_EPOCH_JUMP, SET_ASIDE_SPACE_WAIT};
use millrace_model::{Durability, LeaderEpoch, Offset};
use millrace_storage::{Log, LossCause, StorageError, Stray, StrayReason};

use super::Replica;
use crate::core::Job;
use crate::shared::dormancy::WakeReason;

/// The delay before a job is tried again on a full disk.
pub(super) const RETRY: Duration = Duration::from_millis(500);

/// The delay before looking again whether another directory of the same name is gone.
const OCCUPIED_RETRY: Duration = Duration::from_millis(50);

/// The pauses before a follower joins its leader again.
const JOINS: Backoff = Backoff::doubling(Duration::from_millis(10), Duration::from_millis(320));

impl Replica {
    /// Opens or creates the log. A log that the store found at its start is open already.
    pub(crate) fn open(self: &Arc<Self>) {
        if !self.shared.is_deleting(self.id)
            && let Some(log) = self.shared.store.log(self.id)
            && !self.lacks_records(&log)
            && !self.is_unproven(&log)
            && !log.awaits_erasure()
        {
            return self.opened(log);
        }
        let replica = self.clone();
        self.shared.make_log(self.id, async move {
            replica.shared.wait_until_deleted(replica.id).await;
            match replica.make_log().await {
                Ok(Some(log)) if replica.is_current() => {
                    replica.wait_for_erasure(&log).await;
                    if let Err(error) = Box::pin(replica.wait_for_missing_records(&log)).await {
                        return replica.job_failed(&error);
                    }
                    replica.wait_for_sound_replica(&log).await;
                    if replica.is_current() {
                        replica.opened(log);
                    }
                }
                Ok(made) => replica.discard_if_unassigned(made.is_some()),
                Err(error) => replica.job_failed(&error),
            }
        });
    }

    /// Creates the log; `None` if the partition leaves this broker before that is possible. The
    /// directory of a deleted topic of the same name may be in the way until it is renamed, or
    /// until it is set aside as stray, if the topic was deleted while this broker was down.
    async fn make_log(self: &Arc<Self>) -> Result<Option<Arc<Log>>, StorageError> {
        let settings = self.lock().settings.clone();
        let mut is_logged = false;
        let mut backoff = super::repair::IDLE_REPORTS;
        while self.is_current() {
            let store = &self.shared.store;
            let made = store.create_in(self.id, &self.topic, settings.clone(), self.directory);
            match made.await {
                Ok(log) => return Ok(Some(log)),
                Err(StorageError::NoSpace) => tokio::time::sleep(RETRY).await,
                Err(error @ StorageError::Occupied { .. }) => {
                    if !std::mem::replace(&mut is_logged, true) {
                        log_grouped!(info, self.id, "waiting to create the log of a new replica", %error);
                    }
                    match store.unusable(&self.topic, self.id.index) {
                        Some(why) => self.recover_unusable_directory(why, &mut backoff).await?,
                        None => {
                            tokio::time::sleep(OCCUPIED_RETRY).await;
                            self.set_namesake_aside().await?;
                        }
                    }
                }
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Sets aside the log of another topic that has this one's folder name, unless that log is about to go.
    pub(super) async fn set_namesake_aside(self: &Arc<Self>) -> Result<(), StorageError> {
        let store = &self.shared.store;
        match store.namesake(self.id, &self.topic) {
            Some(other) if self.is_current() && !self.shared.looks_after(other) => {
                store.rename_to_stray(other).await
            }
            _ => Ok(()),
        }
    }

    /// Whether the partition is still assigned to this broker.
    pub(super) fn is_current(self: &Arc<Self>) -> bool {
        let known = self.shared.replica(self.id);
        known.is_some_and(|known| Arc::ptr_eq(&known, self))
    }

    /// The partition left this broker while its log was being created. So the log is deleted here.
    fn discard_if_unassigned(&self, made: bool) {
        // If the partition has come back, its replica may be dormant, and takes the log over.
        let is_gone = made && self.shared.wake(self.id, WakeReason::Upkeep).is_none();
        if is_gone && !self.shared.stopping.is_cancelled() {
            self.shared.delete(vec![self.id]);
        }
    }

    fn opened(self: &Arc<Self>, log: Arc<Log>) {
        let checkpoint = log.high_watermark_checkpoint();
        let offline = log.is_offline();
        let directory = log.directory_id();
        if self.log.set(log).is_err() {
            return;
        }
        self.act(|inner, log, now, fx| {
            if *self.log().settings() != inner.settings {
                self.log().reconfigure(inner.settings.clone());
            }
            inner.core.opened(log, checkpoint, now, fx);
            if offline {
                inner.core.fail(fx);
            }
        });
        self.follow_tier_start();
        self.handle_deferred_joins();
        self.shared.link.opened(self.id, directory);
        self.make_synced();
        self.start_repair();
    }

    pub(super) fn start_job(self: &Arc<Self>, job: Job) {
        let Some(log) = self.log.get().cloned() else {
            return;
        };
        let replica = self.clone();
        self.shared.host.tasks.spawn(async move {
            let restarts = matches!(job, Job::Restart(_));
            let first_batches = if restarts { replica.lock().first_batches.take() } else { None };
            match Box::pin(replica.set_aside(&log, job)).await {
                Ok(()) => {}
                Err(StorageError::Deleted) => return,
                Err(error) => return replica.job_failed(&error),
            }
            loop {
                let done = match job {
                    Job::Open => return,
                    Job::MakeDurable(_) => log.make_durable().await,
                    Job::NoteMatch(matched) => log.note_match(matched).await,
                    Job::Cut(to) => log.truncate_to(to).await,
                    Job::CopyAnew(at) => log.restart_at(at).await,
                    Job::RestartAtTier => Box::pin(replica.restart_at_tier(&log)).await,
                    Job::Restart(at) => match first_batches.clone() {
                        Some(batches) => log.restart_within(at, batches).await,
                        None => log.restart_at(at).await,
                    },
                };
                match done {
                    Ok(()) => break,
                    Err(StorageError::NoSpace | StorageError::Busy) => {
                        tokio::time::sleep(RETRY).await;
                    }
                    Err(StorageError::Deleted) => return,
                    Err(StorageError::DamagedBeforeCut) => return replica.give_up_cut().await,
                    Err(error) => return replica.job_failed(&error),
                }
            }
            match job {
                Job::Cut(to) => {
                    log_grouped!(info, replica.id, "truncated the log to what it has in common with the leader's", %to);
                }
                Job::CopyAnew(_) => {
                    log_grouped!(info, replica.id, "fetching a compacted log again from its start, because the leader has removed tombstones or transaction markers that this replica never received, or lacks records that this replica used for compaction");
                }
                Job::RestartAtTier | Job::NoteMatch(_) => {}
                Job::Restart(_) if first_batches.is_some() => {}
                Job::Restart(at) => {
                    log_grouped!(info, replica.id, "deleted all records; the log begins where the leader's does", %at);
                }
                Job::Open | Job::MakeDurable(_) => {
                    replica.lock().synced |= log.durability() == Durability::Fsync;
                }
            }
            replica.act(|inner, log, now, fx| inner.core.job_done(job, log, now, fx));
            replica.follow_tier_start();
        });
    }

    /// The cut has met damage, and has changed nothing. The replica asks for its repair.
    async fn give_up_cut(self: &Arc<Self>) {
        // The repair is a cut too, and may begin at once.
        tokio::time::sleep(RETRY).await;
        self.act(|inner, log, now, fx| inner.core.cut_refused(log, now, fx));
        self.start_repair();
    }

    /// Keeps the committed records that a job is about to drop, unless the leader has deleted them.
    async fn set_aside(&self, log: &Log, job: Job) -> Result<(), StorageError> {
        let Some((from, mut reason)) = self.first_to_keep(log, job) else { return Ok(()) };
        let mut committed = log.high_watermark_checkpoint();
        if reason == StrayReason::Repaired {
            // No leader has been compared with this log, and after a crash its high watermark is old.
            committed = log.bounds().log_end;
        } else if from >= committed
            && matches!(job, Job::Cut(_))
            && self.has_missed_a_jump(log, from)
        {
            (committed, reason) = (log.bounds().log_end, StrayReason::Doubtful);
        }
        let clock = &self.shared.host.clock;
        let deadline = clock.now() + SET_ASIDE_SPACE_WAIT;
        loop {
            match log.set_aside(from, committed, reason).await {
                Ok(stray) => {
                    stray.as_ref().inspect(|stray| self.log_set_aside(stray, from, committed));
                    if stray.is_none() {
                        return Ok(());
                    }
                    break;
                }
                Err(StorageError::NoSpace) if clock.now() >= deadline => {
                    log_grouped!(
                        error,
                        format!("{}-{}", self.topic, self.id.index),
                        "deleting committed records without a copy, since the disk has no space \
                         to set them aside",
                        %from,
                        to = %committed,
                        reason = reason.name()
                    );
                    break;
                }
                Err(StorageError::NoSpace | StorageError::Busy) => tokio::time::sleep(RETRY).await,
                Err(error) => return Err(error),
            }
        }
        if reason != StrayReason::Cut || from >= committed {
            return Ok(());
        }
        match log.note_loss(from..committed, LossCause::Dropped).await {
            // The truncation frees space.
            Err(StorageError::NoSpace) => Ok(()),
            noted => noted,
        }
    }

    /// Whether the epochs have jumped since the last record before `from`. The leader may then lack committed
    /// records, and after a crash this log's high watermark is too old to show it.
    fn has_missed_a_jump(&self, log: &Log, from: Offset) -> bool {
        let has_common = from > log.bounds().log_start;
        let common = if has_common { log.epoch_at(from.plus(-1)) } else { LeaderEpoch::NONE };
        let current = self.lock().core.epoch();
        current.get().saturating_sub(common.get()) >= i32::from(LEAST_EPOCH_JUMP)
    }

    /// From which offset on a job drops records that no recorded decision has deleted, and why.
    fn first_to_keep(&self, log: &Log, job: Job) -> Option<(Offset, StrayReason)> {
        let bounds = log.bounds();
        let damaged = log.first_damaged_segment().map(|damaged| damaged.max(bounds.log_start));
        let from = match job {
            Job::Cut(to) if damaged == Some(to) => return Some((to, StrayReason::Repaired)),
            Job::CopyAnew(_) => return Some((bounds.log_start, StrayReason::Repaired)),
            Job::Cut(from) | Job::Restart(from) => from,
            Job::RestartAtTier => {
                let tier = self.tier()?;
                let last = tier.end.plus(-1);
                // After an unclean election, the tier may have other records at committed offsets. Uncommitted
                // records may differ from the tier after any election.
                let committed = log.high_watermark_checkpoint().min(bounds.log_end);
                let has_last = !tier.is_empty() && (bounds.log_start..committed).contains(&last);
                if has_last && log.epoch_at(last) != tier.end_epoch { tier.start } else { tier.end }
            }
            Job::Open | Job::MakeDurable(_) | Job::NoteMatch(_) => return None,
        };
        Some((from.max(bounds.log_start), StrayReason::Cut))
    }

    fn log_set_aside(&self, stray: &Stray, from: Offset, to: Offset) {
        let partition = format!("{}-{}", self.topic, self.id.index);
        let folder = stray.path.display();
        if stray.is_loss() {
            log_grouped!(
                warn,
                partition,
                "set committed records aside, since the leader does not have them; unless an unclean election, an accepted loss, a restore or compaction explains that, check the leader's disk",
                %from,
                %to,
                %folder
            );
        } else {
            log_grouped!(info, partition, "set aside the records that a repair replaces", %from, %to, %folder);
        }
    }

    fn job_failed(self: &Arc<Self>, error: &StorageError) {
        let stopping = self.shared.stopping.clone();
        // A broker that stops closes its store under the jobs that still run. That is no damage.
        if !stopping.is_cancelled() {
            log_grouped!(error, self.id, "cannot use the log; the replica is offline until the broker restarts", %error);
        }
        self.fail();
        self.shared
            .host
            .tasks
            .spawn(stopping.run_until_cancelled_owned(self.clone().report_failure()));
    }

    /// The log cannot be used any more.
    pub(crate) fn fail(self: &Arc<Self>) {
        self.act(|inner, _, _, fx| inner.core.fail(fx));
    }

    /// The partition leaves this broker.
    pub(crate) fn stop(self: &Arc<Self>) {
        self.act(|inner, _, _, fx| inner.core.stop(fx));
    }

    /// Joins again after a delay that grows with every failure.
    pub(super) fn retry_join_later(self: &Arc<Self>, failures: u32) {
        let pause = JOINS.after(failures.saturating_sub(1));
        let replica = Arc::downgrade(self);
        self.shared.host.tasks.spawn(async move {
            tokio::time::sleep(pause).await;
            if let Some(replica) = replica.upgrade() {
                replica.act(|inner, log, _, fx| inner.core.retry_join(log, fx));
            }
        });
    }
}
