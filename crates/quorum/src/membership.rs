//! Changes of the membership on the leader, one at a time: nodes join, and silent observers leave.
//!
//! Voters change in two steps (Raft's joint consensus). A removed voter is not sent the second step:
//! as the only node with that entry it would have the longest log, and could hold up an election.

use std::collections::BTreeSet;
use std::sync::Weak;
use std::time::Duration;

use millrace_model::{NodeAddress, set_of};
use openraft::ChangeMembers;
use tokio::sync::OwnedMutexGuard;

use crate::error::DecideError;
use crate::member::Member;
use crate::types::{RaftId, StoredMembership};
use crate::{QuorumInner, elections, hello};

/// The pause between two attempts to finish a change of the voters.
const FINISH_PAUSE: Duration = Duration::from_millis(100);

pub(crate) type RaftChange = ChangeMembers<RaftId, NodeAddress>;

/// Permission to change the membership. Other changes wait until it is dropped.
pub(crate) struct MembershipChange {
    member: Member,
    /// The committed membership, which has one set of voters.
    pub(crate) before: StoredMembership,
    _lock: OwnedMutexGuard<()>,
}

impl MembershipChange {
    /// Waits until earlier changes are complete. Fails unless this node is the active controller.
    pub(crate) async fn begin(inner: &QuorumInner) -> Result<MembershipChange, DecideError> {
        let member = inner.member.clone();
        let _lock = inner.membership_change.clone().lock_owned().await;
        while inner.is_active() && member.status.borrow().leads().is_some() {
            let before = inner.published.applied.borrow().membership.clone();
            if before.membership().get_joint_config().len() == 1 {
                return Ok(MembershipChange { member, before, _lock });
            }
            tokio::time::sleep(FINISH_PAUSE).await;
        }
        Err(member.not_controller())
    }

    pub(crate) fn voters(&self) -> BTreeSet<RaftId> {
        set_of(self.before.voter_ids())
    }

    /// Commits the steps in order. After an error they may still take effect.
    pub(crate) async fn commit(self, steps: Vec<RaftChange>) -> Result<(), String> {
        // In a task of its own, so that the change goes on if the caller's connection breaks.
        let changing = self.member.host.control.clone().spawn(async move {
            let MembershipChange { member, _lock, .. } = self;
            for step in steps {
                if changes_voters(&step) {
                    member.peers.voter_count.note_change();
                }
                if let Err(error) = member.raft.change_membership(step, false).await {
                    finish_change(member).await;
                    return Err(error.to_string());
                }
            }
            Ok(())
        });
        changing.await.map_err(|error| error.to_string())?
    }

    /// A running member that has the same node id as `id` and another metadata directory.
    pub(crate) async fn find_duplicate(&self, id: RaftId) -> Option<(RaftId, NodeAddress)> {
        for (other, place) in self.before.nodes().filter(|(m, _)| m.node == id.node && **m != id) {
            if hello::ask_at(&self.member.peers, *other, place).await.is_some() {
                return Some((*other, place.clone()));
            }
        }
        None
    }

    /// Adds a node to the quorum. A controller replaces the voter or the vacancy with its node id, if there
    /// is one. Every other node becomes an observer.
    pub(crate) async fn admit(
        self,
        id: RaftId,
        place: NodeAddress,
        is_controller: bool,
    ) -> Result<(), String> {
        let all_voters = self.voters();
        if all_voters.contains(&id) {
            return Ok(());
        }
        self.member.peers.learn_address(id.node, &place);
        let former = self.before.nodes().map(|(former, _)| *former);
        let former = former.filter(|old| old.node == id.node && *old != id);
        let (voters, learners): (BTreeSet<_>, BTreeSet<_>) =
            former.partition(|old| all_voters.contains(old));
        let takes_over =
            is_controller && (!voters.is_empty() || learners.contains(&RaftId::vacancy(id.node)));
        let mut changes = if takes_over {
            // Returns when the new directory has caught up with the log.
            let learning = self.member.raft.add_learner(id, place, true).await;
            learning.map_err(|error| error.to_string())?;
            vec![RaftChange::AddVoterIds([id].into()), RaftChange::RemoveVoters(voters)]
        } else {
            vec![RaftChange::SetNodes([(id, place)].into())]
        };
        changes.push(RaftChange::RemoveNodes(learners));
        self.commit(vec![RaftChange::Batch(changes)]).await?;
        if takes_over {
            tracing::info!(%id, "a voter with a new metadata directory replaced its previous entry in the quorum");
        } else if is_controller {
            tracing::info!(%id, "a controller joined as an observer; add-controller promotes it to a voter");
        }
        Ok(())
    }
}

fn changes_voters(step: &RaftChange) -> bool {
    match step {
        RaftChange::AddNodes(_) | RaftChange::SetNodes(_) | RaftChange::RemoveNodes(_) => false,
        RaftChange::Batch(steps) => steps.iter().any(changes_voters),
        _ => true,
    }
}

/// Finishes a change of the voters that stopped halfway, as long as this node leads.
///
/// Between the two steps a majority of the old voters is needed as well. One of these may be a lost
/// disk, and if a second one fails the quorum is gone. The leader that began the change may have lost
/// its leadership, and openraft accepts no proposal while too few voters answer.
pub(crate) async fn finish_change(mut member: Member) {
    while let Some(now) = member.running_status().filter(|now| now.leads().is_some()) {
        let [_, after] = &now.membership.membership().get_joint_config()[..] else { return };
        if after.contains(&now.me) {
            // An empty change moves a joint membership to its final voters.
            match member.raft.change_membership(RaftChange::AddVoterIds([].into()), false).await {
                Ok(_) => {
                    return tracing::info!("finished a change of voters that had stopped halfway");
                }
                Err(error) => tracing::debug!(%error, "cannot finish the change of voters yet"),
            }
        } else {
            elections::hand_over(&member, after).await;
        }
        tokio::time::sleep(FINISH_PAUSE).await;
    }
}

/// Stops calling observers that are silent and are no registered brokers. If one runs again, it joins
/// again, which releases without `kraft.version` 1 do not. Ends with the quorum.
pub(crate) async fn forget_silent_observers(inner: Weak<QuorumInner>, timeout: Duration) {
    loop {
        tokio::time::sleep(timeout / 4).await;
        let Some(inner) = inner.upgrade() else { return };
        if inner.member.is_dynamic()
            && let Ok(change) = MembershipChange::begin(&inner).await
        {
            let mut gone = &inner.contacts.silent(&inner.member) - &change.voters();
            gone.retain(|id| inner.member.images.borrow().broker(id.node).is_none());
            // A vacancy waits as long as its controller is registered.
            let is_registered = |node| inner.member.images.borrow().controller(node).is_some();
            gone.retain(|id| *id != RaftId::vacancy(id.node) || !is_registered(id.node));
            let nodes = Vec::from_iter(gone.iter().map(|id| id.node.get()));
            if !gone.is_empty() && change.commit(vec![RaftChange::RemoveNodes(gone)]).await.is_ok()
            {
                tracing::info!(?nodes, "removed unresponsive observers from the quorum");
            }
        }
    }
}
