//! The quorum's own calls, as this node answers them.

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::NodeAddress;
use millrace_model::limits::MAX_METADATA_SNAPSHOT_BYTES;
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::append_reply::Outcome;
use millrace_rpc::proto::raft::raft_server::Raft as Service;
use millrace_rpc::tonic::{Request, Response, Status, Streaming, async_trait};
use openraft::raft::{
    AppendEntriesRequest, AppendError, TransferLeaderRequest, VoteRequest, VoteResponse,
};

use crate::log::LogStore;
use crate::member::Member;
use crate::sole_voter::VoterCount;
use crate::standing::{self, Candidate, Leader};
use crate::types::{LogId, RaftId, Snapshot, SnapshotMeta, TypeConfig, Vote};
use crate::{QuorumInner, elections, lost_terms, wire};

pub(crate) struct RaftService {
    member: Member,
    log: LogStore,
}

impl RaftService {
    pub(crate) fn new(inner: &QuorumInner) -> RaftService {
        RaftService { member: inner.member.clone(), log: inner.log.clone() }
    }

    /// A call meant for another directory must not reach this one: the disk behind the address may
    /// have been wiped, and it has another identity now.
    fn check_target(&self, to: Option<&raft::Id>) -> Result<(), Status> {
        let to = wire::decode_id(to.ok_or(wire::Malformed("target"))?)?;
        if to != self.member.peers.me {
            let what = format!("this is {}, the call is for {to}", self.member.peers.me);
            let has_new_disk = to.node == self.member.peers.me.node;
            return Err(if has_new_disk {
                Status::data_loss(what)
            } else {
                Status::failed_precondition(what)
            });
        }
        Ok(())
    }

    /// Refuses a call if its sender or this node has gone back to a time when it was the only voter.
    fn check_voter_count(&self, sent: Option<&raft::VoterCount>) -> Result<(), Status> {
        let sent = VoterCount::decode(sent);
        let own = self.member.peers.voter_count.get();
        if own.outdates(sent) {
            return Err(Status::failed_precondition("the caller is no longer the only voter"));
        }
        if sent.outdates(own) {
            self.member.standing.note_outdated();
        }
        if self.member.standing.is_outdated() {
            return Err(Status::data_loss("this node has lost metadata"));
        }
        Ok(())
    }

    /// Refuses a leader that this node must not follow. `sent` are the entries that its message names.
    async fn check_leader(&self, vote: Vote, sent: &[LogId]) -> Result<(), Status> {
        let status = self.member.status.borrow().clone();
        let leader = vote.leader_id().voted_for;
        self.check_not_replaced(leader)?;
        // openraft tells a deposed leader of the higher vote, and stores nothing.
        let applied = self.member.applied.borrow().last;
        if self.log.vote().is_some_and(|own| vote.leader_id().term < own.leader_id().term) {
            return Ok(());
        }
        let is_voter = status.membership.voter_ids().any(|voter| voter == leader);
        if applied.is_some_and(|applied| sent.iter().any(|id| standing::contradict(*id, applied))) {
            self.note_contradiction(leader, is_voter);
            return Err(Status::failed_precondition("this node has applied other entries"));
        }
        let caller = Leader { term: vote.leader_id().term, is_stranger: !is_voter };
        if !lost_terms::may_follow(&self.member, &self.log, caller).await {
            return Err(Status::unavailable("this node waits for the other voters"));
        }
        Ok(())
    }

    /// The log of `leader` contradicts what this node has applied.
    fn note_contradiction(&self, leader: RaftId, is_voter: bool) {
        let status = self.member.status.borrow().clone();
        // A leader that this node does not know as a voter may be one from before a recovery. But an only
        // voter that has fallen silent may be one that had gone back to that time.
        let live = self.member.peers.liveness.live_leader();
        let voters = Vec::from_iter(status.membership.voter_ids());
        let has_lost_only_voter =
            matches!(voters[..], [only] if only != status.me && Some(only) != live);
        let node = leader.node;
        if !is_voter && !has_lost_only_voter {
            log_limited!(
                error,
                node,
                "controller {node} is the leader with metadata that differs from this node's, and \
                 is not a voter in this node's metadata; if this node has the disk of a clone of \
                 the cluster, give it its own disk or an empty one; if the quorum was recovered \
                 without that controller, stop it"
            );
        } else if self.member.standing.note_contradiction() {
            tracing::error!(
                "the log of controller {node} contradicts metadata that this node has applied, since \
                 a voter with an old disk helped to elect it; restart this node, which then sets \
                 its metadata aside and copies the leader's"
            );
        }
    }

    /// Lets the next search ask a calling leader whose address this node does not know.
    fn note_stranger(&self, leader: RaftId, place: &NodeAddress) {
        let peers = &self.member.peers;
        if peers.address(leader.node).is_none() {
            peers.learn_address(leader.node, place);
        }
        if !self.member.standing.is_trusted() && !peers.other_voters().contains(&leader.node) {
            peers.learn_leader(leader.node);
        }
    }

