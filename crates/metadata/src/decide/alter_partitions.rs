//! Changes of ISRs, asked for by leaders (REPL-10 and REPL-12; Kafka's AlterPartition).

use millrace_model::{
    BrokerEpoch, BrokerId, Durability, ErrorCode, LeaderEpoch, PartitionEpoch, PartitionId, Planted,
};

use super::{Change, Decision, Draft, Refusal, all_or_nothing, check_broker_epoch, find_partition};
use crate::image::Image;
use crate::partition::{Partition, PartitionChange, Recovery, SharedState};

/// A member of the ISR that a leader asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IsrMember {
    /// Which broker.
    pub broker: BrokerId,
    /// The registration under which it is known to be caught up.
    pub epoch: BrokerEpoch,
}

/// The change that a leader asks for, with the epochs that it was decided under.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// Which partition.
    pub id: PartitionId,
    /// The leader epoch of the requester.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of the state to change.
    pub partition_epoch: PartitionEpoch,
    /// The whole new ISR.
    pub isr: Vec<IsrMember>,
    /// Whether the leader has recovered from an unclean election.
    pub recovery: Recovery,
    /// Every member of this ISR has synced the log up to the start of this leader epoch. The
    /// partition's durability becomes fsync if that is configured and the ELR is empty: the leader
    /// cannot confirm for ELR members. Needed only while the image still says page-cache.
    pub confirms_fsync: bool,
}

/// The changes that one leader asks for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrRequest {
    /// The leader.
    pub broker: BrokerId,
    /// The epoch of the leader's registration.
    pub broker_epoch: BrokerEpoch,
    /// Each is granted or refused on its own.
    pub changes: Vec<IsrChange>,
}

/// A partition as it is after a change was granted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionState {
    /// The leader.
    pub leader: Option<BrokerId>,
    /// The leader epoch.
    pub leader_epoch: LeaderEpoch,
    /// The epoch of this state.
    pub partition_epoch: PartitionEpoch,
    /// The in-sync replicas.
    pub isr: Vec<BrokerId>,
    /// Whether the leader was elected cleanly.
    pub recovery: Recovery,
}

impl From<&Partition> for PartitionState {
    fn from(partition: &Partition) -> PartitionState {
        let Partition { leader_epoch, partition_epoch, .. } = *partition;
        let SharedState { leader, recovery, .. } = **partition;
        let isr = partition.isr.clone();
        PartitionState { leader, leader_epoch, partition_epoch, isr, recovery }
    }
}

/// Grants or refuses changes of ISRs; the answers are in the order of the request.
///
/// Codes, as in Kafka:
/// - UNKNOWN_TOPIC_ID, UNKNOWN_TOPIC_OR_PARTITION.
/// - NOT_CONTROLLER: an epoch is newer than this image, so the leader should retry.
/// - FENCED_LEADER_EPOCH, INVALID_UPDATE_VERSION: an epoch is older than this image.
/// - INVALID_REQUEST: the broker is not the leader, or the ISR is invalid.
/// - INELIGIBLE_REPLICA: a member is fenced, is shutting down, or has restarted. Or the
///   leader is unverified, and the member is not in the ELR.
/// - NEW_LEADER_ELECTED: the change was granted and moved the leadership.
/// - STALE_BROKER_EPOCH, for the whole request.
pub fn alter_partitions(
    image: &Image,
    request: &IsrRequest,
) -> Decision<Result<Vec<Result<PartitionState, ErrorCode>>, Refusal>> {
    all_or_nothing(image, |draft| {
        check_broker_epoch(image, request.broker, request.broker_epoch)?;
        Ok(request.changes.iter().map(|change| draft.alter_isr(request.broker, change)).collect())
    })
}

impl Draft {
    fn alter_isr(&mut self, by: BrokerId, asked: &IsrChange) -> Result<PartitionState, ErrorCode> {
        check(&self.image, by, asked)?;
        let mut change = Change::of(&self.image, asked.id);
        // A granted request always raises the partition epoch (REPL-3). So a leader can ask for the
        // unchanged ISR to withdraw an earlier addition that might still be granted.
        let epoch_only = PartitionChange::of(asked.id, change.before);
        change.next.isr = asked.isr.iter().map(|member| member.broker).collect();
        change.next.recovery = asked.recovery;
        if asked.isr.len() > 1 {
            asked.isr.iter().for_each(|member| change.next.doubts.forget_damage(member.broker));
        }
        change.fsync_confirmed =
            asked.confirms_fsync && change.settings.durability() == Durability::Fsync;
        self.push_change(change.settle().or(Some(epoch_only)));
        let after = find_partition(&self.image, asked.id)?;
        if after.leader == Some(by) { Ok(after.into()) } else { Err(ErrorCode::NewLeaderElected) }
    }
}

fn check(image: &Image, leader: BrokerId, asked: &IsrChange) -> Result<(), ErrorCode> {
    let partition = find_partition(image, asked.id)?;
    if asked.leader_epoch > partition.leader_epoch
        || asked.partition_epoch > partition.partition_epoch
    {
        return Err(ErrorCode::NotController);
    }
    if asked.leader_epoch < partition.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch);
    }
    if partition.leader != Some(leader) {
        return Err(ErrorCode::InvalidRequest);
    }
    if asked.partition_epoch < partition.partition_epoch {
        return Err(ErrorCode::InvalidUpdateVersion);
    }
    check_isr(partition, leader, asked)?;
    let eligible = |member: &IsrMember| is_eligible(image, partition, member);
    if asked.isr.iter().all(eligible) { Ok(()) } else { Err(ErrorCode::IneligibleReplica) }
}

fn check_isr(partition: &Partition, leader: BrokerId, asked: &IsrChange) -> Result<(), ErrorCode> {
    let members: Vec<BrokerId> = asked.isr.iter().map(|member| member.broker).collect();
    let replicas = members.iter().all(|m| partition.replicas.contains(m));
    let distinct = members.iter().enumerate().all(|(place, m)| !members[..place].contains(m));
    // Only an unclean election starts a recovery, and the leader is alone in the ISR until it ends.
    let may_recover = partition.recovery == Recovery::Recovering && members.len() == 1;
    let recovery = asked.recovery == Recovery::Recovered || may_recover;
    let valid = replicas && distinct && members.contains(&leader) && recovery;
    if valid { Ok(()) } else { Err(ErrorCode::InvalidRequest) }
}

/// A current member may stay during a controlled shutdown. A new member must be active and have its
/// replica online. Both must still have the broker epoch that the leader saw.
fn is_eligible(image: &Image, partition: &Partition, member: &IsrMember) -> bool {
    let Some(broker) = image.broker(member.broker) else { return false };
    if Planted::FencedJoins.is_here() {
        return true;
    }
    let stays = partition.isr.contains(&member.broker) && !broker.fenced;
    let may_join = broker.is_active() && image.serves(member.broker, partition);
    // Only a replica that must have all committed records can verify the leader (REPL-27).
    let is_witness =
        !partition.has_unverified_leader() || partition.is_in_isr_or_elr(member.broker);
    broker.epoch == member.epoch && (stays || (may_join && is_witness))
}
