//! Elections before the election timeout: when the leader is known to be gone, and when the whole
//! cluster starts and no node leads.
//!
//! Every voter keeps a connection to the leader. If it breaks and a probe fails, the voter drops the
//! leader's lease and stands for election. Voters stand one after the other, so that they do not split the
//! vote. A voter that is asked for a pre-vote probes its leader first, since it may not have seen the
//! connection break. A false alarm costs no term: voters whose leader is alive refuse the pre-vote.
//!
//! A leader may still reach its followers when their answers no longer reach it. It notices that no
//! majority answers and tells the other members, which needs no answer. They can then elect another
//! leader without waiting for the election timeout.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::liveness::{PRE_VOTE_PROBE_TIMEOUT, PeerState};
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::raft_client::RaftClient;
use millrace_rpc::{ChannelPurpose, ConnectionFailure, PeerChannel};
use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::TransferLeaderRequest;
use tokio::time::Instant;

use crate::log::LogStore;
use crate::member::Member;
use crate::quorum_status::QuorumStatus;
use crate::standing::Candidate;
use crate::types::RaftId;
use crate::{hello, lost_terms, wire};

/// A voter stands at least this much later than the one before it.
const STAGGER: Duration = Duration::from_millis(30);
const JITTER_MS: u64 = 12;

/// How long the first candidate, this voter or another, has until the next one stands. Each later
/// candidate has twice as long as the one before, up to the election timeout: a vote waits for a disk,
/// and a candidacy that the next one cuts short wins nothing.
const FIRST_ROUND_TIMEOUT: Duration = Duration::from_millis(120);

/// How often a voter that knows no leader asks the others at a start.
const ASK_INTERVAL: Duration = Duration::from_millis(25);

pub(crate) struct Elections {
    member: Member,
    log: LogStore,
    /// The newest term that this voter has seen.
    term: Option<u64>,
    last_candidacy: Option<Instant>,
    round_timeout: Duration,
}

impl Elections {
    pub(crate) fn new(member: Member, log: LogStore) -> Elections {
        Elections {
            member,
            log,
            term: None,
            last_candidacy: None,
            round_timeout: FIRST_ROUND_TIMEOUT,
        }
    }

    /// Runs until openraft stops.
    pub(crate) async fn run(mut self) {
        while let Some(status) = self.member.running_status() {
            self.member.peers.learn_membership(&status.membership);
            self.note_candidacy(&status);
            let known = status.leader.filter(|leader| *leader != status.me);
            let next = match (status.is_voter(), known) {
                (true, Some(leader))
                    if self.member.peers.liveness.live_leader() == Some(leader) =>
                {
                    self.watch_leader(leader, &status).await
                }
                (true, _) if status.leads().is_none() => self.find_leader(&status).await,
                _ => self.member.status.changed().await.ok(),
            };
            if next.is_none() {
                return;
            }
        }
    }

    /// Waits for `done` unless the status changes first. The outer `None` means that openraft stopped.
    async fn unless_changed<T>(&mut self, done: impl Future<Output = T>) -> Option<Option<T>> {
        tokio::select! {
            biased;
            changed = self.member.status.changed() => changed.ok().map(|()| None),
            done = done => Some(Some(done)),
        }
    }

    /// Follows the connection to the leader; if it is gone, stands for election.
    async fn watch_leader(&mut self, leader: RaftId, status: &QuorumStatus) -> Option<()> {
        let channel = self.member.peers.channels.channel(leader.node, ChannelPurpose::Raft);
        let mut leader_isolated = self.member.peers.liveness.leader_isolated.subscribe();
        let probe_timeout = self.member.peers.times.leader_probe_timeout();
        let leader_loss = async move {
            tokio::select! {
                biased;
                _ = leader_isolated.changed() => LeaderLoss::LeaderIsolated,
                leader_loss = leader_loss(&channel, probe_timeout) => leader_loss,
            }
        };
        match self.unless_changed(leader_loss).await? {
            None => return Some(()),
            Some(LeaderLoss::LeaderIsolated) => {
                tracing::info!(%leader, "the controller reports that it cannot reach a majority of the voters: electing another");
                return self.stand_for_election(status, leader).await;
            }
            Some(LeaderLoss::Unreachable) => {
                tracing::debug!(%leader, "the leader cannot be reached from here");
                self.unless_changed(tokio::time::sleep(probe_timeout)).await?;
                return Some(());
            }
            Some(LeaderLoss::ConnectionBroke) => {}
        }
        if probe_leader(&self.member, leader, probe_timeout).await == PeerState::Alive {
            return Some(());
        }
        give_up_leader(&self.member, status, leader).await;
        self.stand_for_election(status, leader).await
    }