    /// A voter that `millrace quorum recover` has removed may return with its disk. It must not depose the
    /// leader; it joins anew.
    fn check_not_replaced(&self, caller: RaftId) -> Result<(), Status> {
        let status = self.member.status.borrow();
        let is_member = |id| status.membership.get_node(&id).is_some();
        if status.leads().is_some() && is_member(RaftId::vacancy(caller.node)) && !is_member(caller)
        {
            return Err(Status::failed_precondition("the quorum was recovered without the caller"));
        }
        Ok(())
    }

    /// The log lacks an entry that this node acknowledged to the calling leader. With its vote, a
    /// leader could be elected that lacks committed entries.
    fn note_lost_entries(&self, missing: Option<LogId>) {
        if self.member.options.is_controller && self.member.standing.note_lost_entries() {
            let index = missing.map_or(0, |id| id.index);
            tracing::warn!(
                "the metadata log lacks entry {index}, which this node had acknowledged as \
                 written; it copies the metadata from the other controllers, and does not vote \
                 until then. Unless the node was restored from a disk snapshot, check its disk"
            );
        }
    }

    /// Whether openraft may decide on this request for a vote.
    async fn may_elect(&self, request: &VoteRequest<TypeConfig>) -> bool {
        let candidate =
            Candidate { term: request.vote.leader_id().term, last: request.last_log_id };
        lost_terms::may_elect(&self.member, &self.log, candidate).await
    }
}

fn stopped(error: impl std::fmt::Display) -> Status {
    Status::unavailable(format!("the quorum does not run here: {error}"))
}

#[async_trait]
impl Service for RaftService {
    async fn append(
        &self,
        request: Request<raft::AppendRequest>,
    ) -> Result<Response<raft::AppendReply>, Status> {
        let request = request.into_inner();
        self.check_target(request.to.as_ref())?;
        self.check_voter_count(request.voter_count.as_ref())?;
        let vote = wire::decode_some_vote(request.vote.as_ref())?;
        let acknowledged = request.acknowledged.as_ref().map(wire::decode_log_id);
        let previous = request.previous.as_ref().map(wire::decode_log_id);
        let entries = request.entries.into_iter().map(wire::decode_entry);
        let rpc = AppendEntriesRequest::<TypeConfig> {
            vote,
            prev_log_id: previous,
            leader_commit: request.committed.as_ref().map(wire::decode_log_id),
            entries: entries.collect::<Result<_, _>>()?,
        };
        let sent = Vec::from_iter(
            previous.into_iter().chain(rpc.entries.iter().map(|entry| entry.log_id)),
        );
        if let Ok(place) = wire::decode_place(request.place.as_ref()) {
            self.note_stranger(vote.leader_id().voted_for, &place);
        }
        self.check_leader(vote, &sent).await?;
        // The leader knows all that is committed once it has committed an entry of its own.
        let committed = rpc.leader_commit.filter(|id| id.leader_id.term == vote.leader_id().term);
        self.member.peers.liveness.back_leases();
        let outcome = match self.member.raft.append_entries(rpc).await.map_err(stopped)? {
            Ok(_) => {
                self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
                let matched = sent.last().copied();
                if committed.is_some() && matched >= committed.max(acknowledged) {
                    self.member.standing.note_caught_up(matched);
                }
                Outcome::Success(true)
            }
            Err(AppendError::Conflict { .. }) => {
                if acknowledged.is_some() && acknowledged >= previous {
                    self.note_lost_entries(previous);
                }
                self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
                Outcome::Conflict(true)
            }
            Err(AppendError::HigherVote(vote)) => Outcome::Higher(wire::encode_vote(&vote)),
        };
        Ok(Response::new(raft::AppendReply { outcome: Some(outcome) }))
    }

