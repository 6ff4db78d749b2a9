//! Two nodes over loopback: identity, refusals, broken connections, large messages.

#![allow(clippy::unwrap_used)]

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::BoxFuture;
use millrace_host::{BoxStream, Host, Tasks};
use millrace_model::{BrokerId, DirectoryId, Incarnation, limits};
use millrace_rpc::proto::raft::raft_client::RaftClient;
use millrace_rpc::proto::raft::raft_server::{Raft, RaftServer};
use millrace_rpc::proto::raft::{self, entry::Payload};
use millrace_rpc::tonic::{self, Request, Response, Status, Streaming};
use millrace_rpc::{
    Callee, ChannelPurpose, ConnectionFailure, ConnectionState, Dial, NodeIdentity, PeerChannel,
    PeerChannels, PeerIdentity, PeerListener, PeerServer, Routes,
};
use millrace_testkit::timing;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::sync::mpsc;

fn identity(cluster: &str, node: i32) -> NodeIdentity {
    NodeIdentity {
        cluster_id: cluster.into(),
        node: BrokerId(node),
        directory: DirectoryId::default(),
        incarnation: Incarnation::default(),
    }
}

fn host() -> Host {
    let tasks = Tasks::on(Handle::current());
    Host::real(tasks.clone(), tasks)
}

/// Answers appends and reports their callers.
struct Answers(mpsc::UnboundedSender<PeerIdentity>);

#[tonic::async_trait]
impl Raft for Answers {
    async fn append(
        &self,
        request: Request<raft::AppendRequest>,
    ) -> Result<Response<raft::AppendReply>, Status> {
        self.0.send(PeerIdentity::of(&request)?).unwrap();
        Ok(Response::new(raft::AppendReply::default()))
    }

    async fn request_vote(
        &self,
        _: Request<raft::VoteRequest>,
    ) -> Result<Response<raft::VoteReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn install_snapshot(
        &self,
        _: Request<Streaming<raft::SnapshotChunk>>,
    ) -> Result<Response<raft::SnapshotReply>, Status> {
        Err(Status::unimplemented(""))
    }

    async fn transfer_leader(
        &self,
        _: Request<raft::TransferRequest>,
    ) -> Result<Response<raft::TransferReply>, Status> {
        Err(Status::unimplemented(""))
    }
}

/// Node 1 of cluster `c` on a port; stops when the server is told to and the port is freed when
/// the task is aborted.
async fn start(
    callers: mpsc::UnboundedSender<PeerIdentity>,
) -> (PeerServer, u16, tokio::task::AbortHandle) {
    let host = host();
    let service =
        RaftServer::new(Answers(callers)).max_decoding_message_size(limits::MAX_PEER_MESSAGE_BYTES);
    let server = PeerServer::new(identity("c", 1), Routes::new(service));
    let mut listener = host.network.listen("127.0.0.1", 0).await.unwrap();
    let port = listener.local_address().unwrap().port();
    let serving = server.clone();
    let accepting = tokio::spawn(async move {
        while let Ok(stream) = listener.accept().await {
            let server = serving.clone();
            let tasks = host.control.clone();
            tokio::spawn(async move { server.serve(stream, &tasks).await });
        }
    });
    (server, port, accepting.abort_handle())
}

async fn append(channel: PeerChannel, bytes: usize) -> Result<(), Status> {
    let entry =
        raft::Entry { log_id: None, payload: Some(Payload::Batch(Bytes::from(vec![7; bytes]))) };
    let request = raft::AppendRequest { entries: vec![entry], ..Default::default() };
    RaftClient::new(channel).append(request).await.map(drop)
}

fn peer(cluster: &str, target: i32, port: u16) -> (PeerChannels, PeerChannel) {
    let channels = PeerChannels::new(identity(cluster, 2), host());
    channels.set_address(BrokerId(target), PeerListener::Controller, "127.0.0.1", port);
    let channel = channels.channel(BrokerId(target), ChannelPurpose::Raft);
    (channels, channel)
}

