//! One client connection. Requests begin in the order they came, and are answered in that order.
//!
//! One task serves a connection. Produce, Fetch and most OffsetCommit requests begin as soon as they
//! are read and wait beside each other. Any other request is a barrier: it begins after all earlier
//! requests have been answered, and later ones begin after it has been.
//!
//! Nothing is read while an answer is written, so
//! that a client that stops reading gets no further answers.

pub mod busy_queue;
pub mod frames;
pub mod held_files;
mod output;
pub mod pieces;
pub mod records;
mod request_name;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_host::pace::ReadingPace;
use millrace_host::{BoxStream, Budget, Clock, ConnectionHandle, Mutex, Reservation, Tasks};
use millrace_model::limits::{
    BLOCKED_REQUEST_WAIT, CLOSE_WAIT, CONNECTION_TURN, MAX_REQUEST_BYTES_OF_A_CONNECTION,
    MAX_REQUESTS_IN_FLIGHT,
};
use millrace_protocol::{DecodeError, EncodeError};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use busy_queue::{BusyQueue, Direction, Traffic};
use frames::{Frame, FrameError, FrameReader, Reading};
use held_files::HeldFiles;
pub use output::ResponseSegment;
pub use request_name::RequestName;

/// Answers the requests of a connection.
pub trait RequestService: Send + 'static {
    /// Begins the request in `frame`.
    ///
    /// # Errors
    /// If no answer is possible. The connection is closed then.
    fn begin(&mut self, frame: bytes::BytesMut) -> Result<DispatchedRequest, RequestError>;

    /// Shows a request that waits behind a [`DispatchedRequest::Waking`] one. It may never begin.
    fn preview(&self, _frame: &[u8]) {}

    /// Called when a barrier has been answered.
    ///
    /// # Errors
    /// If the barrier's answer was the last one, as after a failed login.
    fn after_barrier(&mut self) -> Result<(), CloseReason> {
        Ok(())
    }

    /// Whether the latest request is a Fetch, which a stop need not answer.
    fn is_latest_a_fetch(&self) -> bool {
        false
    }

    /// The latest request whose header was read.
    fn latest_request(&self) -> RequestName {
        RequestName::default()
    }
}

