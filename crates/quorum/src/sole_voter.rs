//! Finds a node that has gone back to a time when it was the only voter.
//!
//! Such a node is a majority by its own files, so it would lead, and overwrite the metadata of the others.
//! So every call says what its sender knows of the number of voters. A membership of several voters that is
//! newer than the one with which a node started alone proves that node outdated: it has agreed to that change.

use std::sync::Arc;

use millrace_host::Mutex;
use millrace_rpc::proto::raft;

use crate::types::{RaftId, StoredMembership};

/// What a node knows of the number of voters. The numbers are indexes of memberships in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum VoterCount {
    #[default]
    Unknown,
    /// The node started as the only voter with this membership, and has added no voter since.
    AloneSince(u64),
    /// This membership has several voters, and is not the first step of a change.
    SeveralAt(u64),
}

/// This node's [`VoterCount`]. Clones share their state.
#[derive(Clone, Default)]
pub(crate) struct OwnVoterCount(Arc<Mutex<VoterCount>>);

impl VoterCount {
    /// Whether this count shows that a node with the count `other` has lost a change of the voters.
    pub(crate) fn outdates(self, other: VoterCount) -> bool {
        matches!((self, other), (Self::SeveralAt(later), Self::AloneSince(start)) if later > start)
    }

    pub(crate) fn encode(self) -> Option<raft::VoterCount> {
        let count = match self {
            VoterCount::Unknown => return None,
            VoterCount::AloneSince(index) => raft::voter_count::Count::AloneSince(index),
            VoterCount::SeveralAt(index) => raft::voter_count::Count::SeveralAt(index),
        };
        Some(raft::VoterCount { count: Some(count) })
    }

    pub(crate) fn decode(sent: Option<&raft::VoterCount>) -> VoterCount {
        match sent.and_then(|sent| sent.count.as_ref()) {
            None => VoterCount::Unknown,
            Some(raft::voter_count::Count::AloneSince(index)) => VoterCount::AloneSince(*index),
            Some(raft::voter_count::Count::SeveralAt(index)) => VoterCount::SeveralAt(*index),
        }
    }
}

impl OwnVoterCount {
    pub(crate) fn get(&self) -> VoterCount {
        *self.0.lock()
    }

    /// Takes the membership that the node `me` has found on its disk.
    pub(crate) fn note_start(&self, me: RaftId, membership: &StoredMembership) {
        if let Some(id) = membership.log_id().filter(|_| membership.voter_ids().eq([me])) {
            self.note_alone(id.index);
        }
    }

    pub(crate) fn note_alone(&self, index: u64) {
        *self.0.lock() = VoterCount::AloneSince(index);
    }

    /// Call this before a change of the voters is proposed, since others may learn of it before this node.
    pub(crate) fn note_change(&self) {
        let mut count = self.0.lock();
        if matches!(*count, VoterCount::AloneSince(_)) {
            *count = VoterCount::Unknown;
        }
    }

    /// Takes the newest membership of this node's log.
    pub(crate) fn note_membership(&self, membership: &StoredMembership) {
        let has_several =
            matches!(&membership.membership().get_joint_config()[..], [voters] if voters.len() > 1);
        if let Some(id) = membership.log_id().filter(|_| has_several) {
            *self.0.lock() = VoterCount::SeveralAt(id.index);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::VoterCount::{AloneSince, SeveralAt, Unknown};

    #[test]
    fn only_a_later_membership_outdates_the_only_voter() {
        assert!(SeveralAt(9).outdates(AloneSince(3)));
        // The other voters were removed, or the quorum was recovered without them.
        assert!(!SeveralAt(9).outdates(AloneSince(12)));
        assert!(!SeveralAt(9).outdates(Unknown) && !SeveralAt(9).outdates(SeveralAt(3)));
        assert!(!AloneSince(9).outdates(AloneSince(3)));
    }
}
