//! Reassignment of replicas (REPL-15, KIP-455): start, replace, cancel. An ISR change completes a
//! reassignment: once all target replicas are in sync, the others are removed.

use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId};

use super::place::check_uncordoned;
use super::size_limits::check_new_replicas;
use super::{Change, Decision, Draft, Refusal, policies, refuse};
use crate::broker::Share;
use crate::image::Image;

/// The target replicas of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reassignment {
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub index: i32,
    /// The target replicas; `None` cancels a running reassignment.
    pub replicas: Option<Vec<BrokerId>>,
    /// Whether the replication factor may change.
    pub may_change_factor: bool,
    /// Whether a repair removes a replica only to copy it again. Topic policies allow that.
    pub is_temporary: bool,
}

impl Reassignment {
    /// The id of the partition, if its topic exists.
    pub fn partition(&self, image: &Image) -> Option<PartitionId> {
        Some(PartitionId { topic: image.topic_named(&self.topic)?.id, index: self.index })
    }
}

/// Starts, replaces or cancels reassignments; each has its own answer, in order.
///
/// Codes: UNKNOWN_TOPIC_OR_PARTITION, INVALID_REPLICA_ASSIGNMENT, INVALID_REPLICATION_FACTOR,
/// NO_REASSIGNMENT_IN_PROGRESS, POLICY_VIOLATION.
pub fn reassign(image: &Image, asked: &[Reassignment]) -> Decision<Vec<Result<(), Refusal>>> {
    let mut draft = Draft::of(image);
    let results = asked.iter().map(|one| draft.reassign(one)).collect();
    draft.finish(results)
}

impl Draft {
    fn reassign(&mut self, asked: &Reassignment) -> Result<(), Refusal> {
        let Reassignment { topic, index, .. } = asked;
        let unknown = |why| refuse(ErrorCode::UnknownTopicOrPartition, why);
        let Some(id) = asked.partition(&self.image) else {
            return unknown(format!("Unable to find a topic named {topic}."));
        };
        let Some(partition) = self.image.partition(id) else {
            return unknown(format!("Unable to find partition {topic}:{index}."));
        };
        let before = partition.target().len();
        match &asked.replicas {
            Some(target) => {
                self.check_assignment(target, None)?;
                let after = target.len();
                if !asked.may_change_factor && before != after {
                    let why = format!("The replication factor is changed from {before} to {after}");
                    return refuse(ErrorCode::InvalidReplicationFactor, why);
                }
                if !asked.is_temporary {
                    policies::check_replicas(&self.image, topic, before, after)?;
                }
                self.start_reassignment(id, target, &[], false)?;
            }
            None => self.cancel_reassignment(id)?,
        }
        self.release_from_job(id);
        Ok(())
    }

    /// The replica list becomes the target, followed by the replicas to remove.
    ///
    /// If this replaces a running reassignment, the replicas that it was adding stay in `adding`, so
    /// a cancel restores the original assignment. Kafka forgets them, and a cancel there leaves too
    /// many replicas.
    ///
    /// New replicas go to their `directories`, or else where their broker chooses. `is_automatic` says that the balancer
    /// asks.
    pub(super) fn start_reassignment(
        &mut self,
        id: PartitionId,
        target: &[BrokerId],
        directories: &[(BrokerId, DirectoryId)],
        is_automatic: bool,
    ) -> Result<(), Refusal> {
        self.check_assignment(target, None)?;
        let mut change = Change::of(&self.image, id);
        let present = change.next.replicas.clone();
        let mut removing = present.clone();
        removing.retain(|replica| !target.contains(replica));
        removing.sort();
        let added = Vec::from_iter(target.iter().copied().filter(|b| !present.contains(b)));
        check_uncordoned(&self.image, &added)?;
        added.iter().try_for_each(|broker| check_new_replicas(&self.image, *broker, 1))?;
        change.next.adding.extend(added);
        change.next.adding.sort();
        change.set_replicas([target, &removing[..]].concat());
        for (broker, directory) in directories.iter().filter(|(id, _)| !present.contains(id)) {
            change.set_directory(*broker, *directory);
        }
        change.next.removing.clone_from(&removing);
        self.push_change(change.settle());
        if !is_automatic {
            removing.into_iter().for_each(|broker| self.set_share(broker, Share::Unknown));
        }
        Ok(())
    }

    pub(super) fn cancel_reassignment(&mut self, id: PartitionId) -> Result<(), Refusal> {
        let topic = &self.image.topic(id.topic).expect("a partition has a topic").name;
        let mut change = Change::of(&self.image, id);
        if !change.next.is_reassigning() {
            let why = "No partition reassignment is in progress.";
            return refuse(ErrorCode::NoReassignmentInProgress, why);
        }
        let members = Vec::from_iter(change.next.isr_and_elr());
        let adding = std::mem::take(&mut change.next.adding);
        change.next.removing.clear();
        let mut replicas = change.next.replicas.clone();
        replicas.retain(|replica| !adding.contains(replica));
        change.next.isr.retain(|member| !adding.contains(member));
        if replicas.is_empty() {
            let why = "Invalid replica assignment: addingReplicas contains all replicas.";
            return refuse(ErrorCode::InvalidReplicaAssignment, why);
        }
        // REPL-15. Only members of the ISR and the ELR are known to have all committed records.
        let keeps_records = !change.next.isr.is_empty()
            || change.next.elr.iter().any(|member| replicas.contains(member));
        let may_lose_records = change.settings.allows_unclean_election();
        let (staying, leaving): (Vec<_>, Vec<_>) =
            members.into_iter().partition(|member| replicas.contains(member));
        let min_insync = change.settings.min_insync(replicas.len());
        let lacks_copies = !leaving.is_empty() && staying.len() < min_insync;
        change.set_replicas(replicas);
        let change = change.settle();
        let empties_isr = change.as_ref().is_some_and(|change| change.isr == Some(Vec::new()));
        if empties_isr || !(keeps_records || may_lose_records) {
            let why = format!(
                "Unable to revert partition assignment for {topic}:{} because it would require an \
                 unclean leader election.",
                id.index
            );
            return refuse(ErrorCode::InvalidReplicaAssignment, why);
        }
        if lacks_copies && !may_lose_records {
            let why = format!(
                "Unable to revert partition assignment for {topic}:{} because fewer replicas than \
                 min.insync.replicas ({min_insync}) would keep its records. Wait until the original \
                 replicas are in sync, or lower that setting.",
                id.index
            );
            return refuse(ErrorCode::InvalidReplicaAssignment, why);
        }
        self.push_change(change);
        Ok(())
    }
}
