//! Log directories (KIP-858): which one holds a replica, and which are degraded or offline.

use millrace_model::{BrokerEpoch, BrokerId, DirectoryId, ErrorCode, PartitionId};

use super::{Decision, Draft, Refusal, all_or_nothing, check_broker_epoch, find_partition};
use crate::broker::{Broker, Degradation, DegradedDirectories};
use crate::image::Image;
use crate::record::Record;

/// Records in which directories a broker put its replicas; each partition has its own answer.
/// A replica in an offline directory leaves the ISR.
///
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

    /// Records which directories of a broker are degraded, and elects again wherever its replica or
    /// the leader is degraded. A replica with slow syncs also leaves an ISR that is large enough.
    ///
    /// Returns `None` if nothing changed, and otherwise whether the directories only improved.
    pub(super) fn set_degraded(
        &mut self,
        id: BrokerId,
        reported: &DegradedDirectories,
    ) -> Option<bool> {
        let broker = self.broker(id);
        let degraded = reported.among(&broker.directories);
        if degraded == broker.degraded {
            return None;
        }
        let improved = degraded.is_subset(&broker.degraded);
        self.push(Record::RegisterBroker(Broker { degraded, ..broker.clone() }));
        let affected = self.hosted(id, |p| {
            let is_degraded = |member| self.image.degradation(member, p) != Degradation::NONE;
            p.isr.contains(&id) && (is_degraded(id) || p.leader.is_some_and(is_degraded))
        });
        self.change_each(affected, |change| change.without_slow(id));
        Some(improved)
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
        let gone = self.hosted(id, |p| p.isr.contains(&id) && p.directory(id).is_some_and(is_lost));
        self.change_each(gone, |change| change.without(id));
    }
}
