//! Replicas that their broker found damaged on disk.

use millrace_model::{BrokerEpoch, BrokerId, DamageKind, ErrorCode, LeaderEpoch, PartitionId};

use super::{Change, Decision, Draft, Refusal, all_or_nothing, check_broker_epoch, find_partition};
use crate::image::Image;

/// A broker's report of one damaged replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DamagedReplica {
    /// Which partition.
    pub id: PartitionId,
    /// The leader epoch in which the broker found the damage.
    pub leader_epoch: LeaderEpoch,
    /// What is wrong with the replica in that epoch.
    pub kind: DamageKind,
}

/// Takes damaged replicas out of ISR and ELR and raises the leader epoch. Their earlier
/// acknowledgements then no longer count, so they can fetch the log again. The damage is
/// recorded, whatever the code (REPL-30).
///
/// Codes, one for each replica:
/// - UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION, NOT_LEADER_OR_FOLLOWER: no such replica.
/// - NOT_CONTROLLER, FENCED_LEADER_EPOCH: the leader epoch is newer or older than this image.
/// - ELIGIBLE_LEADERS_NOT_AVAILABLE: no other member of ISR or ELR can lead. The replica stays,
///   because its intact batches may be the only copy. If it is unusable, the partition has no leader.
///   If it is unproven, it counts as unverified: it waits for the other members, or for an unclean election.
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
        let DamagedReplica { id, leader_epoch: known, kind } = replica;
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
        let stays =
            !partition.isr_and_elr().any(|member| member != broker && change.can_lead(member));
        let doubts = &mut change.next.doubts;
        let is_unverified = stays && kind == DamageKind::Unproven;
        let list = if is_unverified { &mut doubts.unverified } else { &mut doubts.damaged };
        list.push(broker);
        if stays {
            if kind == DamageKind::Unusable {
                change.next.doubts.unusable.push(broker);
            }
            self.push_change(change.settle());
            return Err(ErrorCode::EligibleLeadersNotAvailable);
        }
        change.distrust(broker);
        change.new_epoch = true;
        self.push_change(change.settle());
        Ok(())
    }
}
