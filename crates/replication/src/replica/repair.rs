//! Repair of a log that is damaged on its disk or could not be opened: the broker reports it to the
//! controller until another replica can take its place, and then fetches the log again.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::{Backoff, log_limited};
use millrace_model::{DamageKind, LeaderEpoch};
use millrace_storage::{Log, OpenFailure, StorageError};

use super::{LogRef, Replica};
use crate::core::{Assignment, Role};
use crate::options::DamageReport;

/// The first delay before the damage is reported again.
const FIRST_PAUSE: Duration = Duration::from_millis(500);

/// The pauses between two reports of damage. They grow while no other replica can take over.
const REPORTS: Backoff = Backoff::doubling(FIRST_PAUSE, Duration::from_secs(30));

/// The same for a replica that neither leads nor follows meanwhile.
pub(super) const IDLE_REPORTS: Backoff = Backoff::doubling(FIRST_PAUSE, Duration::from_secs(2));

/// What a replica reports that cannot use its log.
fn kind_without_log(assignment: &Assignment) -> DamageKind {
    if matches!(assignment, Assignment::Lead(_)) {
        DamageKind::Unusable
    } else {
        DamageKind::Records
    }
}

impl Replica {
    /// If the log is damaged, starts a task that repairs it, unless one is running.
    pub(crate) fn start_repair(self: &Arc<Self>) {
        let Some(log) = self.log.get() else { return };
        if log.damaged_from().is_none() || std::mem::replace(&mut self.lock().repairing, true) {
            return;
        }
        let stopping = self.shared.stopping.clone();
        self.shared.host.tasks.spawn(stopping.run_until_cancelled_owned(self.clone().repair()));
    }

    async fn repair(self: Arc<Self>) {
        let mut backoff = REPORTS;
        while self.is_current() && self.is_damaged() {
            if let Some(epoch) = self.needs_replacement() {
                self.report_damage(DamageKind::Records, epoch).await;
            }
            backoff.pause().await;
        }
        self.lock().repairing = false;
        // There may be new damage since the check.
        if self.is_current() && self.is_damaged() {
            self.start_repair();
        }
    }

    /// Reports a replica that has failed, until it has left ISR and ELR. Otherwise it
    /// would lead, and take no requests.
    pub(super) async fn report_failure(self: Arc<Self>) {
        let mut backoff = REPORTS;
        // The controller hears of a failed directory as a whole, and then needs no report.
        backoff.pause().await;
        while self.is_current() {
            let Some(assignment) = self.lock().core.failed_while_eligible().cloned() else {
                return;
            };
            let kind = kind_without_log(&assignment);
            let report = DamageReport { id: self.id, leader_epoch: assignment.epoch(), kind };
            self.shared.link.replica_damaged(report).await;
            backoff.pause().await;
        }
    }

    fn is_damaged(&self) -> bool {
        let damaged = self.log.get().and_then(|log| log.damaged_from());
        damaged.is_some() && self.lock().core.role() != Role::Offline
    }

    fn needs_replacement(&self) -> Option<LeaderEpoch> {
        let inner = self.lock();
        let log = LogRef { log: self.log.get(), synced: inner.synced };
        inner.core.needs_replacement(&log)
    }

    fn is_known_to_leader_of(&self, assignment: &Assignment) -> bool {
        self.lock().core.is_known_to_leader_of(assignment)
    }

    async fn report_damage(&self, kind: DamageKind, epoch: LeaderEpoch) {
        let report = DamageReport { id: self.id, leader_epoch: epoch, kind };
        let replaced = self.shared.link.replica_damaged(report).await;
        let partition = self.id;
        let topic = &self.topic;
        if replaced {
            tracing::warn!(%partition, %topic, %epoch, "this replica is damaged and has left the ISR; it will fetch its log again")
        } else {
            log_limited!(
                warn, partition, %partition, %topic, %epoch,
                "this replica is damaged, and no other replica can take its place yet; start the other brokers of the partition if they are down"
            )
        }
    }

    /// Reports the damage of a log that is not open, which the store does not count.
    async fn report_unusable(self: &Arc<Self>, assignment: &Assignment) {
        let partition = self.id;
        if assignment.is_only_eligible_leader(self.shared.node) {
            log_limited!(
                error, partition, %partition, topic = %self.topic,
                "the partition rejects all requests: its last in-sync replica lacks committed \
                 records that another replica may have; compare the replicas with dump-log, and \
                 follow \"Damaged data\" in the manual to let the longest one lead"
            );
        }
        self.shared.unusable.lock().insert(self.id, Arc::downgrade(self));
        self.report_damage(kind_without_log(assignment), assignment.epoch()).await;
    }

