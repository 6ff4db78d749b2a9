//! This node as a member of the quorum: what every task of this crate works with.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::Host;
use millrace_metadata::{Image, feature_names};
use millrace_model::BrokerId;
use millrace_model::liveness::Contact;
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::Raft;
use crate::clone_check::CloneCheck;
use crate::counters::Counters;
use crate::error::DecideError;
use crate::options::QuorumOptions;
use crate::peers::Peers;
use crate::quorum_status::QuorumStatus;
use crate::standing::Standing;
use crate::types::AppliedState;

/// Each task has a clone, so that it sees each change of the status.
#[derive(Clone)]
pub(crate) struct Member {
    pub(crate) raft: Raft,
    pub(crate) host: Host,
    pub(crate) peers: Peers,
    pub(crate) standing: Standing,
    pub(crate) clone_check: Arc<CloneCheck>,
    pub(crate) counters: Arc<Counters>,
    pub(crate) options: Arc<QuorumOptions>,
    pub(crate) status: watch::Receiver<QuorumStatus>,
    pub(crate) applied: watch::Receiver<AppliedState>,
    pub(crate) images: watch::Receiver<Arc<Image>>,
}

impl Member {
    /// The current status, marked as seen; `None` once openraft has stopped.
    pub(crate) fn running_status(&mut self) -> Option<QuorumStatus> {
        Some(self.status.borrow_and_update().clone()).filter(|status| status.stopped.is_none())
    }

    /// Whether the voters can change: `kraft.version` is 1 in this node's image.
    pub(crate) fn is_dynamic(&self) -> bool {
        self.images.borrow().feature(feature_names::KRAFT) > 0
    }

    /// The leader, if that is another node.
    pub(crate) fn other_leader(&self) -> Option<BrokerId> {
        self.status.borrow().leader.filter(|leader| *leader != self.peers.me).map(|id| id.node)
    }

    pub(crate) fn not_controller(&self) -> DecideError {
        DecideError::NotController { leader: self.other_leader() }
    }

    /// This leader's contact with a majority of the voters. It is confirmed as of the send time of the
    /// newest message that a majority has answered. A deposed leader keeps its last confirmation, since
    /// its controller may run a moment longer.
    pub(crate) fn majority(&self) -> Contact<Instant> {
        let metrics = self.raft.metrics();
        let metrics = metrics.borrow_watched();
        let age = if metrics.membership_config.voter_ids().eq([self.peers.me]) {
            Some(Duration::ZERO)
        } else {
            metrics.last_quorum_acked.as_ref().map(|acked| acked.elapsed())
        };
        self.peers.liveness.own_majority(age)
    }

    /// Starts a task without which the node cannot run.
    pub(crate) fn spawn(
        &self,
        name: &'static str,
        task: impl Future<Output = ()> + Send + 'static,
    ) {
        self.host.spawn_essential(&self.host.control, name, task);
    }
}
