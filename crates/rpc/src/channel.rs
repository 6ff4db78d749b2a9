//! A channel to one peer. It connects at the first call, and after a failure at the next one.

use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;
use http::uri::{Authority, Scheme};
use http::{HeaderMap, Request, Response, Uri};
use hyper::body::Incoming;
use hyper::client::conn::http2::{Builder, SendRequest};
use hyper_util::rt::{TokioIo, TokioTimer};
use millrace_host::{BoxStream, Mutex, Network};
use millrace_model::{BrokerId, limits};
use thiserror::Error;
use tokio::sync::watch;
use tokio::task::AbortHandle;
use tokio::time::timeout;
use tonic::Status;
use tonic::body::Body;
use tower::Service;

use crate::dial::{Callee, Dial, PeerListener};
use crate::executor::TaskExecutor;
use crate::read_ahead::read_ahead;
use crate::server::{KEEPALIVE_INTERVAL, KEEPALIVE_TIMEOUT};

/// How long connecting may take, once the host has been looked up.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// How long TLS and the login may take on a new connection. A login may have to ask a Kerberos
/// server.
const AUTHENTICATION_TIMEOUT: Duration = Duration::from_secs(3);

/// The authority in the URI of every call. It does not matter, since the connection has a peer
/// already.
const AUTHORITY: &str = "millrace";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct PeerAddress {
    pub(crate) host: Arc<str>,
    pub(crate) port: u16,
}

/// Why a peer could not be reached.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum ConnectionFailure {
    /// The peer's address is not known.
    #[error("the address of the peer is not known")]
    NoAddress,
    /// The machine answers and nothing listens, so the process is not running.
    #[error("connection refused by {0}")]
    Refused(String),
    /// Any other failure, such as a timeout.
    #[error("cannot connect to {0}: {1}")]
    Unreachable(String, String),
    /// An established connection ended, or its authentication failed.
    #[error("connection to {0} broke: {1}")]
    Broken(String, String),
}

/// The state of a channel's connection. The number counts the attempts to connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConnectionState {
    /// There was no attempt since the start, or since the address changed.
    Idle,
    /// Connecting.
    Connecting(u64),
    /// Connected.
    Connected(u64),
    /// Not connected; the next call tries again.
    Disconnected(u64, ConnectionFailure),
}

impl ConnectionState {
    /// Whether there is a connection.
    pub fn is_connected(&self) -> bool {
        matches!(self, ConnectionState::Connected(_))
    }
}

/// A channel to one peer for one purpose. Clones share the connection.
#[derive(Clone)]
pub struct PeerChannel(Arc<ChannelInner>);

/// What stays the same for all connections of a channel.
pub(crate) struct ChannelOptions {
    pub(crate) network: Arc<dyn Network>,
    pub(crate) dial: Arc<dyn Dial>,
    pub(crate) executor: TaskExecutor,
    pub(crate) headers: HeaderMap,
    pub(crate) node: Option<BrokerId>,
    pub(crate) listener: PeerListener,
}

struct ChannelInner {
    options: ChannelOptions,
    state: Mutex<ChannelState>,
    connection_state: watch::Sender<ConnectionState>,
}

#[derive(Default)]
struct ChannelState {
    address: Option<PeerAddress>,
    attempt: u64,
    sender: Option<SendRequest<Body>>,
    /// Ends the task that drives the connection.
    connection: Option<AbortHandle>,
    /// Why the last attempt failed, unless a later one succeeded.
    failure: Option<ConnectionFailure>,
}

impl ChannelState {
    fn drop_connection(&mut self) {
        self.sender = None;
        self.attempt += 1;
        if let Some(connection) = self.connection.take() {
            connection.abort();
        }
    }
}

impl PeerChannel {
    pub(crate) fn new(options: ChannelOptions, address: Option<PeerAddress>) -> PeerChannel {
        PeerChannel(Arc::new(ChannelInner {
            options,
            state: Mutex::new(ChannelState { address, ..ChannelState::default() }),
            connection_state: watch::Sender::new(ConnectionState::Idle),
        }))
    }

