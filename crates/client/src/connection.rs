//! One connection to one broker: requests go out in order, answers come back in order.
//!
//! A function that is generic or `async` is compiled again in each crate that calls it. So the steps that all
//! calls share are plain functions that return boxed futures, here and in [`crate::ClusterClient`].

mod dial;
mod frames;
mod login;
mod old_versions;
mod requests;

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::marker::PhantomData;
use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use futures::future::{BoxFuture, FutureExt};
use millrace_host::{BoxStream, Mutex};
use millrace_protocol::api::ApiKey;
use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::metadata_request::MetadataRequest;
use millrace_protocol::messages::metadata_response::MetadataResponse;
use millrace_protocol::route_proof;
use millrace_protocol::{Decode, Message};
use tokio::io::{ReadHalf, WriteHalf};
use tokio::sync::{mpsc, oneshot, watch};

pub(crate) use self::dial::Dialer;
use self::frames::{RequestBody, api_of, decode, encode, read_frame_within, write_frame};
use self::login::{Exchange, LOGIN_CORRELATION_ID, Session};
pub use self::requests::KafkaRequest;
use crate::ClientError;
use crate::waits::Waits;

/// A connection to a broker whose API versions are known. Clones share it; it ends with the last one.
#[derive(Clone)]
pub struct Connection(Arc<CloseOnDrop>);

/// Shared by all clones of a [`Connection`]. Ends the connection when the last clone is dropped.
struct CloseOnDrop(Arc<ConnectionState>);

struct ConnectionState {
    address: String,
    dialer: Dialer,
    waits: Waits,
    in_flight: Mutex<InFlightRequests>,
    /// Becomes true when the connection is over.
    closed: watch::Sender<bool>,
    versions: BTreeMap<i16, (i16, i16)>,
}

/// Requests in the order in which they are written, which is that of their answers.
struct InFlightRequests {
    next_correlation_id: i32,
    /// Whether the broker has answered a request after ApiVersions.
    was_answered: bool,
    /// `None` once the connection broke.
    open: Option<OpenConnection>,
}

struct OpenConnection {
    /// Takes frames to the task that writes them. Unbounded, since callers bound it: each waits for
    /// its answer.
    outgoing: mpsc::UnboundedSender<OutgoingFrame>,
    callers: VecDeque<(i32, oneshot::Sender<Bytes>)>,
    /// Waits for the answer to a step of a re-authentication.
    login: Option<oneshot::Sender<Bytes>>,
}

struct OutgoingFrame {
    frame: Bytes,
    /// Notified once the frame is written, for requests without an answer.
    written: Option<oneshot::Sender<()>>,
}

/// How long a connection waits for its host's addresses: enough for two dead name servers of 5 s each.
/// The look-up goes on after that, and serves the next attempt.
const LOOK_UP_LIMIT: Duration = Duration::from_secs(12);

/// A request that is on its way.
pub(crate) struct PendingResponse<A> {
    frame: PendingFrame,
    answer: PhantomData<fn() -> A>,
}

/// The part of a [`PendingResponse`] that is the same for all APIs, and so is compiled once.
struct PendingFrame {
    connection: Connection,
    receiver: oneshot::Receiver<Bytes>,
    api: ApiKey,
    version: i16,
    may_create_topics: bool,
}

impl Connection {
    /// Connects to a broker, asks for its versions and logs in, all within `limit`. The look-up of the
    /// host comes before, and has its own limit.
    pub(crate) async fn open(
        dialer: Dialer,
        waits: &Waits,
        limit: Duration,
    ) -> Result<Connection, ClientError> {
        let looking_up = async {
            let found = dialer.host.network.look_up(&dialer.host_name).await;
            found.map_err(|error| dialer.broken(error))
        };
        let doing = format!("looking up {}", dialer.host_name);
        with_timeout(waits, LOOK_UP_LIMIT, doing, Box::pin(looking_up)).await?;
        let doing = format!("connecting to {}", dialer.address());
        with_timeout(waits, limit, doing, Box::pin(Connection::connect(dialer, waits))).await
    }