/// How a request is ordered among the others of its connection.
pub enum DispatchedRequest {
    /// The part that must run in order is done. Later requests may begin before the answer is ready.
    Pipelined(BoxFuture<'static, Result<Reply, RequestError>>),
    /// The request has not begun yet, and runs alone.
    Barrier(BoxFuture<'static, Result<Reply, RequestError>>),
    /// The request waits before it can begin, for instance for room in a log. Later requests wait
    /// too.
    Blocked(BoxFuture<'static, Result<DispatchedRequest, RequestError>>),
    /// The request is blocked until replicas have woken. The service gets a preview of the later
    /// requests, so that their replicas can wake meanwhile.
    Waking(BoxFuture<'static, Result<DispatchedRequest, RequestError>>),
}

/// The reply to a request.
pub enum Reply {
    /// These bytes, length and header included.
    Segments(Vec<ResponseSegment>),
    /// Nothing: the client does not expect an answer (acks=0).
    Nothing,
    /// Nothing, and the connection is closed: the only way to report an error with acks=0.
    Close,
}

/// Limits of one connection.
#[derive(Clone)]
pub struct ConnectionLimits {
    /// `socket.request.max.bytes`.
    pub max_frame_bytes: usize,
    /// `connections.max.idle.ms`; `None` for no limit.
    pub max_idle: Option<Duration>,
    /// Measures the idle time.
    pub clock: Clock,
    /// A request or an answer of up to this size needs no room.
    pub own_bytes: usize,
    /// The connection's part of the memory for requests.
    pub memory: Arc<Budget>,
    /// Memory for records in the answers of all connections.
    pub records_memory: Arc<Budget>,
    /// The connection's part of the memory for other bytes of answers.
    pub waiting_memory: Arc<Budget>,
    /// The files that the answers of all connections keep open.
    pub answer_files: Arc<HeldFiles>,
    /// Ends the connection at once, because others need its memory.
    pub evicted: CancellationToken,
    /// Where the connection shows what it receives.
    pub reading: Arc<Mutex<Reading>>,
    /// Where the connection waits after it has moved many bytes.
    pub busy_queue: BusyQueue,
    /// The runtime of the connection and of its disk reads.
    pub tasks: Tasks,
}

impl ConnectionLimits {
    /// Ends the turn of a busy connection. While memory is short it does not queue: others wait for what it
    /// holds, and it could be evicted as stalled.
    async fn wait_for_turn(&self, direction: Direction) {
        if self.memory.is_short() || self.waiting_memory.is_short() {
            tokio::task::yield_now().await;
        } else {
            self.busy_queue.wait(direction).await;
        }
    }
}

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub enum CloseReason {
    /// The client closed the connection.
    #[error("the client closed it")]
    ByClient,
    /// Nothing came for `connections.max.idle.ms`.
    #[error("it was idle")]
    Idle,
    /// The broker stops.
    #[error("the broker stops")]
    Stopping,
    /// A request waited too long for memory.
    #[error("no memory for its request")]
    NoMemory,
    /// The connection held memory without progress, while others lacked it.
    #[error("it held memory without progress, while other clients lacked it")]
    Evicted,
    /// A limit of connections is reached. That was reported.
    #[error("there are too many connections")]
    NoPlace,
    /// A request without an answer failed.
    #[error("a request that expects no response failed")]
    Unanswerable,
    /// A request called [`ConnectionHandle::close`].
    #[error("the broker closed it")]
    ByBroker,
    /// The client did not prove who it is, or may not act as a node.
    #[error("it was not authenticated")]
    Unauthenticated,
    /// The client's address opens more connections than `connection_creation_rate` allows.
    #[error("its address connects too often")]
    Throttled,
    /// The connection began with a TLS handshake, on a listener without TLS.
    #[error("it speaks TLS to a listener without TLS")]
    UnexpectedTls,
    /// A frame has an invalid length, or the socket failed.
    #[error(transparent)]
    Frames(#[from] FrameError),
    /// A frame is not a valid request.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// An answer could not be written.
    #[error("cannot write a response: {0}")]
    Write(#[from] io::Error),
}

impl CloseReason {
    /// The reason if a read of a known length fails.
    pub fn of_read(error: io::Error) -> CloseReason {
        match error.kind() {
            io::ErrorKind::UnexpectedEof => CloseReason::ByClient,
            _ => FrameError::Io(error).into(),
        }
    }

    /// Whether a request was refused before it began.
    fn is_unreadable_request(&self) -> bool {
        matches!(
            self,
            CloseReason::Frames(FrameError::Length { .. })
                | CloseReason::Request(
                    RequestError::Header(_)
                        | RequestError::Decode(_)
                        | RequestError::NotServed { .. }
                )
        )
    }
}

/// Why a request gets no answer of its own API; the connection is closed, as Kafka does.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// The frame is not a valid request.
    #[error("malformed request: {0}")]
    Malformed(String),
    /// The frame has no header.
    #[error(transparent)]
    Header(#[from] millrace_protocol::header::HeaderError),
    /// The body cannot be decoded.
    #[error("malformed request: {0}")]
    Decode(#[from] DecodeError),
    /// No such API here, or not in this version.
    #[error("api key {key} version {version} is not served on this listener")]
    NotServed {
        /// The API's number.
        key: i16,
        /// The version asked for.
        version: i16,
    },
    /// The budget for waiting requests and unsent answers has no room.
    #[error("the node's budget `waiting` has no space for a request or a response of this size")]
    NoRoom,
    /// The client did not re-authenticate in time (KIP-368).
    #[error("the session has expired")]
    SessionExpired,
    /// Another node is the active controller now; nothing was done.
    #[error("this node is not the active controller any more")]
    ControllerMoved,
    /// The answer could not be written in this version.
    #[error("cannot encode the response: {0}")]
    Encode(#[from] EncodeError),
}

/// A connection that is served no more, and not closed yet.
pub struct Ended {
    /// Why the connection ended.
    pub reason: CloseReason,
    /// The socket. Dropping it closes the connection.
    pub stream: BoxStream,
    /// The latest request whose header was read.
    pub latest_request: RequestName,
}

struct PendingResponse {
    reply: BoxFuture<'static, Result<Reply, RequestError>>,
    is_fetch: bool,
    reservation: Reservation,
}

struct Connection {
    stream: BoxStream,
    service: Box<dyn RequestService>,
    reader: FrameReader,
    pending: VecDeque<PendingResponse>,
    limits: ConnectionLimits,
    handle: ConnectionHandle,
    /// While a quota is exceeded: when requests may begin again.
    muted_until: Option<Instant>,
    /// The time spent on beginning requests since the connection last let other tasks run.
    worked: Duration,
    traffic: Traffic,
    pace: ReadingPace,
}

/// Serves `stream` until it ends. `first` holds the bytes that were read already.
pub fn serve(
    stream: BoxStream,
    first: &[u8],
    service: Box<dyn RequestService>,
    handle: ConnectionHandle,
    limits: ConnectionLimits,
    stopping: CancellationToken,
) -> BoxFuture<'_, Ended> {
    Box::pin(serve_until_end(stream, first, service, handle, limits, stopping))
}

async fn serve_until_end(
    stream: BoxStream,
    first: &[u8],
    service: Box<dyn RequestService>,
    handle: ConnectionHandle,
    limits: ConnectionLimits,
    stopping: CancellationToken,
) -> Ended {
    let reader = FrameReader::new(limits.max_frame_bytes, limits.own_bytes, limits.memory.clone());
    let evicted = limits.evicted.clone();
    let mut connection = Connection {
        stream,
        service,
        reader,
        pending: VecDeque::new(),
        traffic: Traffic::new(limits.clock.now()),
        pace: ReadingPace::new(limits.clock.now()),
        limits,
        handle,
        muted_until: None,
        worked: Duration::ZERO,
    };
    let reason = tokio::select! {
        biased;
        ran = connection.run(first, stopping) => ran.err().unwrap_or(CloseReason::ByClient),
        () = evicted.cancelled() => CloseReason::Evicted,
    };
    if reason.is_unreadable_request() {
        // The earlier requests have had their effect. A client without their answers would repeat them.
        let _ = Box::pin(tokio::time::timeout(CLOSE_WAIT, connection.drain())).await;
    }
    connection.handle.note_end();
    Ended { reason, latest_request: connection.service.latest_request(), stream: connection.stream }
}

impl Connection {
    async fn run(&mut self, first: &[u8], stopping: CancellationToken) -> Result<(), CloseReason> {
        self.reader.feed(first)?;
        // To register the stop signal and the idle timer anew for each request would take locks
        // that all connections share.
        let mut stopped = pin!(stopping.cancelled());
        let mut idle = pin!(tokio::time::sleep(Duration::MAX));
        loop {
            self.begin_requests().await?;
            self.traffic.received += self.reader.take_received_bytes();
            if let Some(direction) = self.traffic.busy_direction(&self.limits.clock) {
                // Reading comes first below, and a busy client always has something to read.
                if stopping.is_cancelled() {
                    return self.drain_for_stop().await;
                }
                self.limits.wait_for_turn(direction).await;
                self.traffic = Traffic::new(self.limits.clock.now());
                self.worked = Duration::ZERO;
            }
            let is_muted = self.muted_until.is_some();
            let max_idle = self.limits.max_idle.filter(|_| self.pending.is_empty() && !is_muted);
            let idle_at = max_idle.and_then(|limit| self.limits.clock.now().checked_add(limit));
            if let Some(time) = idle_at {
                idle.as_mut().reset(time);
            }
            let may_read = !is_muted && self.has_room_for_next_request();
            let stream = &mut self.stream;
            let reader = &mut self.reader;
            let pending = &mut self.pending;
            tokio::select! {
                biased;
                reply = next_reply(pending), if !pending.is_empty() => self.answer(reply?).await?,
                read = read_when_memory_allows(reader, stream, &self.limits), if may_read => {
                    if !read? {
                        return Ok(());
                    }
                }
                () = self.handle.closing() => return Err(CloseReason::ByBroker),
                () = until(self.muted_until) => self.muted_until = None,
                () = &mut stopped => return self.drain_for_stop().await,
                () = &mut idle, if idle_at.is_some() => return Err(CloseReason::Idle),
            }
        }
    }

    /// Whether the next request may be read before an earlier one is answered. Fetches count no
    /// bytes: they may wait long, and only a read notices that the client has left.
    fn has_room_for_next_request(&self) -> bool {
        let writes = self.pending.iter().filter(|pending| !pending.is_fetch);
        let begun: usize = writes.map(|pending| pending.reservation.amount()).sum();
        let fits = begun + self.reader.expected_bytes() <= MAX_REQUEST_BYTES_OF_A_CONNECTION;
        (begun == 0 || fits) && self.pending.len() < MAX_REQUESTS_IN_FLIGHT
    }

    /// Begins the requests that were received, up to `MAX_REQUESTS_IN_FLIGHT`.
    async fn begin_requests(&mut self) -> Result<(), CloseReason> {
        while self.may_begin()? {
            let Some(Frame { bytes, mut reservation }) = self.reader.next_frame() else {
                break;
            };
            match self.begin(bytes).await? {
                DispatchedRequest::Blocked(_) | DispatchedRequest::Waking(_) => {}
                DispatchedRequest::Pipelined(reply) => {
                    let is_fetch = self.service.is_latest_a_fetch();
                    if is_fetch {
                        reservation.grow_to(DECODED_FETCH_FACTOR * reservation.amount());
                    }
                    self.pending.push_back(PendingResponse { reply, is_fetch, reservation });
                }
                DispatchedRequest::Barrier(reply) => {
                    self.drain().await?;
                    let looked = self.look_for_end();
                    let reply = reply.await?;
                    self.answer(reply).await?;
                    self.service.after_barrier()?;
                    looked?;
                }
            }
            if self.worked >= CONNECTION_TURN {
                self.worked = Duration::ZERO;
                tokio::task::yield_now().await;
            }
        }
        Ok(())
    }

    /// Begins a request, and waits for as long as it is blocked.
    async fn begin(&mut self, frame: bytes::BytesMut) -> Result<DispatchedRequest, RequestError> {
        let began = self.limits.clock.now();
        let mut request = self.service.begin(frame)?;
        if matches!(request, DispatchedRequest::Waking(_)) && self.has_room_for_next_request() {
            self.reader.read_ahead(&mut self.stream).for_each(|later| self.service.preview(later));
        }
        self.worked += self.limits.clock.now() - began;
        while let DispatchedRequest::Blocked(mut blocked) | DispatchedRequest::Waking(mut blocked) =
            request
        {
            let timed = poll_fn(|context| {
                let began = self.limits.clock.now();
                let polled = blocked.poll_unpin(context);
                self.worked += self.limits.clock.now() - began;
                polled
            });
            request = timed.await?;
        }
        Ok(request)
    }

    fn may_begin(&mut self) -> Result<bool, CloseReason> {
        if self.handle.must_close() {
            return Err(CloseReason::ByBroker);
        }
        self.muted_until = self.muted_until.max(self.handle.take_mute());
        Ok(self.muted_until.is_none() && self.pending.len() < MAX_REQUESTS_IN_FLIGHT)
    }

    /// Reads once without waiting, so that the next request can see that its client has left.
    fn look_for_end(&mut self) -> Result<(), FrameError> {
        if self.reader.whole_frames() >= MAX_REQUESTS_IN_FLIGHT || !self.reader.make_room() {
            return Ok(());
        }
        let is_open = self.reader.fill(&mut self.stream).now_or_never().unwrap_or(Ok(true));
        if !matches!(is_open, Ok(true)) {
            self.handle.note_end();
        }
        is_open.map(drop)
    }

    /// Answers the requests that have begun, except fetches behind the last other one. Kafka leaves
    /// those unanswered too. An answer after the broker's other connections have closed can make a
    /// consumer of KafkaJS hang.
    async fn drain_for_stop(&mut self) -> Result<(), CloseReason> {
        while self.pending.pop_back_if(|latest| latest.is_fetch).is_some() {}
        self.drain().await
    }

    /// Answers all requests that have begun.
    async fn drain(&mut self) -> Result<(), CloseReason> {
        while !self.pending.is_empty() {
            let reply = next_reply(&mut self.pending).await?;
            self.answer(reply).await?;
        }
        Ok(())
    }

    /// Writes this answer, together with later ones that are ready. Gathering ends at an answer with
    /// records, so that no more records are read for a client that has stalled.
    async fn answer(&mut self, reply: Reply) -> Result<(), CloseReason> {
        if self.handle.must_close() {
            return Err(CloseReason::ByBroker);
        }
        let mut segments = VecDeque::new();
        let mut next = Some(reply);
        let mut closing = false;
        while let Some(reply) = next.take() {
            match reply {
                Reply::Segments(reply) => segments.extend(reply),
                Reply::Nothing => {}
                Reply::Close => closing = true,
            }
            let has_records =
                segments.iter().any(|segment| matches!(segment, ResponseSegment::Records(_)));
            let has_room = !has_records && segments.len() < MAX_GATHERED_SEGMENTS;
            if has_room && !closing && !self.pending.is_empty() {
                next = next_reply(&mut self.pending).now_or_never().transpose()?;
            }
        }
        self.traffic.sent += segments.iter().map(ResponseSegment::len).sum::<usize>();
        output::write_counted(&mut self.stream, segments, &mut self.pace, &self.limits).await?;
        if closing { Err(CloseReason::Unanswerable) } else { Ok(()) }
    }
}

/// A fetch that waits for its turn takes up to so many times the bytes of its frame.
const DECODED_FETCH_FACTOR: usize = 3;

/// Once an answer has this many segments, later answers are written separately.
const MAX_GATHERED_SEGMENTS: usize = 32;

/// Returns after `limit`, or never if there is none.
pub async fn idle_timeout(limit: Option<Duration>) {
    match limit {
        Some(limit) => tokio::time::sleep(limit).await,
        None => std::future::pending().await,
    }
}

/// Returns at `time`, or never if there is none.
pub async fn until(time: Option<Instant>) {
    match time {
        Some(time) => tokio::time::sleep_until(time).await,
        None => std::future::pending().await,
    }
}

/// Waits for the answer to the oldest request and removes it. Cancelling loses nothing.
async fn next_reply(pending: &mut VecDeque<PendingResponse>) -> Result<Reply, RequestError> {
    let oldest = pending.front_mut().expect("callers ask only when one is pending");
    let reply = (&mut oldest.reply).await;
    pending.pop_front();
    reply
}

/// Reads once, as soon as there is memory for requests. A small request needs none.
async fn read_when_memory_allows(
    reader: &mut FrameReader,
    stream: &mut BoxStream,
    limits: &ConnectionLimits,
) -> Result<bool, CloseReason> {
    if !reader.make_room() {
        if reader.is_within_frame() {
            *limits.reading.lock() = Reading::Blocked;
            let room = wait_within_frame(reader, &limits.memory);
            let room = Box::pin(tokio::time::timeout(BLOCKED_REQUEST_WAIT, room));
            room.await.map_err(|_| CloseReason::NoMemory)?;
        } else {
            limits.memory.wait_for_room().await;
        }
    }
    *limits.reading.lock() = reader.reading();
    Ok(reader.fill(stream).await?)
}

async fn wait_within_frame(reader: &mut FrameReader, memory: &Budget) {
    loop {
        let freed = memory.until_freed();
        if reader.make_room() {
            return;
        }
        freed.await;
    }
}

#[cfg(test)]
mod tests;
