//! Replicas that their broker found damaged on disk.

use millrace_model::{BrokerEpoch, BrokerId, ErrorCode, LeaderEpoch, PartitionId};

use super::{Change, Decision, Draft, Refusal, all_or_nothing, check_broker_epoch, find_partition};
use crate::image::Image;

/// A damaged replica, and the leader epoch in which its broker found the damage.
pub type DamagedReplica = (PartitionId, LeaderEpoch);

/// Takes damaged replicas out of ISR and ELR and raises the leader epoch. Their earlier
/// acknowledgements then no longer count, so they can fetch the log again.
///
/// Codes, one for each replica:
/// - UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER: no such replica.
/// - NOT_CONTROLLER, FENCED_LEADER_EPOCH: the leader epoch is newer or older than this image.
/// - ELIGIBLE_LEADERS_NOT_AVAILABLE: no other member of ISR or ELR can lead. The replica stays,
///   because its intact batches may be the only copy.
///
/// STALE_BROKER_EPOCH refuses the whole request.
pub fn replicas_damaged(
    image: &Image,
    id: BrokerId,
    epoch: BrokerEpoch,
    damaged: &[DamagedReplica],
) -> Decision<Result<Vec<ErrorCode>, Refusal>> {
    all_or_nothing(image, |draft| {
        check_broker_epoch(image, id, epoch)?;
        let results = damaged.iter().map(|replica| draft.drop_damaged(id, *replica));
        Ok(results.map(|result| result.err().unwrap_or(ErrorCode::None)).collect())
    })
}

impl Draft {
    fn drop_damaged(&mut self, broker: BrokerId, replica: DamagedReplica) -> Result<(), ErrorCode> {
        let (id, known) = replica;
        let partition = find_partition(&self.image, id)?;
        if !partition.replicas.contains(&broker) {
            return Err(ErrorCode::NotLeaderOrFollower);
        }
        if known > partition.leader_epoch {
            return Err(ErrorCode::NotController);
        }
        if known < partition.leader_epoch {
            return Err(ErrorCode::FencedLeaderEpoch);
        }
        let mut change = Change::of(&self.image, id);
        // ELR members count too: they hold all committed records.
        let mut members = partition.isr.iter().chain(&partition.elr);
        if !members.any(|member| *member != broker && change.can_lead(*member)) {
            return Err(ErrorCode::EligibleLeadersNotAvailable);
        }
        change.distrust(broker);
        change.new_epoch = true;
        self.push_change(change.settle());
        Ok(())
    }
}
