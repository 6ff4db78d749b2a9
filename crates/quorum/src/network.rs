//! How this node calls the others of the quorum.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::{Mutex, Tasks, log_limited};
use millrace_model::{NodeAddress, limits};
use millrace_rpc::proto::raft;
use millrace_rpc::proto::raft::append_reply::Outcome;
use millrace_rpc::proto::raft::raft_client::RaftClient;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, PeerChannel};
use openraft::errors::{RPCError, ReplicationClosed, StreamingError, Unreachable};
use openraft::network::{RPCOption, RaftNetworkFactory, RaftNetworkV2};
use openraft::raft::{
    AppendEntriesRequest, AppendError, AppendResult, SnapshotResponse, TransferLeaderError,
    TransferLeaderRequest, TransferLeaderResponse, VoteRequest, VoteResponse,
};
use prost::Message;

use crate::peers::Peers;
use crate::sole_voter::VoterCount;
use crate::types::{LogId, RaftId, Snapshot, TypeConfig, Vote};
use crate::wire;

/// Bytes of a snapshot in one message.
const CHUNK_BYTES: usize = 1024 * 1024;

/// An append above this size does not take the connection that carries the heartbeats.
const LARGE_APPEND_BYTES: usize = 2 * limits::METADATA_CATCH_UP_BYTES;

/// What a slow network and a slow disk together take at least, in bytes a millisecond.
const LEAST_BYTES_PER_MS: usize = 4096;

/// How long a whole snapshot may take, beside the time for its bytes.
const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(60);

/// The time that this many bytes are given to arrive and to be synced.
pub(crate) fn transfer_time(bytes: usize) -> Duration {
    Duration::from_millis((bytes / LEAST_BYTES_PER_MS) as u64)
}

type CallError = RPCError<TypeConfig>;

/// The newest term in which a member has acknowledged entries to this node, and the last of them.
type Acknowledged = Arc<Mutex<(u64, Option<LogId>)>>;

/// Makes the clients of the members.
pub(crate) struct Network {
    peers: Peers,
    /// Where checksums of snapshots are computed.
    tasks: Tasks,
    /// Shared by all clients of a member: openraft has one for entries and another for heartbeats.
    acknowledged: BTreeMap<RaftId, Acknowledged>,
}

impl Network {
    pub(crate) fn new(peers: Peers, tasks: Tasks) -> Network {
        Network { peers, tasks, acknowledged: BTreeMap::new() }
    }
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = PeerClient;

    async fn new_client(&mut self, target: RaftId, node: &NodeAddress) -> PeerClient {
        self.peers.learn_member(target, node);
        PeerClient {
            peers: self.peers.clone(),
            tasks: self.tasks.clone(),
            target,
            calls: self.peers.channels.channel(target.node, ChannelPurpose::Raft),
            snapshots: self.peers.channels.channel(target.node, ChannelPurpose::Control),
            acknowledged: self.acknowledged.entry(target).or_default().clone(),
        }
    }
}

/// One member, as this node calls it.
pub(crate) struct PeerClient {
    peers: Peers,
    tasks: Tasks,
    target: RaftId,
    calls: PeerChannel,
    snapshots: PeerChannel,
    acknowledged: Acknowledged,
}

impl PeerClient {
    fn client(&self) -> RaftClient<PeerChannel> {
        PeerClient::client_on(&self.calls)
    }

    fn client_on(channel: &PeerChannel) -> RaftClient<PeerChannel> {
        RaftClient::new(channel.clone())
            .max_decoding_message_size(limits::MAX_PEER_MESSAGE_BYTES)
            .max_encoding_message_size(limits::MAX_PEER_MESSAGE_BYTES)
    }

    fn note_acknowledged(&self, term: u64, last: Option<LogId>) {
        let mut newest = self.acknowledged.lock();
        *newest = (term, last).max(*newest);
    }

    async fn ask_vote(
        &self,
        request: VoteRequest<TypeConfig>,
        pre_vote: bool,
        limit: Duration,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        if !pre_vote {
            self.peers.liveness.note_own_vote();
        }
        let request = raft::VoteRequest {
            to: Some(wire::encode_id(&self.target)),
            vote: Some(wire::encode_vote(&request.vote)),
            last: request.last_log_id.as_ref().map(wire::encode_log_id),
            leadership_transfer: request.leadership_transfer_from.is_some(),
            pre_vote,
            voter_count: self.peers.voter_count.get().encode(),
            known_membership: None,
        };
        let reply = within(limit, self.client().request_vote(request)).await?.into_inner();
        let vote = wire::decode_some_vote(reply.vote.as_ref()).map_err(|e| failed(&e))?;
        let last = reply.last.as_ref().map(wire::decode_log_id);
        if reply.granted && !pre_vote {
            self.peers.liveness.note_lease_left(reply.lease_left_ms.map(wire::decode_millis));
        }
        Ok(VoteResponse::new(vote, last, reply.granted))
    }
}