    async fn request_vote(
        &self,
        request: Request<raft::VoteRequest>,
    ) -> Result<Response<raft::VoteReply>, Status> {
        let request = request.into_inner();
        self.check_target(request.to.as_ref())?;
        self.check_voter_count(request.voter_count.as_ref())?;
        let wanted = wire::decode_some_vote(request.vote.as_ref())?;
        let own_vote = || self.log.vote().unwrap_or_else(|| self.member.status.borrow().vote);
        // A successor stands in the term after that of the leader which has chosen it, and a term has one leader.
        let is_predecessor = |vote: &Vote| vote.leader_id().term + 1 == wanted.leader_id().term;
        let predecessor = request.leadership_transfer.then(own_vote).filter(is_predecessor);
        let rpc = VoteRequest::<TypeConfig> {
            vote: wanted,
            last_log_id: request.last.as_ref().map(wire::decode_log_id),
            leadership_transfer_from: predecessor,
        };
        let caller = rpc.vote.leader_id().voted_for;
        self.check_not_replaced(caller)?;
        let is_survey = request.pre_vote && rpc.vote.leader_id().term == 0;
        if is_survey && self.member.standing.has_lost_metadata() {
            return Err(Status::data_loss("this node has lost metadata"));
        }
        let answer = if is_survey {
            self.member.raft.pre_vote(rpc).await
        } else if !self.may_elect(&rpc).await {
            // The candidate still learns of a higher term.
            Ok(VoteResponse::new(own_vote(), self.log.last(), false))
        } else if request.pre_vote {
            elections::recheck_leader(&self.member).await;
            self.member.raft.pre_vote(rpc).await
        } else {
            self.member.raft.vote(rpc).await
        };
        let answer = answer.map_err(stopped)?;
        let known = request.known_membership.as_ref().map(wire::decode_log_id);
        let own = self.member.status.borrow().membership.clone();
        let is_news = is_survey && *own.log_id() > known;
        let check = &self.member.clone_check;
        let is_witness = is_survey && self.member.standing.is_trusted();
        Ok(Response::new(raft::VoteReply {
            lease_left_ms: Some(wire::encode_millis(self.member.peers.liveness.lease_left())),
            membership: is_news.then(|| wire::encode_stored_membership(&own)),
            vote: Some(wire::encode_vote(&answer.vote)),
            granted: answer.vote_granted,
            runs: if is_survey { check.own_runs() } else { Vec::new() },
            runs_of_caller: if is_witness { check.runs_of(caller) } else { Vec::new() },
            last_runs: check.last_runs(caller).filter(|_| is_survey && !is_witness),
            counters: is_survey.then(|| self.member.counters.synced()).flatten(),
            counter_of_caller: if is_survey { self.member.counters.of(caller) } else { 0 },
            last: answer.last_log_id.as_ref().map(wire::encode_log_id),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<raft::SnapshotChunk>>,
    ) -> Result<Response<raft::SnapshotReply>, Status> {
        let (vote, snapshot) = self.receive(request.into_inner()).await?;
        self.check_leader(vote, snapshot.meta.last_log_id.as_slice()).await?;
        self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
        self.member.peers.liveness.back_leases();
        let installing = self.member.raft.install_full_snapshot(vote, snapshot);
        let answer = installing.await.map_err(stopped)?;
        let vote = Some(wire::encode_vote(&answer.vote));
        Ok(Response::new(raft::SnapshotReply { vote }))
    }

    async fn transfer_leader(
        &self,
        request: Request<raft::TransferRequest>,
    ) -> Result<Response<raft::TransferReply>, Status> {
        let request = request.into_inner();
        let from = wire::decode_some_vote(request.from.as_ref())?;
        let to = wire::decode_id(request.to.as_ref().ok_or(wire::Malformed("target"))?)?;
        let last = request.last.as_ref().map(wire::decode_log_id);
        if to == self.member.peers.me {
            self.check_leader(from, last.as_slice()).await?;
        }
        // A leader that names itself has lost its majority. The request drops its lease.
        let status = self.member.status.borrow().clone();
        let is_isolated = from.leader_id().voted_for == to && from == status.vote;
        if from.leader_id().voted_for != to {
            self.member.peers.liveness.note_handover();
        }
        let rpc = TransferLeaderRequest::new(from, to, last);
        let answer = self.member.raft.handle_transfer_leader(rpc).await.map_err(stopped)?;
        if is_isolated && to != self.member.peers.me {
            self.member.peers.liveness.note_leader_isolated(to);
        }
        let refusal = answer.err().map(|refusal| refusal.to_string()).unwrap_or_default();
        Ok(Response::new(raft::TransferReply { refusal }))
    }
}

impl RaftService {
    async fn receive(
        &self,
        mut chunks: Streaming<raft::SnapshotChunk>,
    ) -> Result<(Vote, Snapshot), Status> {
        let mut begun: Option<(Vote, SnapshotMeta)> = None;
        let mut pieces = Vec::new();
        let mut bytes = 0;
        while let Some(chunk) = chunks.message().await? {
            if begun.is_none() {
                self.check_target(chunk.to.as_ref())?;
                self.check_voter_count(chunk.voter_count.as_ref())?;
                let vote = wire::decode_some_vote(chunk.vote.as_ref())?;
                let meta = chunk.meta.as_ref().ok_or(wire::Malformed("snapshot"))?;
                begun = Some((vote, wire::decode_meta(meta)?));
            }
            bytes += chunk.data.len();
            if bytes > MAX_METADATA_SNAPSHOT_BYTES {
                return Err(Status::resource_exhausted("the snapshot is too large"));
            }
            // A copy, since the chunk may keep a larger buffer of the connection alive.
            pieces.extend((!chunk.data.is_empty()).then(|| chunk.data.to_vec()));
            if let Some((vote, meta)) = begun.take_if(|_| chunk.last) {
                let joining = move || {
                    let snapshot = Bytes::from(pieces.concat());
                    (crc32c::crc32c(&snapshot), snapshot)
                };
                let (checksum, snapshot) = self.member.host.metadata.blocking(joining).await;
                if checksum != chunk.checksum {
                    return Err(Status::data_loss("the snapshot's checksum does not match"));
                }
                return Ok((vote, Snapshot { meta, snapshot }));
            }
        }
        Err(Status::data_loss("the snapshot ended early"))
    }
}
