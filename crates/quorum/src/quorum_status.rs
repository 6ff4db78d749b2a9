//! The state of the quorum as this node knows it, for tasks that wait for a change.

use std::sync::Arc;

use millrace_host::Host;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;

use crate::Raft;
use crate::types::{RaftId, StoredMembership, Vote};

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct QuorumStatus {
    pub(crate) me: RaftId,
    pub(crate) term: u64,
    /// The vote for the leader or for a candidate.
    pub(crate) vote: Vote,
    pub(crate) leader: Option<RaftId>,
    has_log: bool,
    pub(crate) membership: Arc<StoredMembership>,
    /// Why openraft stopped, if it did.
    pub(crate) stopped: Option<String>,
}

impl QuorumStatus {
    fn of(raft: &Raft) -> QuorumStatus {
        let last_log = raft.data_metrics().borrow_watched().last_log;
        let server = raft.server_metrics();
        let server = server.borrow_watched();
        QuorumStatus {
            me: server.id,
            term: server.vote.leader_id().term,
            vote: server.vote,
            leader: server.current_leader,
            has_log: last_log.is_some(),
            membership: server.membership_config.clone(),
            stopped: None,
        }
    }

    /// The term in which this node leads, if it does.
    pub(crate) fn leads(&self) -> Option<u64> {
        (self.leader == Some(self.me) && self.vote.is_committed()).then_some(self.term)
    }

    pub(crate) fn is_voter(&self) -> bool {
        self.membership.voter_ids().any(|id| id == self.me)
    }

    pub(crate) fn is_member(&self) -> bool {
        self.membership.get_node(&self.me).is_some()
    }
}

/// Follows openraft's server metrics until it stops. Its other metrics change with every message. The first
/// status has the membership and the vote that are on the disk.
pub(crate) async fn follow(raft: &Raft, host: &Host) -> watch::Receiver<QuorumStatus> {
    // openraft reports its first metrics before it takes a request. If it has stopped, the task below says so.
    let _ = raft.with_raft_state(|_| ()).await;
    let (sender, receiver) = watch::channel(QuorumStatus::of(raft));
    let raft = raft.clone();
    host.spawn_essential(&host.control, "quorum status", async move {
        let mut server = raft.server_metrics();
        let mut data = raft.data_metrics();
        loop {
            let now = QuorumStatus::of(&raft);
            sender.send_if_modified(|status| std::mem::replace(status, now.clone()) != now);
            let changed = tokio::select! {
                biased;
                changed = server.changed() => changed,
                changed = data.changed(), if !now.has_log => changed,
            };
            if changed.is_err() {
                break;
            }
        }
        let why = raft.metrics().borrow_watched().running_state.clone().err();
        let why = why.map_or_else(|| "it was shut down".to_owned(), |fatal| fatal.to_string());
        sender.send_replace(QuorumStatus { stopped: Some(why), ..QuorumStatus::of(&raft) });
    });
    receiver
}
