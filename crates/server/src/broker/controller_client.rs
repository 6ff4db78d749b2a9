//! Requests of the replicas to the controller.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use millrace_host::Clock;
use millrace_metadata::{DegradedDirectories, Recovery, decide};
use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId};
use millrace_quorum::{ControllerSession, Quorum};
use millrace_replication::{Claim, ControllerLink, DamageReport, IsrChange, TierStart};
use millrace_storage::{DirectoryHealth, Store};
use tokio::sync::watch;
use tokio::time::Instant;

use super::assignments::DirectoryAssignments;
use super::directory_failures;

/// The quorum, and this broker's session with it.
pub(super) struct ControllerClient {
    /// The id of this broker.
    pub(super) id: BrokerId,
    pub(super) quorum: Quorum,
    pub(super) clock: Clock,
    /// The session with the controller, filled in when the broker registers.
    pub(super) session: Arc<OnceLock<Arc<ControllerSession>>>,
    pub(super) store: Store,
    pub(super) assignments: DirectoryAssignments,
    /// Where the metadata of the cluster is kept.
    pub(super) metadata_directory: PathBuf,
    /// Why the node cannot go on, if so.
    pub(super) failed: watch::Sender<Option<String>>,
}

impl ControllerLink for ControllerClient {
    fn alter_partitions(&self, changes: Vec<IsrChange>) -> BoxFuture<'static, Vec<bool>> {
        let id = self.id;
        let quorum = self.quorum.clone();
        let epoch = self.session.get().and_then(|session| session.epoch());
        Box::pin(async move {
            let count = changes.len();
            let Some(broker_epoch) = epoch else {
                return vec![false; count];
            };
            let request = decide::IsrRequest {
                broker: id,
                broker_epoch,
                changes: changes.into_iter().map(to_controller_change).collect(),
            };
            match quorum.alter_partitions(request).await {
                Ok(answers) => answers.iter().map(Result::is_ok).collect(),
                Err(error) => {
                    tracing::debug!(%error, "the controller did not answer a change of ISRs");
                    vec![false; count]
                }
            }
        })
    }

    fn metadata_fresh_at(&self) -> Instant {
        match self.session.get() {
            Some(session) => session.metadata_fresh_at(),
            None => self.clock.now(),
        }
    }

    fn lags_behind(&self) -> bool {
        self.session.get().is_some_and(|session| session.lags_behind())
    }

    fn controller_reachable(&self) -> watch::Receiver<bool> {
        match self.session.get() {
            Some(session) => session.controller_reachable(),
            None => watch::channel(false).1,
        }
    }

    fn is_fenced(&self, broker: BrokerId) -> bool {
        self.quorum.image().broker(broker).is_some_and(|broker| broker.fenced)
    }

    fn leader_of(&self, id: PartitionId) -> Option<BrokerId> {
        self.quorum.image().partition(id)?.leader
    }

    fn opened(&self, id: PartitionId, directory: DirectoryId) {
        let image = self.quorum.image();
        let known = image.partition(id).and_then(|known| known.directory(self.id));
        if known != Some(directory) {
            self.assignments.report(id, directory);
        }
    }

    fn condition_changed(&self) {
        if let Some(session) = self.session.get() {
            report_directory_health(session, &self.store);
        }
    }

    fn claim_leaderships(&self, claims: Vec<Claim>) -> BoxFuture<'static, Vec<bool>> {
        let quorum = self.quorum.clone();
        let claims = claims.into_iter().map(|claim| (claim.id, claim.partition_epoch)).collect();
        Box::pin(async move {
            match quorum.claim_leaderships(claims).await {
                Ok(codes) => codes.into_iter().map(|code| code == ErrorCode::None).collect(),
                Err(error) => {
                    tracing::debug!(%error, "the controller did not answer a claim of leaderships");
                    Vec::new()
                }
            }
        })
    }

    fn replica_damaged(&self, report: DamageReport) -> BoxFuture<'static, bool> {
        let quorum = self.quorum.clone();
        let DamageReport { id, leader_epoch, kind } = report;
        let replica = decide::DamagedReplica { id, leader_epoch, kind };
        Box::pin(async move {
            match quorum.replicas_damaged(vec![replica]).await {
                Ok(codes) => codes == [ErrorCode::None],
                Err(error) => {
                    tracing::debug!(%error, "the controller did not answer the report of a damaged replica");
                    false
                }
            }
        })
    }

    fn move_tier_start(&self, start: TierStart) -> BoxFuture<'static, ()> {
        let quorum = self.quorum.clone();
        let TierStart { id, leader_epoch, tier, start, epoch_before } = start;
        let change = decide::TierChange::Start { id, leader_epoch, tier, start, epoch_before };
        Box::pin(async move {
            let answer = quorum.change_tier(change).await;
            if answer != Ok(Ok(())) {
                tracing::debug!(partition = %id, ?answer, "the controller did not move the start of a tier");
            }
        })
    }

    fn directory_failed(&self, directory: DirectoryId, _why: &str) {
        if let Some(why) =
            directory_failures::fatal_failure(&self.store.directories(), &self.metadata_directory)
        {
            tracing::error!("{why}");
            self.failed.send_replace(Some(why));
        }
        if let Some(session) = self.session.get() {
            session.report_failed_directories(&[directory]);
        }
        // The controller may not know yet that these logs were in the directory.
        for log in self.store.logs() {
            if log.directory_id() == directory {
                self.opened(log.id(), directory);
            }
        }
    }
}

/// Tells the controller which directories are short of space, and which are slow.
pub(super) fn report_directory_health(session: &ControllerSession, store: &Store) {
    let directories = store.directories();
    let these = |health: DirectoryHealth| {
        let those = directories.iter().filter(|directory| directory.health == health);
        those.map(|directory| directory.id).collect()
    };
    session.report_directory_health(&DegradedDirectories {
        low_space: these(DirectoryHealth::LowSpace),
        slow_sync: these(DirectoryHealth::SlowSync),
    });
}

/// A change of an ISR as the controller takes it. A leader that requests a change has taken over,
/// so its recovery from an unclean election is done.
fn to_controller_change(change: IsrChange) -> decide::IsrChange {
    decide::IsrChange {
        id: change.id,
        leader_epoch: change.leader_epoch,
        partition_epoch: change.partition_epoch,
        isr: change
            .isr
            .into_iter()
            .map(|(broker, epoch)| decide::IsrMember { broker, epoch })
            .collect(),
        recovery: Recovery::Recovered,
        confirms_fsync: change.confirms_fsync,
    }
}
