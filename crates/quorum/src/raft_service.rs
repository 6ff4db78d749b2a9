//! The quorum's own calls, as this node answers them.

use bytes::Bytes;
use millrace_model::limits::MAX_METADATA_SNAPSHOT_BYTES;
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::append_reply::Outcome;
use millrace_rpc::proto::raft::raft_server::Raft as Service;
use millrace_rpc::tonic::{Request, Response, Status, Streaming, async_trait};
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, TransferLeaderRequest, VoteRequest,
};

use crate::elections;
use crate::member::Member;
use crate::types::{LogId, Snapshot, SnapshotMeta, TypeConfig, Vote};
use crate::wire;

pub(crate) struct RaftService {
    pub(crate) member: Member,
}

impl RaftService {
    /// A call meant for another directory must not reach this one: the disk behind the address may
    /// have been wiped, and it has another identity now.
    fn check_target(&self, to: Option<&raft::Id>) -> Result<(), Status> {
        let to = wire::decode_id(to.ok_or(wire::Malformed("target"))?)?;
        if to != self.member.peers.me {
            let what = format!("this is {}, the call is for {to}", self.member.peers.me);
            return Err(Status::failed_precondition(what));
        }
        Ok(())
    }

    /// The log lacks an entry that this node acknowledged to the calling leader. With its vote, a
    /// leader could be elected that lacks committed entries.
    fn end_for_lost_entries(&self, missing: Option<LogId>) {
        let index = missing.map_or(0, |id| id.index);
        (self.member.host.fatal)(&format!(
            "the metadata log lacks entry {index}, which this node had acknowledged as written: the \
             disk does not keep what it reports as written. Replace it, and start this node with an \
             empty metadata directory; it then joins the quorum anew"
        ));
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
        let outcome = match self.member.raft.append_entries(rpc).await.map_err(stopped)? {
            AppendEntriesResponse::Success | AppendEntriesResponse::PartialSuccess(_) => {
                self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
                Outcome::Success(true)
            }
            AppendEntriesResponse::Conflict => {
                if acknowledged.is_some() && acknowledged >= previous {
                    self.end_for_lost_entries(previous);
                }
                self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
                Outcome::Conflict(true)
            }
            AppendEntriesResponse::HigherVote(vote) => Outcome::Higher(wire::encode_vote(&vote)),
        };
        Ok(Response::new(raft::AppendReply { outcome: Some(outcome) }))
    }

    async fn request_vote(
        &self,
        request: Request<raft::VoteRequest>,
    ) -> Result<Response<raft::VoteReply>, Status> {
        let request = request.into_inner();
        self.check_target(request.to.as_ref())?;
        let rpc = VoteRequest::<TypeConfig> {
            vote: wire::decode_some_vote(request.vote.as_ref())?,
            last_log_id: request.last.as_ref().map(wire::decode_log_id),
            leadership_transfer: request.leadership_transfer,
        };
        let answer = if request.pre_vote {
            elections::recheck_leader(&self.member).await;
            self.member.raft.pre_vote(rpc).await
        } else {
            self.member.raft.vote(rpc).await
        };
        let answer = answer.map_err(stopped)?;
        Ok(Response::new(raft::VoteReply {
            vote: Some(wire::encode_vote(&answer.vote)),
            granted: answer.vote_granted,
            last: answer.last_log_id.as_ref().map(wire::encode_log_id),
        }))
    }

    async fn install_snapshot(
        &self,
        request: Request<Streaming<raft::SnapshotChunk>>,
    ) -> Result<Response<raft::SnapshotReply>, Status> {
        let (vote, snapshot) = self.receive(request.into_inner()).await?;
        self.member.peers.liveness.confirm_leader(vote.leader_id().voted_for);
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
