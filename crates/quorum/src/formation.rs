//! How a node becomes part of the quorum.
//!
//! The first membership is made only when every configured voter says that its directory is empty.
//! A node that has been in a cluster before also waits for the answers of all bootstrap servers.
//! If any of them or a bootstrap server holds metadata, the quorum exists, and this node asks its leader
//! to join. A voter whose disk was wiped joins as a learner, and replaces its old directory once it has
//! caught up. A node that the quorum has forgotten joins again as a learner. After a recovery, a
//! controller takes the vacancy with its node id in the same way.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::disk::create_marker;
use millrace_host::log_limited;
use millrace_model::map_of;
use millrace_rpc::ChannelPurpose;
use millrace_rpc::proto::control::JoinRequest;
use millrace_rpc::proto::control::control_client::ControlClient;
use millrace_rpc::tonic::Code;

use crate::hello::{self, Hello};
use crate::log::LogStore;
use crate::member::Member;
use crate::options::JOINED_FILE;
use crate::quorum_status::QuorumStatus;
use crate::types::RaftId;
use crate::{discovery, wire};

/// How long joining may take; it includes catching up with the log.
const JOIN_LIMIT: Duration = Duration::from_secs(60);

/// How long to wait before asking again, with jitter.
const PAUSE_MS: std::ops::Range<u64> = 20..60;

/// How often a member that the leader does not call searches for it.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// How often a voter at a new address searches for the leader. The other nodes learn the address
/// only from its search.
const MOVED_SEARCH_INTERVAL: Duration = Duration::from_millis(100);

pub(crate) struct Formation {
    pub(crate) member: Member,
    pub(crate) log: LogStore,
}

impl Formation {
    fn is_voter(&self) -> bool {
        let Member { peers, options, .. } = &self.member;
        options.is_controller && options.voters.iter().any(|voter| voter.id == peers.me.node)
    }

    /// Runs until openraft stops.
    pub(crate) async fn run(mut self) {
        self.become_member().await;
        while let Some(now) = self.member.running_status() {
            let has_moved = now.membership.get_node(&now.me) != Some(&self.member.options.place);
            let is_uncalled = now.is_voter() && has_moved && self.lacks_leader();
            let pause = if is_uncalled { MOVED_SEARCH_INTERVAL } else { SEARCH_INTERVAL };
            let stopped = self.member.status.wait_for(|status| status.stopped.is_some());
            if tokio::time::timeout(pause, stopped).await.is_ok() {
                return;
            }
            if self.lacks_leader() {
                let mut hellos = discovery::search(&self.member).await;
                // This node's id may have passed to another directory while its disk was not mounted.
                // The leader refuses the join if that directory's node runs.
                hellos
                    .retain(|hello| !hello.members.is_empty() && !hello.members.contains(&now.me));
                self.join(&hellos).await;
            } else if now.membership.voter_ids().eq([now.me]) {
                self.yield_to_first_quorum(&now).await;
            }
        }
    }

    /// An only voter may have been formatted anew while the other controllers were down. It gives its
    /// quorum up if they have a leader, and keep a voter's place for its node id.
    async fn yield_to_first_quorum(&self, now: &QuorumStatus) {
        let (hellos, _) = discovery::ask_configured(&self.member).await;
        let is_of_first_quorum = |hello: &&Hello| {
            hello.leader.is_some()
                && hello.voters.len() > 2
                && hello.voters.iter().any(|(voter, _)| voter.node == now.me.node)
                && hello.members.iter().all(|id| now.membership.get_node(id).is_none())
        };
        if let Some(hello) = hellos.iter().find(is_of_first_quorum) {
            tracing::error!(
                "this node has formed a second quorum on a new disk, and controller {} is in the \
                 first one; format a replaced disk with --no-initial-controllers",
                hello.id.node
            );
            self.member.standing.note_outdated();
        }
    }

    /// A leader without a majority counts as none: the quorum may have been recovered without it.
    fn lacks_leader(&self) -> bool {
        let Member { peers, status, .. } = &self.member;
        if status.borrow().leads().is_some() {
            peers.liveness.lacks_majority()
        } else {
            peers.liveness.live_leader().is_none()
        }
    }

    /// Returns when this node is part of the quorum, in the role that it should have.
    async fn become_member(&mut self) {
        while self.member.running_status().is_some_and(|status| !self.is_done(&status)) {
            let mut hellos = discovery::search(&self.member).await;
            let had_metadata = !self.log.is_empty() || self.member.standing.has_lost_metadata();
            if had_metadata || hellos.iter().any(|hello| !hello.empty) {
                if self.join(&hellos).await {
                    return;
                }
            } else if self.is_voter() && !self.may_have_lost_quorum().await {
                let voters = &self.member.options.voters;
                hellos.retain(|hello| voters.iter().any(|voter| voter.id == hello.id.node));
                self.initialize(&hellos).await;
            }
            let pause = Duration::from_millis(self.member.host.random.range(PAUSE_MS));
            let _ = tokio::time::timeout(pause, self.member.status.changed()).await;
        }
    }

