//! Log directories (KIP-858): which one holds a replica, and which are degraded or offline.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{BrokerEpoch, BrokerId, DirectoryId, ErrorCode, PartitionId};

use super::{
    Change, Decision, Draft, Heartbeat, Refusal, all_or_nothing, check_broker_epoch, find_partition,
};
use crate::broker::{Broker, Degradation, DegradedDirectories};
use crate::image::Image;
use crate::partition::SharedState;
use crate::record::Record;
use crate::sessions::Sessions;

/// Records in which directories a broker put its replicas; each partition has its own answer.
/// A replica in an offline directory leaves the ISR.
///
/// LEADER_NOT_AVAILABLE says that the replica's lost directory stays on record for now (REPL-14).
/// STALE_BROKER_EPOCH refuses the whole request.
pub fn assign_directories(
    image: &Image,
    id: BrokerId,
    epoch: BrokerEpoch,
    assignments: &[(PartitionId, DirectoryId)],
) -> Decision<Result<Vec<ErrorCode>, Refusal>> {
    all_or_nothing(image, |draft| {
        check_broker_epoch(image, id, epoch)?;
        let assign = |&(partition, directory)| match find_partition(&draft.image, partition) {
            Err(code) => code,
            Ok(known) if !known.replicas.contains(&id) => ErrorCode::NotLeaderOrFollower,
            Ok(_) if Change::of(&draft.image, partition).awaits_lost_directory(id) => {
                ErrorCode::LeaderNotAvailable
            }
            Ok(_) => {
                draft.assign_directory(id, partition, directory);
                ErrorCode::None
            }
        };
        Ok(assignments.iter().map(assign).collect())
    })
}

impl Draft {
    fn assign_directory(&mut self, id: BrokerId, partition: PartitionId, directory: DirectoryId) {
        let online = self.broker(id).has_online(directory);
        self.change_each(vec![partition], |change| {
            change.set_directory(id, directory);
            if !online {
                change.without(id);
            }
        });
    }

    /// Records low space at once, and the reports of slow directories once they are due. All changes are
    /// recorded before the first election, so no leader moves to a disk that is reported as slow too.
    pub(super) fn update_degraded(
        &mut self,
        sessions: &mut Sessions,
        beat: &Heartbeat,
        now: Duration,
    ) {
        let known = |id| self.broker(id).degraded.clone();
        let mut reports = BTreeMap::from([(beat.id, known(beat.id))]);
        for (id, slow_sync) in sessions.due_slow_reports(&self.image, now) {
            reports.insert(id, DegradedDirectories { slow_sync, ..known(id) });
        }
        reports.entry(beat.id).or_default().low_space.clone_from(&beat.degraded.low_space);
        let mut changed = Vec::new();
        for (id, reported) in reports {
            if let Some(improved) = self.set_degraded(id, &reported) {
                sessions.of(id, self.broker(id).epoch, now).healthy_since = improved.then_some(now);
                changed.push(id);
            }
        }
        changed.into_iter().for_each(|id| self.avoid_degraded(id));
    }

    /// Records which directories of a broker should get no new replicas.
    pub(super) fn update_marks(&mut self, beat: &Heartbeat) {
        let broker = self.broker(beat.id);
        let marks = beat.marks.among(&broker.directories);
        if marks != broker.marks {
            self.push(Record::RegisterBroker(Broker { marks, ..broker.clone() }));
        }
    }

    /// Records which directories of a broker are degraded.
    ///
    /// Returns `None` if nothing changed, and otherwise whether the directories only improved.
    fn set_degraded(&mut self, id: BrokerId, reported: &DegradedDirectories) -> Option<bool> {
        let broker = self.broker(id);
        let degraded = reported.among(&broker.directories);
        if degraded == broker.degraded {
            return None;
        }
        let improved = degraded.is_subset(&broker.degraded);
        self.push(Record::RegisterBroker(Broker { degraded, ..broker.clone() }));
        Some(improved)
    }

    /// Elects again wherever the broker's replica or the leader is degraded. A replica with slow syncs
    /// also leaves an ISR that is large enough.
    fn avoid_degraded(&mut self, id: BrokerId) {
        let is_affected = |image: &Image, state: &SharedState| {
            let is_degraded = |member| image.degradation(member, state) != Degradation::NONE;
            state.isr.contains(&id) && (is_degraded(id) || state.leader.is_some_and(is_degraded))
        };
        self.change_states(is_affected, |_| ());
    }

    /// Marks directories as offline. Their replicas leave the ISRs as if the broker were fenced.
    pub(super) fn fail_directories(&mut self, id: BrokerId, failed: &[DirectoryId]) {
        let broker = self.broker(id);
        let (lost, left): (Vec<DirectoryId>, Vec<_>) =
            broker.directories.iter().partition(|d| failed.contains(d));
        if lost.is_empty() {
            return;
        }
        self.push(Record::BrokerDirectories { id, epoch: broker.epoch, directories: left });
        let is_lost = |directory| lost.contains(&directory);
        self.change_states(
            |_, state| state.depends_on(id) && state.directory(id).is_some_and(is_lost),
            |change| change.without(id),
        );
    }
}