    /// The state of the connection, to learn that it broke.
    pub fn connection_state(&self) -> watch::Receiver<ConnectionState> {
        self.0.connection_state.subscribe()
    }

    /// Connects, unless it is connected. If the connection is refused, this fails within
    /// milliseconds.
    pub async fn connect(&self) -> Result<(), ConnectionFailure> {
        self.sender().await.map(drop)
    }

    /// The peer's host and port, if they are known.
    pub fn address(&self) -> Option<String> {
        let state = self.0.state.lock();
        state.address.as_ref().map(|PeerAddress { host, port }| format!("{host}:{port}"))
    }

    /// Why the peer may have given no answer, with its address.
    pub fn explain_silence(&self) -> String {
        let state = self.0.state.lock();
        match (&state.failure, &state.address) {
            (Some(failure), _) => failure.to_string(),
            (None, Some(PeerAddress { host, port })) => format!("no response from {host}:{port}"),
            (None, None) => ConnectionFailure::NoAddress.to_string(),
        }
    }

    pub(crate) fn set_address(&self, address: Option<PeerAddress>) {
        let mut state = self.0.state.lock();
        if state.address != address {
            state.address = address;
            state.failure = None;
            state.drop_connection();
            self.0.connection_state.send_replace(ConnectionState::Idle);
        }
    }

    async fn sender(&self) -> Result<SendRequest<Body>, ConnectionFailure> {
        let mut connection_state = self.0.connection_state.subscribe();
        let attempt = {
            let mut state = self.0.state.lock();
            if let Some(sender) = state.sender.as_ref().filter(|sender| !sender.is_closed()) {
                return Ok(sender.clone());
            }
            self.0.start_attempt(&mut state)?;
            state.attempt
        };
        // The attempt runs in a task of its own, so it goes on if this caller gives up.
        let ended = connection_state.wait_for(|state| match state {
            ConnectionState::Connecting(_) => false,
            ConnectionState::Disconnected(ended, _) => *ended >= attempt,
            ConnectionState::Connected(_) | ConnectionState::Idle => true,
        });
        match ended.await.map(|state| state.clone()) {
            Ok(ConnectionState::Connected(_)) => {}
            Ok(ConnectionState::Disconnected(_, failure)) => return Err(failure),
            _ => return Err(ConnectionFailure::NoAddress),
        }
        let broke = || ConnectionFailure::Broken("the peer".to_owned(), "at once".to_owned());
        self.0.state.lock().sender.clone().ok_or_else(broke)
    }
}

impl ChannelInner {
    /// Starts an attempt to connect, unless one is running.
    fn start_attempt(self: &Arc<Self>, state: &mut ChannelState) -> Result<(), ConnectionFailure> {
        if *self.connection_state.borrow() != ConnectionState::Connecting(state.attempt) {
            let address = state.address.clone().ok_or(ConnectionFailure::NoAddress)?;
            state.drop_connection();
            self.connection_state.send_replace(ConnectionState::Connecting(state.attempt));
            self.options.executor.tasks.spawn(self.clone().run_attempt(state.attempt, address));
        }
        Ok(())
    }

    async fn run_attempt(self: Arc<Self>, attempt: u64, address: PeerAddress) {
        if let Err(failure) = self.establish(attempt, &address).await {
            self.mark_disconnected(attempt, failure);
        }
    }

    async fn open_stream(
        &self,
        address: &PeerAddress,
        place: &str,
    ) -> Result<BoxStream, ConnectionFailure> {
        let ChannelOptions { network, dial, node, listener, .. } = &self.options;
        let host = &*address.host;
        let port = address.port;
        let slow = |_| ConnectionFailure::Unreachable(place.into(), "no response in time".into());
        let found = network.look_up(host).await;
        found.map_err(|why| ConnectionFailure::Unreachable(place.into(), why.to_string()))?;
        let connected = timeout(CONNECT_TIMEOUT, network.connect(host, port)).await;
        let stream = connected.map_err(slow)?.map_err(|error| match error.kind() {
            std::io::ErrorKind::ConnectionRefused => ConnectionFailure::Refused(place.into()),
            _ => ConnectionFailure::Unreachable(place.into(), error.to_string()),
        })?;
        let callee = Callee { node: *node, listener: *listener, host, port };
        let stream = timeout(AUTHENTICATION_TIMEOUT, dial.authenticate(stream, callee)).await;
        stream
            .map_err(slow)?
            .map_err(|why| ConnectionFailure::Broken(place.into(), why.to_string()))
    }