    /// Whether this node has been in a cluster, which may go on at a configured controller.
    async fn may_have_lost_quorum(&self) -> bool {
        let host = &self.member.host;
        let disk = host.disk.clone();
        let path = self.member.options.metadata_dir.join(JOINED_FILE);
        if !host.control.blocking(move || disk.exists(&path)).await {
            return false;
        }
        let (hellos, silent) = discovery::ask_configured(&self.member).await;
        if !silent.is_empty() {
            let silent = Vec::from_iter(silent.iter().map(ToString::to_string)).join(", ");
            log_limited!(
                warn,
                silent,
                "this controller was in a cluster, and has lost its metadata; it does not form a \
                 new cluster until the controllers at [{silent}] respond. Start them, or if they \
                 are permanently lost, remove the file {JOINED_FILE} beside the metadata \
                 directory"
            );
        }
        !silent.is_empty() || hellos.iter().any(|hello| !hello.empty)
    }

    fn is_done(&self, status: &QuorumStatus) -> bool {
        let me = status.me;
        let mut voters = status.membership.voter_ids();
        let is_vacant = status.membership.get_node(&RaftId::vacancy(me.node)).is_some();
        if self.member.options.is_controller
            && (is_vacant || voters.any(|voter| voter.node == me.node && voter != me))
        {
            // This node's place among the voters is vacant, or still belongs to its old directory.
            return false;
        }
        // A learner's address may have changed while it was away.
        status.is_voter() || status.membership.get_node(&me) == Some(&self.member.options.place)
    }

    /// Makes the first membership, if it is this voter's turn: the lowest of those that have not
    /// even voted yet.
    async fn initialize(&self, hellos: &[Hello]) {
        let me = self.member.peers.me;
        let first = hellos.iter().filter(|hello| hello.pristine).map(|hello| hello.id).min();
        if !self.log.is_pristine() || first.is_some_and(|first| first < me) {
            return;
        }
        let mut ids: BTreeMap<_, _> = map_of(hellos.iter().map(|hello| (hello.id.node, hello.id)));
        ids.insert(me.node, me);
        let mut members = BTreeMap::new();
        for voter in &self.member.options.voters {
            let Some(id) = ids.get(&voter.id) else { return };
            if let Some(formatted) = voter.directory.filter(|formatted| *formatted != id.directory)
            {
                log_limited!(
                    warn,
                    id,
                    "cannot form the quorum: controller {} has the metadata directory {}, and this \
                     node was formatted for {formatted} there",
                    id.node,
                    id.directory
                );
                return;
            }
            members.insert(*id, voter.place.clone());
        }
        if members.len() == 1 {
            self.member.peers.voter_count.note_alone(0);
        }
        tracing::info!(voters = members.len(), "forming the quorum");
        if let Err(error) = self.member.raft.initialize(members).await {
            tracing::debug!(%error, "the quorum is formed already");
        }
    }

    /// Asks the leader to let this node in; true once it did.
    async fn join(&self, hellos: &[Hello]) -> bool {
        let leader = hello::newest_leader(hellos).map(|(leader, _)| *leader);
        let Some(leader) = leader.filter(|leader| *leader != self.member.peers.me) else {
            return false;
        };
        let request = JoinRequest {
            id: Some(wire::encode_id(&self.member.peers.me)),
            place: Some(wire::encode_place(&self.member.options.place)),
            voter: self.member.options.is_controller,
        };
        let channel = self.member.peers.channels.channel(leader.node, ChannelPurpose::Control);
        let mut client = ControlClient::new(channel);
        match tokio::time::timeout(JOIN_LIMIT, client.join(request)).await {
            Ok(Ok(_)) => {
                tracing::info!(%leader, "joined the quorum");
                true
            }
            Ok(Err(status)) if status.code() == Code::AlreadyExists => {
                let why = status.message();
                log_limited!(error, why, "this node cannot join the cluster: {why}");
                false
            }
            Ok(Err(status)) => {
                tracing::debug!(%leader, %status, "cannot join the quorum yet");
                false
            }
            Err(_) => false,
        }
    }
}

/// Makes the file [`JOINED_FILE`] once this node has the metadata of a cluster.
pub(crate) async fn note_joined(mut member: Member) {
    if member.images.wait_for(|image| image.cluster_id().is_some()).await.is_err() {
        return;
    }
    let disk = member.host.disk.clone();
    let directory = member.options.metadata_dir.clone();
    let create = move || {
        let path = directory.join(JOINED_FILE);
        if disk.exists(&path) {
            return Ok(());
        }
        let line = "This node has been in a cluster, so it does not form a new one if its metadata is gone.";
        create_marker(&*disk, &path, line)?;
        disk.open_directory(&directory)?.sync()
    };
    if let Err(error) = member.host.control.blocking(create).await {
        let path = member.options.metadata_dir.display();
        tracing::warn!(%error, "cannot create the file {JOINED_FILE}; check the disk of {path}");
    }
}
