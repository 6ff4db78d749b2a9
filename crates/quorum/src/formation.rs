//! How a node becomes part of the quorum.
//!
//! The first membership is made only when every configured voter says that its directory is empty.
//! If any of them holds metadata, the quorum exists, and this node asks its leader to join. A voter
//! whose disk was wiped joins as a learner, and replaces its old directory once it has caught up.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::liveness::SLOW_PROBE_TIMEOUT;
use millrace_rpc::ChannelPurpose;
use millrace_rpc::proto::control::JoinRequest;
use millrace_rpc::proto::control::control_client::ControlClient;
use millrace_rpc::tonic::Code;
use openraft::ChangeMembers;
use tokio::sync::OwnedMutexGuard;

use crate::hello::{self, Hello};
use crate::log::LogStore;
use crate::member::Member;
use crate::quorum_status::QuorumStatus;
use crate::types::{NodeAddress, RaftId};
use crate::wire;

/// How long joining may take; it includes catching up with the log.
const JOIN_LIMIT: Duration = Duration::from_secs(60);

/// How long to wait before asking again, with jitter.
const PAUSE_MS: std::ops::Range<u64> = 20..60;

/// Between two attempts to finish a change of the voters.
const FINISH_PAUSE: Duration = Duration::from_millis(100);

pub(crate) struct Formation {
    pub(crate) member: Member,
    pub(crate) log: LogStore,
}

impl Formation {
    fn is_voter(&self) -> bool {
        let Member { peers, options, .. } = &self.member;
        options.is_controller && options.voters.iter().any(|voter| voter.id == peers.me.node)
    }

    /// Runs until this node is part of the quorum, in the role and at the place it should have.
    pub(crate) async fn run(mut self) {
        while self.member.running_status().is_some_and(|status| !self.is_done(&status)) {
            let hellos = self.ask().await;
            if hellos.iter().any(|hello| !hello.empty) || !self.log.is_empty() {
                if self.join(&hellos).await {
                    return;
                }
            } else if self.is_voter() && hellos.len() == self.member.options.voters.len() - 1 {
                self.initialize(&hellos).await;
            }
            let pause = Duration::from_millis(self.member.host.random.range(PAUSE_MS));
            let _ = tokio::time::timeout(pause, self.member.status.changed()).await;
        }
    }

    fn is_done(&self, status: &QuorumStatus) -> bool {
        let me = status.me;
        let mut voters = status.membership.voter_ids();
        if self.member.options.is_controller
            && voters.any(|voter| voter.node == me.node && voter != me)
        {
            // Its place among the voters is still that of its old directory.
            return false;
        }
        if self.is_voter() {
            status.is_voter()
        } else {
            // A learner's address may have changed while it was away.
            status.membership.get_node(&me) == Some(&self.member.options.place)
        }
    }

    /// What every other configured voter says, or every bootstrap server.
    async fn ask(&self) -> Vec<Hello> {
        let Member { peers, options, .. } = &self.member;
        if !options.voters.is_empty() {
            return hello::ask_all(peers, peers.other_voters(), SLOW_PROBE_TIMEOUT).await;
        }
        let servers = options.bootstrap_servers.iter().filter(|place| **place != options.place);
        let answers =
            futures::future::join_all(servers.map(|place| ask_at(&self.member, place))).await;
        answers.into_iter().flatten().filter(|hello| hello.id != peers.me).collect()
    }

    /// Makes the first membership, if it is this voter's turn: the lowest of those that have not
    /// even voted yet.
    async fn initialize(&self, hellos: &[Hello]) {
        let me = self.member.peers.me;
        let first = hellos.iter().filter(|hello| hello.pristine).map(|hello| hello.id).min();
        if !self.log.is_pristine() || first.is_some_and(|first| first < me) {
            return;
        }
        let mut ids: BTreeMap<_, _> =
            hellos.iter().map(|hello| (hello.id.node, hello.id)).collect();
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
        tracing::info!(voters = members.len(), "forming the quorum");
        if let Err(error) = self.member.raft.initialize(members).await {
            tracing::debug!(%error, "the quorum is formed already");
        }
    }

