//! Asking other nodes who they are, which leader they follow, and whether they are alive.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use millrace_host::log_limited;
use millrace_model::liveness::PeerState;
use millrace_model::{BrokerId, Incarnation, NodeAddress};
use millrace_rpc::proto::control::control_client::ControlClient;
use millrace_rpc::proto::control::{HelloReply, HelloRequest};
use millrace_rpc::proto::raft;
use millrace_rpc::tonic::Code;
use millrace_rpc::{ChannelPurpose, ConnectionFailure, PeerChannel};

use crate::control_wire;
use crate::member::Member;
use crate::peers::Peers;
use crate::sole_voter::VoterCount;
use crate::types::RaftId;
use crate::wire::{self, Malformed};

/// A node's answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) id: RaftId,
    /// This run of its process.
    pub(crate) incarnation: Incarnation,
    /// The node's metadata log has no entries.
    pub(crate) empty: bool,
    /// The node's metadata log has no entries, and the node has not voted.
    pub(crate) pristine: bool,
    /// The node's metadata log has at most the entries of the first election.
    pub(crate) is_unformed: bool,
    pub(crate) leader: Option<(RaftId, NodeAddress)>,
    pub(crate) term: u64,
    pub(crate) can_become_voter: bool,
    /// The node's address and the members in its log. Only [`announce`] gets them.
    pub(crate) place: Option<NodeAddress>,
    pub(crate) members: Vec<RaftId>,
    /// Those of the members that vote.
    pub(crate) voters: Vec<(RaftId, NodeAddress)>,
    /// The node has lost metadata, and has not caught up yet.
    pub(crate) is_behind: bool,
    pub(crate) voter_count: VoterCount,
}

impl Hello {
    /// Whether the node is this member and leads the quorum.
    pub(crate) fn leads_as(&self, leader: RaftId) -> bool {
        self.id == leader && self.leader.as_ref().is_some_and(|(id, _)| *id == leader)
    }
}

/// The leader of the highest term among those that the answers name.
pub(crate) fn newest_leader(hellos: &[Hello]) -> Option<&(RaftId, NodeAddress)> {
    hellos.iter().max_by_key(|hello| (hello.leader.is_some(), hello.term))?.leader.as_ref()
}

fn decode_member(member: &raft::Member) -> Result<(RaftId, NodeAddress), Malformed> {
    let id = wire::decode_id(member.id.as_ref().ok_or(Malformed("member"))?)?;
    Ok((id, wire::decode_place(member.node.as_ref())?))
}

fn decode(reply: &HelloReply) -> Result<Hello, Malformed> {
    Ok(Hello {
        id: wire::decode_id(reply.id.as_ref().ok_or(Malformed("hello"))?)?,
        incarnation: Incarnation(control_wire::decode_uuid(&reply.incarnation)?),
        empty: reply.empty,
        pristine: reply.pristine,
        is_unformed: reply.is_unformed || reply.empty,
        leader: reply.leader.as_ref().map(decode_member).transpose()?,
        term: reply.term,
        can_become_voter: reply.can_become_voter,
        place: wire::decode_place(reply.place.as_ref()).ok(),
        members: reply.members.iter().map(wire::decode_id).collect::<Result<_, _>>()?,
        voters: reply.voters.iter().map(decode_member).collect::<Result<_, _>>()?,
        is_behind: reply.is_behind,
        voter_count: VoterCount::decode(reply.voter_count.as_ref()),
    })
}

/// Asks in search of the quorum. Tells this node's address, and how far it has applied the metadata.
pub(crate) async fn announce(member: &Member, channel: PeerChannel) -> Option<Hello> {
    // An only voter may have gone back to that time, and have decided by itself since.
    let has_one_voter = member.status.borrow().membership.voter_ids().count() == 1;
    let is_witness = !has_one_voter && !member.standing.has_lost_metadata();
    let applied = member.applied.borrow().last.filter(|_| is_witness);
    let request = HelloRequest {
        place: Some(wire::encode_place(&member.options.place)),
        applied: applied.as_ref().map(wire::encode_log_id),
    };
    send(channel, request, member.peers.times.slow_probe_timeout()).await.ok()
}