    async fn connect(dialer: Dialer, waits: &Waits) -> Result<Connection, ClientError> {
        let (mut stream, versions) = dialer.connect().await?;
        let session = Session::begin(&dialer, &versions, &mut stream).await?;
        let tasks = dialer.host.tasks.clone();
        let (reader, writer) = tokio::io::split(stream);
        let (outgoing, frames) = mpsc::unbounded_channel();
        let state = Arc::new(ConnectionState {
            address: dialer.address(),
            dialer,
            waits: waits.clone(),
            in_flight: Mutex::new(InFlightRequests {
                next_correlation_id: 1,
                was_answered: false,
                open: Some(OpenConnection { outgoing, callers: VecDeque::new(), login: None }),
            }),
            closed: watch::Sender::new(false),
            versions,
        });
        tasks.spawn(FrameWriter { state: state.clone(), stream: writer }.run(frames, session));
        tasks.spawn(read_responses(state.clone(), reader));
        let connection = Connection(Arc::new(CloseOnDrop(state)));
        Box::pin(connection.show_route_proof()).await?;
        Ok(connection)
    }

    /// The caller limits the time of the whole handshake.
    async fn show_route_proof(&self) -> Result<(), ClientError> {
        let Some(proof) = &self.state().dialer.security.route_proof else { return Ok(()) };
        let mut request = ApiVersionsRequest {
            client_software_name: "millrace".to_owned(),
            client_software_version: env!("CARGO_PKG_VERSION").to_owned(),
            ..Default::default()
        };
        route_proof::add(&mut request.unknown_tagged_fields, proof.expose());
        // A broker that has just started may not know the cluster's secret yet, so the next connection tries again.
        match self.call(&request, LOOK_UP_LIMIT).await?.error_code {
            0 => Ok(()),
            _ => Err(self
                .state()
                .dialer
                .broken(std::io::Error::other("the broker refuses the proof of the MQTT gateway"))),
        }
    }

    fn state(&self) -> &ConnectionState {
        &self.0.0
    }

    /// The broker's address, as host and port.
    pub fn address(&self) -> &str {
        &self.state().address
    }

    /// What the broker said it speaks: API key to lowest and highest version.
    pub fn versions(&self) -> &BTreeMap<i16, (i16, i16)> {
        &self.state().versions
    }

    /// Whether the connection broke; it does not come back.
    pub fn is_broken(&self) -> bool {
        self.state().in_flight().open.is_none()
    }