    /// Stands for election in turn, until there is a new leader or a new candidate.
    async fn stand_for_election(&mut self, seen: &QuorumStatus, gone: RaftId) -> Option<()> {
        loop {
            let waiting = tokio::time::sleep(self.candidacy_delay(seen, Some(gone), STAGGER));
            // A leader that sends again was not gone, only unreachable from here.
            if self.unless_changed(waiting).await?.is_none()
                || self.member.peers.liveness.live_leader().is_some()
            {
                return Some(());
            }
            if self.campaign().await?.is_none() {
                return Some(());
            }
        }
    }

    /// A new term without a leader is a candidacy, this voter's or another's.
    fn note_candidacy(&mut self, status: &QuorumStatus) {
        if status.leader.is_some() {
            self.round_timeout = FIRST_ROUND_TIMEOUT;
            self.last_candidacy = None;
        } else if self.term.is_some_and(|term| term < status.term) {
            if self.last_candidacy.is_some() {
                let longest = self.member.peers.times.longest_round();
                self.round_timeout = (2 * self.round_timeout).min(longest);
            }
            self.last_candidacy = Some(self.member.host.clock.now());
        }
        self.term = Some(status.term);
    }

    /// Stands for election, and waits for the end of the round or a change of the status.
    async fn campaign(&mut self) -> Option<Option<()>> {
        if !self.may_stand().await {
            return self.unless_changed(tokio::time::sleep(ASK_INTERVAL)).await;
        }
        self.member.raft.trigger().elect(true).await.ok()?;
        self.unless_changed(tokio::time::sleep(self.round_timeout)).await
    }

    /// A candidate votes for itself, so it needs what a vote for another node needs.
    async fn may_stand(&self) -> bool {
        let term = self.member.status.borrow().term + 1;
        let candidate = Candidate { term, last: self.log.last() };
        lost_terms::may_stand(&self.member, &self.log, candidate).await
    }

    /// How long this voter leaves to the voters before it: `stagger` to each.
    fn candidacy_delay(
        &self,
        status: &QuorumStatus,
        gone: Option<RaftId>,
        stagger: Duration,
    ) -> Duration {
        let others = status.membership.voter_ids().filter(|id| Some(*id) != gone);
        let turns: Duration = others.filter(|id| *id < status.me).map(|_| stagger).sum();
        turns + Duration::from_millis(self.member.host.random.range(0..JITTER_MS))
    }

    /// This voter knows no leader. It asks the other voters, and stands for election if none of them
    /// knows one and a majority answers.
    async fn find_leader(&mut self, status: &QuorumStatus) -> Option<()> {
        let voters: Vec<RaftId> = status.membership.voter_ids().collect();
        let others = voters.iter().filter(|id| **id != status.me).map(|id| id.node);
        let times = self.member.peers.times;
        let asked_at = self.member.host.clock.now();
        let mut answers =
            hello::ask_all(&self.member.peers, others, times.leader_probe_timeout()).await;
        // A voter's node may have formed a quorum of its own on a new disk.
        answers.retain(|answer| {
            answer.leader.is_none() || status.membership.get_node(&answer.id).is_some()
        });
        // A voter that names this node as the leader means its process before a restart.
        let mut leaders = answers.iter().filter_map(|answer| answer.leader.as_ref());
        let led = leaders.any(|(leader, _)| *leader != status.me)
            || self.member.peers.liveness.live_leader().is_some();
        if !led && 2 * (answers.len() + 1) > voters.len() && self.may_stand().await {
            let now = self.member.host.clock.now();
            let round_end = self.last_candidacy.map_or(now, |at| now.max(at + self.round_timeout));
            let handover = self.member.peers.liveness.last_handover();
            let round_end =
                handover.map_or(round_end, |at| round_end.max(at + times.handover_timeout()));
            // Distant voters would split the vote if they stood less than a round trip apart.
            let stagger = (now - asked_at).clamp(STAGGER, times.leader_probe_timeout());
            let delay = self.candidacy_delay(status, None, stagger);
            let waiting = tokio::time::sleep_until(round_end + delay);
            if self.unless_changed(waiting).await?.is_some() {
                let term = status.term;
                log_limited!(info, term, term, "no controller is active: standing for election");
                self.campaign().await?;
            }
            return Some(());
        }
        self.unless_changed(tokio::time::sleep(ASK_INTERVAL)).await?;
        Some(())
    }
}