    /// Asks the leader to let this node in; true once it did.
    async fn join(&self, hellos: &[Hello]) -> bool {
        let leader = hellos.iter().find_map(|hello| hello.leader.clone());
        let Some((leader, place)) = leader.filter(|(leader, _)| *leader != self.member.peers.me)
        else {
            return false;
        };
        self.member.peers.learn_voter(leader.node, &place);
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

async fn ask_at(member: &Member, place: &NodeAddress) -> Option<Hello> {
    let channel = member.peers.channels.channel_to_address(&place.host, place.port);
    hello::ask(channel, SLOW_PROBE_TIMEOUT).await.ok()
}

/// A running member that has the same node id as `id` and another metadata directory.
pub(crate) async fn find_duplicate(member: &Member, id: RaftId) -> Option<(RaftId, NodeAddress)> {
    let members = member.status.borrow().membership.clone();
    for (other, place) in members.nodes().filter(|(m, _)| m.node == id.node && **m != id) {
        if ask_at(member, place).await.is_some_and(|hello| hello.id == *other) {
            return Some((*other, place.clone()));
        }
    }
    None
}

/// Adds a node to the quorum, on the leader. A controller replaces the voter with its node id, if there
/// is one. Every other node becomes a learner. `lock` excludes other changes of the membership.
pub(crate) async fn admit(
    member: Member,
    lock: OwnedMutexGuard<()>,
    id: RaftId,
    place: NodeAddress,
    voter: bool,
) -> Result<(), String> {
    let membership = member.status.borrow().membership.clone();
    let is_voter = |of: &RaftId| membership.voter_ids().any(|voter| voter == *of);
    if is_voter(&id) {
        return Ok(());
    }
    let former = membership.nodes().map(|(former, _)| *former);
    let former = former.filter(|old| old.node == id.node && *old != id);
    let (voters, learners): (BTreeSet<_>, BTreeSet<_>) = former.partition(is_voter);
    let takes_over = voter && !voters.is_empty();
    if voter && !takes_over {
        tracing::warn!(%id, "a controller joins that was never a voter: it only observes");
    }
    let mut changes = if takes_over {
        // Returns when the new directory has caught up with the log.
        let learning = member.raft.add_learner(id, place, true).await;
        learning.map_err(|error| error.to_string())?;
        vec![ChangeMembers::AddVoterIds([id].into()), ChangeMembers::RemoveVoters(voters)]
    } else {
        vec![ChangeMembers::SetNodes([(id, place)].into())]
    };
    if !learners.is_empty() {
        changes.push(ChangeMembers::RemoveNodes(learners));
    }
    // In a task of its own, so that the change goes on if the caller's connection breaks.
    let changing = member.host.control.clone().spawn(async move {
        let changed = member.raft.change_membership(ChangeMembers::Batch(changes), false);
        let changed = changed.await.map(drop).map_err(|error| error.to_string());
        if changed.is_err() {
            finish_change(member).await;
        }
        drop(lock);
        changed
    });
    changing.await.map_err(|error| error.to_string())??;
    if takes_over {
        tracing::info!(%id, "a voter with a new directory took its old one's place");
    }
    Ok(())
}

/// Finishes a change of the voters that stopped halfway, as long as this node leads.
///
/// Voters are replaced in two steps. Between them a majority of the old voters is needed as well. One of
/// these may be a lost disk, and if a second one fails the quorum is gone. The leader that began the
/// change may have lost its leadership, and openraft accepts no proposal while too few voters answer.
pub(crate) async fn finish_change(mut member: Member) {
    while let Some(now) = member.running_status() {
        let is_halfway = now.membership.membership().get_joint_config().len() > 1;
        if !is_halfway || now.leads().is_none() {
            return;
        }
        // An empty change moves a joint membership to its final voters.
        let nothing = ChangeMembers::AddVoterIds(BTreeSet::new());
        match member.raft.change_membership(nothing, false).await {
            Ok(_) => return tracing::info!("finished a change of voters that had stopped halfway"),
            Err(error) => tracing::debug!(%error, "cannot finish the change of voters yet"),
        }
        tokio::time::sleep(FINISH_PAUSE).await;
    }
}