    /// The partition's folder cannot be opened, or is gone. Sets it aside if the log can be fetched from a
    /// leader or no other replica can have its records, and else reports the damage to the controller.
    pub(super) async fn recover_unusable_directory(
        self: &Arc<Self>,
        failure: OpenFailure,
        backoff: &mut Backoff,
    ) -> Result<(), StorageError> {
        let assigned = self.lock().core.assignment_before_open().cloned();
        let Some(assignment) = assigned else {
            tokio::time::sleep(FIRST_PAUSE).await;
            return Ok(());
        };
        let may_lead_empty = match failure {
            // Nothing was acknowledged as durable.
            OpenFailure::NeverSynced => true,
            // There is no replica to wait for.
            OpenFailure::Missing => !self.lock().settings.is_replicated,
            OpenFailure::Damaged => false,
        };
        let is_spare = assignment.can_be_refetched() && !self.is_known_to_leader_of(&assignment);
        if is_spare || (matches!(assignment, Assignment::Lead(_)) && may_lead_empty) {
            let store = &self.shared.store;
            if !is_spare && failure == OpenFailure::Missing {
                self.set_namesake_aside().await?;
                match store.replace_missing_folder(self.id).await {
                    Ok(true) => return Ok(()),
                    Ok(false) => {}
                    Err(StorageError::NoSpace) => {
                        backoff.pause().await;
                        return Ok(());
                    }
                    Err(error) => return Err(error),
                }
            }
            return store.rename_failed_to_stray(&self.topic, self.id.index, Some(self.id)).await;
        }
        self.report_unusable(&assignment).await;
        backoff.pause().await;
        Ok(())
    }

    /// Whether the log may have other records or producers than were committed, and no read would notice.
    pub(super) fn is_unproven(&self, log: &Log) -> bool {
        log.is_unproven() || log.lacks_tiered_producers(&self.lock().settings)
    }

    /// An unproven replica serves neither clients nor followers until it has left ISR and ELR, or is their last member.
    pub(super) async fn wait_for_sound_replica(self: &Arc<Self>, log: &Log) {
        if !self.is_unproven(log) {
            return;
        }
        if !self.lock().settings.is_replicated {
            // No other replica can repair the log.
            if log.is_unproven() {
                log.accept_unproven();
            }
            return;
        }
        let mut backoff = IDLE_REPORTS;
        while self.is_current() && !log.is_offline() {
            let assigned = self.lock().core.assignment_before_open().cloned();
            if let Some(assignment) = assigned {
                if !assignment.may_have_eligible_peer(self.shared.node) {
                    if matches!(assignment, Assignment::Lead(_)) {
                        tracing::error!(partition = %self.id, topic = %self.topic, "this replica leads although a segment or a producer snapshot is missing, or may be outdated or belong to another partition, since no other replica is eligible; check its records");
                    }
                    return;
                }
                self.report_damage(DamageKind::Unproven, assignment.epoch()).await;
            }
            backoff.pause().await;
        }
    }

    /// Whether the log lacks committed records, and must not open before that is settled. Records that are
    /// missing in the middle of a replicated log do not count, since the log is repaired while it is open.
    pub(super) fn lacks_records(&self, log: &Log) -> bool {
        let settings = self.lock().settings.clone();
        let is_only_replica = !settings.is_replicated;
        if *log.settings() != settings && (is_only_replica || log.missing_records_end().is_some()) {
            log.reconfigure(settings);
        }
        log.missing_records_end().is_some() || (is_only_replica && log.has_records_to_skip())
    }

    /// Waits until another replica leads, or until no other replica can have the committed records that the
    /// log lacks. As a leader, this one would make the others delete them. A leader then continues above the
    /// lost offsets. If the wait ends for another reason, such as a stop of the broker, the log keeps its note
    /// of the missing records for the next start.
    pub(super) async fn wait_for_missing_records(
        self: &Arc<Self>,
        log: &Log,
    ) -> Result<(), StorageError> {
        let mut backoff = IDLE_REPORTS;
        let is_replicated = self.lock().settings.is_replicated;
        if let Some(committed) = log.missing_records_end().filter(|_| is_replicated) {
            tracing::error!(
                partition = %self.id, topic = %self.topic, end = %log.bounds().log_end, %committed,
                "records that were committed are missing at the end of this log; this replica stays \
                 out of replication until another replica leads"
            );
        }
        while self.is_current() && !log.is_offline() && self.lacks_records(log) {
            let assigned = self.lock().core.assignment_before_open().cloned();
            let is_replicated = self.lock().settings.is_replicated;
            // A replica that may lead as it is waits for its election, which a report would only hinder.
            let is_decided = |assignment: &Assignment| match assignment {
                Assignment::Lead(_) => true,
                Assignment::Follow(following) => {
                    is_replicated && (following.leader.is_some() || !log.is_loss_accepted())
                }
            };
            let Some(assignment) = assigned.filter(is_decided) else {
                tokio::time::sleep(FIRST_PAUSE).await;
                continue;
            };
            if !self.may_go_on_without_records(&assignment, log) {
                self.report_unusable(&assignment).await;
                backoff.pause().await;
                continue;
            }
            let settled = match assignment {
                Assignment::Lead(_) => log.skip_lost_records(assignment.epoch()).await,
                Assignment::Follow(_) => {
                    log.remove_orders().await.map(|()| log.accept_missing_records())
                }
            };
            match settled {
                Err(StorageError::NoSpace | StorageError::Busy | StorageError::Replaced) => {
                    backoff.pause().await;
                }
                Err(StorageError::Deleted) => break,
                settled => return settled,
            }
        }
        Ok(())
    }

    fn may_go_on_without_records(&self, assignment: &Assignment, log: &Log) -> bool {
        let me = self.shared.node;
        let durability = self.lock().settings.durability;
        let may_be_added = assignment.can_be_refetched() && self.is_known_to_leader_of(assignment);
        let is_accepted = log.is_loss_accepted() && assignment.is_only_eligible_leader(me);
        is_accepted || !(may_be_added || assignment.others_may_have_more(me, durability))
    }
}