    /// Fails if the connection broke because the listener demands a login. Such a listener answers
    /// ApiVersions and closes at the next request, without a reason.
    pub(crate) fn check_missing_login(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let state = self.state();
            if state.dialer.security.sasl().is_some() || state.in_flight().was_answered {
                return Ok(());
            }
            login::check_not_required(&state.dialer).await
        })
    }

    /// Ends the connection; calls that wait for answers fail.
    pub fn close(&self) {
        self.state().close();
    }

    /// The newest version of a request that both sides know, but none above `max_version`.
    pub fn version_of<R: Message>(&self, max_version: i16) -> Result<i16, ClientError> {
        self.common_version(R::API_KEY, R::NAME, R::VERSIONS, max_version)
    }

    fn common_version(
        &self,
        api_key: i16,
        name: &'static str,
        own_versions: (i16, i16),
        max_version: i16,
    ) -> Result<i16, ClientError> {
        let (low, high) = own_versions;
        let common = self.versions().get(&api_key).and_then(|(theirs_low, theirs_high)| {
            let version = high.min(*theirs_high).min(max_version);
            (version >= low.max(*theirs_low)).then_some(version)
        });
        common.ok_or_else(|| {
            if self.serves(ApiKey::DescribeQuorum) && !self.serves(ApiKey::Metadata) {
                return ClientError::ControllerPort { address: self.address().to_owned() };
            }
            match ApiKey::try_from(api_key) {
                Ok(api) if api.is_extension() => ClientError::NeedsMillrace { api: api.name() },
                _ => ClientError::NoCommonVersion { api: name },
            }
        })
    }

    /// Sends a request in the newest common version and waits for the answer at most `limit`.
    pub fn call<R: KafkaRequest>(
        &self,
        request: &R,
        limit: Duration,
    ) -> impl Future<Output = Result<R::Response, ClientError>> {
        self.call_up_to_version(request, i16::MAX, limit)
    }

    /// Like [`Connection::call`], in no version above `max_version`.
    pub async fn call_up_to_version<R: KafkaRequest>(
        &self,
        request: &R,
        max_version: i16,
        limit: Duration,
    ) -> Result<R::Response, ClientError> {
        if !self.serves(api_of::<R>())
            && let Some(substitute) = request.as_metadata()
        {
            return self.call_substitute(substitute.request, limit).await.map(substitute.translate);
        }
        let PendingResponse { frame, .. } = self.send(request, max_version)?;
        let PendingFrame { api, version, .. } = frame;
        let mut answer = decode(&frame.receive(limit).await?, api, version)?;
        request.modernize(&mut answer, version);
        Ok(answer)
    }

    fn call_substitute(
        &self,
        request: MetadataRequest,
        limit: Duration,
    ) -> BoxFuture<'_, Result<MetadataResponse, ClientError>> {
        Box::pin(async move { self.call(&request, limit).await })
    }

    /// Puts a request, in no version above `max_version`, behind those already on their way; nothing
    /// started later overtakes it.
    pub(crate) fn send<R: KafkaRequest>(
        &self,
        request: &R,
        max_version: i16,
    ) -> Result<PendingResponse<R::Response>, ClientError> {
        let version = self.version_of::<R>(max_version)?;
        let older = request.in_older_form(version);
        let request = older.as_ref().unwrap_or(request);
        let body = RequestBody::of(request, version, request.room());
        let frame = self.send_body(&body, request.may_create_topics())?;
        Ok(PendingResponse { frame, answer: PhantomData })
    }

    fn send_body(
        &self,
        body: &RequestBody<'_>,
        may_create_topics: bool,
    ) -> Result<PendingFrame, ClientError> {
        let (sender, receiver) = oneshot::channel();
        let mut in_flight = self.state().in_flight();
        let correlation_id = in_flight.next_correlation_id;
        let client_id = &self.state().dialer.client_id;
        let frame = body.framed(correlation_id, client_id)?;
        in_flight.next_correlation_id = correlation_id.wrapping_add(1) & i32::MAX;
        let open = in_flight.open.as_mut().ok_or_else(|| self.connection_lost())?;
        open.callers.push_back((correlation_id, sender));
        // If the writer has ended, the connection is about to be marked as broken.
        let _ = open.outgoing.send(OutgoingFrame { frame, written: None });
        let RequestBody { api, version, .. } = *body;
        Ok(PendingFrame { connection: self.clone(), receiver, api, version, may_create_topics })
    }

    /// Queues a request that gets no answer (Produce with acks=0); the future ends when it is
    /// written.
    pub(crate) fn send_without_response<R: Message>(
        &self,
        request: &R,
    ) -> Result<BoxFuture<'static, Result<(), ClientError>>, ClientError> {
        let version = self.version_of::<R>(i16::MAX)?;
        let frame = encode(request, version, 0, &self.state().dialer.client_id)?;
        let (sender, written) = oneshot::channel();
        let mut in_flight = self.state().in_flight();
        let open = in_flight.open.as_mut().ok_or_else(|| self.connection_lost())?;
        let _ = open.outgoing.send(OutgoingFrame { frame, written: Some(sender) });
        drop(in_flight);
        let connection = self.clone();
        let writing = async move { written.await.map_err(|_| connection.connection_lost()) };
        Ok(writing.boxed())
    }

    fn connection_lost(&self) -> ClientError {
        ClientError::Network {
            address: self.address().to_owned(),
            error: io::ErrorKind::ConnectionAborted.into(),
        }
    }
}

impl<A: for<'a> Decode<'a>> PendingResponse<A> {
    /// Waits for the answer at most `limit`.
    pub(crate) async fn receive(self, limit: Duration) -> Result<A, ClientError> {
        let PendingFrame { api, version, .. } = self.frame;
        decode(&self.frame.receive(limit).await?, api, version)
    }
}

impl PendingFrame {
    fn receive(self, limit: Duration) -> BoxFuture<'static, Result<Bytes, ClientError>> {
        let api = self.api.name();
        let address = self.connection.address();
        let mut doing = format!("waiting for the response to {api} from {address}");
        if self.api.is_forwardable() || self.api == ApiKey::InitProducerId {
            doing += ", which the active controller gives: does a majority of the controllers run?";
        } else if self.may_create_topics {
            doing += "; a new topic needs a majority of the controllers";
        }
        let PendingFrame { connection, receiver, .. } = self;
        Box::pin(async move {
            let answered = async { receiver.await.map_err(|_| connection.connection_lost()) };
            with_timeout(&connection.state().waits, limit, doing, answered).await
        })
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.close();
    }
}