    async fn establish(
        self: &Arc<Self>,
        attempt: u64,
        address: &PeerAddress,
    ) -> Result<(), ConnectionFailure> {
        let place = format!("{}:{}", address.host, address.port);
        let stream = self.open_stream(address, &place).await?;
        let handshake = Builder::new(self.options.executor.clone())
            .timer(TokioTimer::new())
            .max_frame_size(limits::PEER_FRAME_BYTES)
            .initial_stream_window_size(limits::PEER_STREAM_WINDOW_BYTES)
            .initial_connection_window_size(limits::PEER_CONNECTION_WINDOW_BYTES)
            .keep_alive_interval(KEEPALIVE_INTERVAL)
            .keep_alive_timeout(KEEPALIVE_TIMEOUT)
            .keep_alive_while_idle(true)
            .handshake::<_, Body>(TokioIo::new(read_ahead(stream)))
            .await;
        let (sender, connection) = handshake
            .map_err(|error| ConnectionFailure::Unreachable(place.clone(), error.to_string()))?;
        let mut state = self.state.lock();
        if state.attempt != attempt {
            return Ok(());
        }
        let shared = Arc::downgrade(self);
        let driver = self.options.executor.tasks.spawn(async move {
            let why = connection.await.map_or_else(|error| error.to_string(), |()| "closed".into());
            if let Some(shared) = shared.upgrade() {
                shared.mark_disconnected(attempt, ConnectionFailure::Broken(place, why));
            }
        });
        state.sender = Some(sender);
        state.failure = None;
        state.connection = Some(driver.abort_handle());
        self.connection_state.send_replace(ConnectionState::Connected(attempt));
        Ok(())
    }

    fn mark_disconnected(&self, attempt: u64, failure: ConnectionFailure) {
        let mut state = self.state.lock();
        if state.attempt == attempt {
            tracing::debug!(%failure, "no connection to a peer");
            state.sender = None;
            state.failure = Some(failure.clone());
            self.connection_state.send_replace(ConnectionState::Disconnected(attempt, failure));
        }
    }
}

impl Service<Request<Body>> for PeerChannel {
    type Response = Response<Incoming>;
    type Error = Status;
    type Future = BoxFuture<'static, Result<Response<Incoming>, Status>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Status>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        let channel = self.clone();
        Box::pin(async move {
            for (name, value) in &channel.0.options.headers {
                request.headers_mut().insert(name, value.clone());
            }
            let mut place = std::mem::take(request.uri_mut()).into_parts();
            place.scheme = Some(Scheme::HTTP);
            place.authority = Some(Authority::from_static(AUTHORITY));
            *request.uri_mut() = Uri::from_parts(place)
                .map_err(|error| Status::internal(format!("cannot name the call: {error}")))?;
            let unavailable = |failure: ConnectionFailure| Status::unavailable(failure.to_string());
            let mut sender = channel.sender().await.map_err(unavailable)?;
            let mut error = match sender.try_send_request(request).await {
                Ok(response) => return Ok(response),
                Err(error) => error,
            };
            // The connection ended before the call was sent, so it is safe to send it on a new one.
            let Some(request) = error.take_message() else {
                return Err(Status::unavailable(error.into_error().to_string()));
            };
            let mut sender = channel.sender().await.map_err(unavailable)?;
            let sent = sender.send_request(request).await;
            sent.map_err(|error| Status::unavailable(error.to_string()))
        })
    }
}