#[tokio::test]
async fn calls_carry_who_calls_and_large_messages_pass() {
    let (callers, mut called) = mpsc::unbounded_channel();
    let (server, port, _) = start(callers).await;
    let (_channels, channel) = peer("c", 1, port);
    append(channel.clone(), 10).await.unwrap();
    append(channel.clone(), 20 * 1024 * 1024).await.unwrap();
    let mut connection_state = channel.connection_state();
    assert_eq!(*connection_state.borrow_and_update(), ConnectionState::Connected(1));
    server.stop();
    assert_eq!(called.recv().await.unwrap().node, BrokerId(2));
    connection_state
        .wait_for(|connection_state| {
            matches!(
                connection_state,
                ConnectionState::Disconnected(1, ConnectionFailure::Broken(..))
            )
        })
        .await
        .unwrap();
}

#[tokio::test]
async fn another_cluster_and_another_node_are_refused() {
    let (callers, _called) = mpsc::unbounded_channel();
    let (_server, port, _) = start(callers).await;
    let refused = append(peer("other", 1, port).1, 1).await.unwrap_err();
    assert_eq!(refused.code(), tonic::Code::FailedPrecondition);
    assert!(refused.message().contains("comes from node 2 of cluster other"), "{refused}");
    let refused = append(peer("c", 3, port).1, 1).await.unwrap_err();
    assert!(refused.message().contains("is for node 3"), "{refused}");
    let (channels, _) = peer("c", 9, port);
    append(channels.channel_to_address("127.0.0.1", port), 1).await.unwrap();
}

#[tokio::test]
async fn a_refused_connection_fails_at_once_and_the_channel_heals() {
    let (callers, _called) = mpsc::unbounded_channel();
    let (server, port, accepting) = start(callers.clone()).await;
    let (channels, channel) = peer("c", 1, port);
    append(channel.clone(), 1).await.unwrap();
    accepting.abort();
    server.stop();
    channel
        .connection_state()
        .wait_for(|connection_state| !connection_state.is_connected())
        .await
        .unwrap();
    let refused = async {
        while channel.connect().await
            != Err(ConnectionFailure::Refused(format!("127.0.0.1:{port}")))
        {}
    };
    let began = Instant::now();
    tokio::time::timeout(Duration::from_secs(30), refused).await.unwrap();
    timing::expect_below("the refusal", began.elapsed(), Duration::from_millis(500));
    let (_server, port, _) = start(callers).await;
    channels.set_address(BrokerId(1), PeerListener::Controller, "127.0.0.1", port);
    append(channel.clone(), 1).await.unwrap();
    let unknown = channels.channel(BrokerId(5), ChannelPurpose::Control);
    assert_eq!(unknown.connect().await, Err(ConnectionFailure::NoAddress));
}

/// Sends a node id as its login.
struct LogsInAs(i32);

impl Dial for LogsInAs {
    fn authenticate<'a>(
        &'a self,
        mut stream: BoxStream,
        _: Callee<'a>,
    ) -> BoxFuture<'a, std::io::Result<BoxStream>> {
        Box::pin(async move { stream.write_i32(self.0).await.map(|()| stream) })
    }
}

#[tokio::test]
async fn calls_must_name_the_node_that_has_logged_in() {
    let (callers, _called) = mpsc::unbounded_channel();
    let server = PeerServer::new(identity("c", 1), Routes::new(RaftServer::new(Answers(callers))));
    let mut listener = host().network.listen("127.0.0.1", 0).await.unwrap();
    let port = listener.local_address().unwrap().port();
    for (login, expected) in [(2, Ok(())), (3, Err(tonic::Code::PermissionDenied))] {
        let channels =
            PeerChannels::with_dial(identity("c", 2), host(), std::sync::Arc::new(LogsInAs(login)));
        let call = tokio::spawn(append(channels.channel_to_address("127.0.0.1", port), 1));
        let mut stream = listener.accept().await.unwrap();
        let proven = BrokerId(stream.read_i32().await.unwrap());
        let server = server.clone();
        let never = Box::pin(std::future::pending());
        tokio::spawn(async move {
            server.serve_until(stream, &host().control, Some(proven), never).await
        });
        assert_eq!(call.await.unwrap().map_err(|status| status.code()), expected);
    }
}