/// How a connection to the leader ended.
enum LeaderLoss {
    /// The connection broke, or the leader's machine refuses it.
    ConnectionBroke,
    /// No connection could be made; the election timeout decides.
    Unreachable,
    /// The leader says that no majority answers it.
    LeaderIsolated,
}

/// Connects to the leader and waits until that breaks.
async fn leader_loss(channel: &PeerChannel, connect_timeout: Duration) -> LeaderLoss {
    match tokio::time::timeout(connect_timeout, channel.connect()).await {
        Ok(Ok(())) => {}
        Ok(Err(ConnectionFailure::Refused(_))) => return LeaderLoss::ConnectionBroke,
        Ok(Err(_)) | Err(_) => return LeaderLoss::Unreachable,
    }
    let _ = channel.connection_state().wait_for(|state| !state.is_connected()).await;
    LeaderLoss::ConnectionBroke
}

/// Another voter asks for a pre-vote. If the leader is dead, its lease must not make this voter refuse.
pub(crate) async fn recheck_leader(member: &Member) {
    let status = member.status.borrow().clone();
    if let Some(leader) = status.leader.filter(|id| *id != status.me && status.is_voter())
        && member.peers.liveness.live_leader() == Some(leader)
        && probe_leader(member, leader, PRE_VOTE_PROBE_TIMEOUT).await == PeerState::Dead
    {
        give_up_leader(member, &status, leader).await;
    }
}

async fn probe_leader(member: &Member, leader: RaftId, limit: Duration) -> PeerState {
    hello::probe(&member.peers, leader.node, limit, |hello| hello.leads_as(leader)).await
}

/// Drops the leader's lease, which is this voter's promise not to vote for another.
async fn give_up_leader(member: &Member, status: &QuorumStatus, leader: RaftId) {
    tracing::info!(%leader, term = status.term, "the active controller is unreachable: electing another");
    member.peers.liveness.note_leader_gone();
    // A transfer to a node other than this one only drops the lease.
    let request = TransferLeaderRequest::new(status.vote, status.vote.leader_id().voted_for, None);
    if let Err(error) = member.raft.handle_transfer_leader(request).await {
        tracing::debug!(%error, "could not drop the leader's lease");
    }
}

/// This leader has lost its majority. It reports that to the members, and then pauses its heartbeats.
pub(crate) fn step_aside(member: &Member) {
    if !member.peers.liveness.step_aside() {
        return;
    }
    let status = member.status.borrow().clone();
    let why = "this controller cannot reach a majority of the voters: it pauses, so that another can be elected";
    log_limited!(warn, status.term, "{why}");
    let request = raft::TransferRequest {
        from: Some(wire::encode_vote(&status.vote)),
        to: Some(wire::encode_id(&status.me)),
        last: None,
    };
    for (to, _) in status.membership.nodes().filter(|(id, _)| **id != status.me) {
        let channel = member.peers.channels.channel(to.node, ChannelPurpose::Raft);
        let request = request.clone();
        let report = async move { RaftClient::new(channel).transfer_leader(request).await };
        // The answer may never arrive.
        let limit = member.peers.times.slow_probe_timeout();
        member.host.control.spawn(tokio::time::timeout(limit, report));
    }
}

/// If this node leads, it transfers the leadership to the one of `voters` that answers and has the
/// longest log.
pub(crate) async fn hand_over(member: &Member, voters: &BTreeSet<RaftId>) {
    let me = member.peers.me;
    let mut status = member.status.clone();
    if status.borrow().leads().is_none() {
        return;
    }
    let times = member.peers.times;
    let successor = {
        let metrics = member.raft.metrics();
        let metrics = metrics.borrow_watched();
        let silence = |id: &RaftId| Some(metrics.heartbeat.as_ref()?.get(id)?.as_ref()?.elapsed());
        let answers = |id: &RaftId| silence(id).is_some_and(|since| since < times.lease());
        let matched = metrics.replication.iter().flatten();
        let others = matched.filter(|(id, _)| **id != me && voters.contains(*id));
        others.max_by_key(|(id, matched)| (answers(id), **matched)).map(|(id, _)| *id)
    };
    let Some(successor) = successor else { return };
    member.peers.liveness.note_handover();
    if member.raft.trigger().transfer_leader(successor).await.is_ok() {
        let handed_over = status.wait_for(|now| now.leader.is_some_and(|leader| leader != me));
        let _ = tokio::time::timeout(times.handover_timeout(), handed_over).await;
    }
}
