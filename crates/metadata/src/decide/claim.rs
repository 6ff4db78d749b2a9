//! Followers that claim the leadership, since their leader lacks records (REPL-28).

use millrace_model::{BrokerEpoch, BrokerId, ErrorCode, PartitionEpoch, PartitionId};

use super::change::Election;
use super::{Change, Decision, Draft, Refusal, all_or_nothing, check_broker_epoch, find_partition};
use crate::image::Image;

/// A partition, and the epoch of the state in which the follower compared its log with the leader's.
pub type Claim = (PartitionId, PartitionEpoch);

/// Makes broker `id` the leader of the partitions that it claims. The former leader leaves the ISR. If
/// it stays eligible, it is unverified, since either of the two may be the wrong one.
///
/// Codes, one for each claim:
/// - UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION: no such partition.
/// - INVALID_UPDATE_VERSION: the partition has another epoch.
/// - INELIGIBLE_REPLICA: the broker is not a follower in ISR or ELR that can lead.
///
/// STALE_BROKER_EPOCH refuses the whole request.
pub fn claim_leaderships(
    image: &Image,
    id: BrokerId,
    epoch: BrokerEpoch,
    claims: &[Claim],
) -> Decision<Result<Vec<ErrorCode>, Refusal>> {
    all_or_nothing(image, |draft| {
        check_broker_epoch(image, id, epoch)?;
        let results = claims.iter().map(|claim| draft.grant_claim(id, *claim));
        Ok(results.map(|result| result.err().unwrap_or(ErrorCode::None)).collect())
    })
}

impl Draft {
    fn grant_claim(&mut self, broker: BrokerId, claim: Claim) -> Result<(), ErrorCode> {
        let (id, known) = claim;
        let partition = find_partition(&self.image, id)?;
        if known != partition.partition_epoch {
            return Err(ErrorCode::InvalidUpdateVersion);
        }
        let mut change = Change::of(&self.image, id);
        let is_eligible = partition.is_in_isr_or_elr(broker) && change.can_lead(broker);
        let former = partition.leader.filter(|leader| is_eligible && *leader != broker);
        let former = former.ok_or(ErrorCode::IneligibleReplica)?;
        change.without(former);
        change.next.doubts.unverified.push(former);
        change.election = Election::Claimed(broker);
        self.push_change(change.settle());
        Ok(())
    }
}