/// Every failure counts as unreachable, so that openraft backs off instead of spinning.
fn failed(error: &(impl std::error::Error + 'static)) -> CallError {
    CallError::Unreachable(Unreachable::new(error))
}

async fn within<T>(
    limit: Duration,
    call: impl Future<Output = Result<T, Status>>,
) -> Result<T, CallError> {
    match tokio::time::timeout(limit, call).await {
        Ok(answer) => answer.map_err(|status| failed(&status)),
        Err(elapsed) => Err(failed(&elapsed)),
    }
}

impl RaftNetworkV2<TypeConfig> for PeerClient {
    type SnapshotData = Bytes;

    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, CallError> {
        if self.peers.liveness.is_stepping_aside() {
            return Err(failed(&Status::unavailable("this leader steps aside")));
        }
        let term = rpc.vote.leader_id().term;
        let (acknowledged_in, acknowledged) = *self.acknowledged.lock();
        let acknowledged = acknowledged.filter(|_| acknowledged_in == term);
        let place = self.peers.address(self.peers.me.node).filter(|_| rpc.entries.is_empty());
        let request = raft::AppendRequest {
            to: Some(wire::encode_id(&self.target)),
            vote: Some(wire::encode_vote(&rpc.vote)),
            previous: rpc.prev_log_id.as_ref().map(wire::encode_log_id),
            committed: rpc.leader_commit.as_ref().map(wire::encode_log_id),
            entries: rpc.entries.iter().map(wire::encode_entry).collect(),
            acknowledged: acknowledged.as_ref().map(wire::encode_log_id),
            place: place.as_ref().map(wire::encode_place),
            voter_count: self.peers.voter_count.get().encode(),
        };
        let bytes = request.encoded_len();
        let limit = if rpc.entries.is_empty() {
            option.hard_ttl()
        } else {
            self.peers.times.append_timeout() + transfer_time(bytes)
        };
        // Heartbeats must not wait behind a large entry.
        let channel = if bytes > LARGE_APPEND_BYTES { &self.snapshots } else { &self.calls };
        let reply = within(limit, PeerClient::client_on(channel).append(request)).await?;
        let reply = reply.into_inner();
        match reply.outcome {
            Some(Outcome::Success(_)) => {
                let last = rpc.entries.last().map(|entry| entry.log_id).or(rpc.prev_log_id);
                self.note_acknowledged(term, last);
                Ok(Ok(last))
            }
            Some(Outcome::Conflict(_)) => {
                if acknowledged >= rpc.prev_log_id {
                    let node = self.target.node;
                    log_limited!(
                        warn,
                        node,
                        "node {node} lost entries of the metadata log that it had acknowledged, \
                         and gets them again; unless it was restored from a disk snapshot, check \
                         its disk"
                    );
                }
                // An append from the beginning of the log cannot conflict.
                let log_id = rpc.prev_log_id.ok_or_else(|| failed(&wire::Malformed("conflict")))?;
                Ok(Err(AppendError::Conflict { log_id, hint: None }))
            }
            Some(Outcome::Higher(vote)) => {
                let vote = wire::decode_vote(&vote).map_err(|e| failed(&e))?;
                Ok(Err(AppendError::HigherVote(vote)))
            }
            None => Err(failed(&wire::Malformed("append reply"))),
        }
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.ask_vote(rpc, false, option.hard_ttl()).await
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, CallError> {
        self.ask_vote(rpc, true, option.hard_ttl()).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let limit = SNAPSHOT_TIMEOUT + transfer_time(snapshot.snapshot.len());
        let target = self.target;
        let last = snapshot.meta.last_log_id;
        let count = self.peers.voter_count.get();
        let chunks = self.tasks.blocking(move || chunks(target, vote, count, &snapshot)).await;
        let chunks = futures::stream::iter(chunks);
        let mut client = RaftClient::new(self.snapshots.clone());
        let sending = within(limit, client.install_snapshot(chunks));
        let reply = tokio::select! {
            biased;
            closed = cancel => return Err(StreamingError::Closed(closed)),
            reply = sending => reply?.into_inner(),
        };
        let answer = wire::decode_some_vote(reply.vote.as_ref()).map_err(|e| failed(&e))?;
        if answer == vote {
            self.note_acknowledged(vote.leader_id().term, last);
        }
        Ok(SnapshotResponse::new(answer))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, CallError> {
        let expected = request.last_log_id().copied();
        let request = raft::TransferRequest {
            from: Some(wire::encode_vote(request.from_leader())),
            to: Some(wire::encode_id(request.to_node_id())),
            last: expected.as_ref().map(wire::encode_log_id),
        };
        let reply = within(option.hard_ttl(), self.client().transfer_leader(request)).await?;
        if reply.into_inner().refusal.is_empty() {
            Ok(Ok(()))
        } else {
            Ok(Err(TransferLeaderError::LogNotFlushed { expected, actual: None }))
        }
    }
}

fn chunks(
    target: RaftId,
    vote: Vote,
    count: VoterCount,
    snapshot: &Snapshot,
) -> Vec<raft::SnapshotChunk> {
    let data = &snapshot.snapshot;
    let starts = (0..data.len().max(1)).step_by(CHUNK_BYTES);
    let mut chunks: Vec<_> = starts
        .map(|start| raft::SnapshotChunk {
            data: data.slice(start..data.len().min(start + CHUNK_BYTES)),
            ..raft::SnapshotChunk::default()
        })
        .collect();
    if let Some(first) = chunks.first_mut() {
        first.to = Some(wire::encode_id(&target));
        first.vote = Some(wire::encode_vote(&vote));
        first.voter_count = count.encode();
        first.meta = Some(wire::encode_meta(&snapshot.meta));
    }
    if let Some(last) = chunks.last_mut() {
        last.last = true;
        last.checksum = crc32c::crc32c(data);
    }
    chunks
}