/// The answer of `id`, if that is the node at `place`.
pub(crate) async fn ask_at(peers: &Peers, id: RaftId, place: &NodeAddress) -> Option<Hello> {
    let channel = peers.channels.channel_to_address(&place.host, place.port);
    ask(channel, peers.times.slow_probe_timeout()).await.ok().filter(|hello| hello.id == id)
}

async fn ask(channel: PeerChannel, limit: Duration) -> Result<Hello, ConnectionFailure> {
    send(channel, HelloRequest::default(), limit).await
}

/// Retries, since the first call may only reveal that the connection broke.
async fn send(
    channel: PeerChannel,
    request: HelloRequest,
    limit: Duration,
) -> Result<Hello, ConnectionFailure> {
    let place = || "the peer".to_owned();
    let asking = async {
        let mut failure = ConnectionFailure::NoAddress;
        for _ in 0..3 {
            match channel.connect().await {
                // A process that dies during the login refuses the next connection.
                Err(broken @ ConnectionFailure::Broken(..)) => {
                    failure = broken;
                    continue;
                }
                connected => connected?,
            }
            match ControlClient::new(channel.clone()).hello(request.clone()).await {
                Ok(reply) => {
                    return decode(&reply.into_inner())
                        .map_err(|error| ConnectionFailure::Broken(place(), error.to_string()));
                }
                Err(status) => {
                    if status.code() == Code::FailedPrecondition {
                        let why = status.message();
                        log_limited!(
                            warn,
                            why,
                            "another node refuses this node: {why}. Check the cluster id, node.id and \
                             the addresses of the controllers on both nodes"
                        );
                    }
                    failure = ConnectionFailure::Broken(place(), status.to_string());
                }
            }
        }
        Err(failure)
    };
    let slow = || Err(ConnectionFailure::Unreachable(place(), "no response in time".to_owned()));
    tokio::time::timeout(limit, asking).await.unwrap_or_else(|_| slow())
}

/// Asks these nodes at the same time, and returns the answers that came in time.
pub(crate) async fn ask_all(
    peers: &Peers,
    nodes: impl Iterator<Item = BrokerId>,
    limit: Duration,
) -> Vec<Hello> {
    let asking = nodes.map(|node| async move {
        let answer = ask(peers.channels.channel(node, ChannelPurpose::Control), limit).await;
        answer.ok().filter(|hello| hello.id.node == node)
    });
    join_all(asking).await.into_iter().flatten().collect()
}

/// Those of `nodes` that do not answer.
pub(crate) async fn unreachable(
    peers: &Peers,
    mut nodes: BTreeSet<BrokerId>,
) -> BTreeSet<BrokerId> {
    nodes.remove(&peers.me.node);
    for hello in ask_all(peers, nodes.iter().copied(), peers.times.slow_probe_timeout()).await {
        nodes.remove(&hello.id.node);
    }
    nodes
}

/// Finds a peer's state without waiting for its timeout. The peer is dead if its machine refuses the
/// connection or the answer is not the expected one, as after a restart. This is what makes the failover
/// after a crash take milliseconds. Without an answer the peer is only suspect.
pub(crate) async fn probe(
    peers: &Peers,
    node: BrokerId,
    limit: Duration,
    is_expected: impl Fn(&Hello) -> bool,
) -> PeerState {
    match ask(peers.channels.channel(node, ChannelPurpose::Control), limit).await {
        Ok(hello) if is_expected(&hello) => PeerState::Alive,
        Ok(_) | Err(ConnectionFailure::Refused(_)) => PeerState::Dead,
        Err(failure) => {
            tracing::debug!(%node, %failure, "a node does not answer");
            PeerState::Suspect
        }
    }
}