impl ConnectionState {
    fn in_flight(&self) -> std::sync::MutexGuard<'_, InFlightRequests> {
        self.in_flight.lock()
    }

    /// Ends the waits of callers and the two tasks of the connection.
    fn close(&self) {
        self.in_flight().open = None;
        self.closed.send_replace(true);
    }

    /// Hands an answer to the oldest caller; false if it does not belong to that caller's request.
    fn deliver_response(&self, frame: Bytes) -> bool {
        let mut in_flight = self.in_flight();
        in_flight.was_answered = true;
        let next = in_flight.open.as_mut();
        if frame.starts_with(&LOGIN_CORRELATION_ID.to_be_bytes()) {
            return next
                .and_then(|open| open.login.take())
                .is_some_and(|login| login.send(frame).is_ok());
        }
        let Some((expected, caller)) = next.and_then(|open| open.callers.pop_front()) else {
            return false;
        };
        let in_order = frame.len() >= 4 && (&frame[..4]).get_i32() == expected;
        if in_order {
            // A caller that gave up is no reason to stop.
            let _ = caller.send(frame);
        }
        in_order
    }
}

/// Writes frames whole and in order, also if their callers have given up.
struct FrameWriter {
    state: Arc<ConnectionState>,
    stream: WriteHalf<BoxStream>,
}

impl FrameWriter {
    async fn run(
        mut self,
        mut frames: mpsc::UnboundedReceiver<OutgoingFrame>,
        mut session: Session,
    ) {
        let mut closed = self.state.closed.subscribe();
        while let Some(outgoing) = frames.recv().await {
            let written = tokio::select! {
                biased;
                // A broker that reads nothing more must not keep a closed connection.
                _ = closed.wait_for(|closed| *closed) => false,
                written = self.write(&outgoing.frame, &mut session) => written,
            };
            if !written {
                break;
            }
            if let Some(waiting) = outgoing.written {
                let _ = waiting.send(());
            }
        }
        self.state.close();
    }

    /// Logs in again first if the session is near its end (KIP-368). If that fails, callers connect
    /// again and learn the reason from that login.
    async fn write(&mut self, frame: &[u8], session: &mut Session) -> bool {
        if session.is_due(&self.state.dialer) {
            let state = self.state.clone();
            match Box::pin(Session::begin(&state.dialer, &state.versions, self)).await {
                Ok(renewed) => *session = renewed,
                Err(_) => return false,
            }
        }
        write_frame(&mut self.stream, frame).await.is_ok()
    }
}

impl Exchange for FrameWriter {
    fn exchange<'a>(&'a mut self, frame: &'a [u8]) -> BoxFuture<'a, io::Result<Bytes>> {
        Box::pin(async move {
            let (sender, answer) = oneshot::channel();
            self.state.in_flight().open.as_mut().ok_or(io::ErrorKind::ConnectionAborted)?.login =
                Some(sender);
            write_frame(&mut self.stream, frame).await?;
            answer.await.map_err(|_| io::ErrorKind::ConnectionAborted.into())
        })
    }
}

/// Takes answers until there are no more.
async fn read_responses(state: Arc<ConnectionState>, mut reader: ReadHalf<BoxStream>) {
    let mut closed = state.closed.subscribe();
    loop {
        let frame = tokio::select! {
            biased;
            _ = closed.wait_for(|closed| *closed) => break,
            frame = read_frame_within(&mut reader, state.dialer.answer_memory.as_ref()) => frame,
        };
        if !frame.is_ok_and(|frame| state.deliver_response(frame)) {
            break;
        }
    }
    state.close();
}

/// Waits for `work` at most `limit`.
async fn with_timeout<T>(
    waits: &Waits,
    limit: Duration,
    doing: String,
    work: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let waiting = waits.begin(doing);
    match tokio::time::timeout(limit, work).await {
        Ok(done) => done,
        Err(_) => {
            Err(ClientError::Timeout { limit_ms: limit.as_millis(), doing: waiting.into_doing() })
        }
    }
}
