//! Closes the connection of a client that was refused, or whose broker stops.
//!
//! A socket that is dropped with unread bytes sends a reset, which can destroy answers that the client
//! has not read yet. So the broker shuts its side down, and discards what arrives until the client
//! closes too.

use std::net::SocketAddr;

use millrace_host::BoxStream;
use millrace_model::limits::{CLOSE_WAIT, REFUSED_HEADER_BYTES, REFUSED_HEADER_WAIT};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;

use super::Acceptor;
use super::admission::Admitted;
use super::places::ReachedLimit;
use millrace_data_path::net::connection::frames::FrameError;
use millrace_data_path::net::connection::{CloseReason, RequestError, RequestName};
use millrace_data_path::net::refusal::ClientRefusal;

/// How long a stopping broker waits for its clients to close. Idle ones may never do so.
const STOP_CLOSE_WAIT: std::time::Duration = std::time::Duration::from_millis(100);

/// What is known about the request that was refused.
#[derive(Default)]
pub(super) struct RefusedRequest {
    name: RequestName,
    /// If the request's header was not read: the bytes of its frame that have arrived, from the
    /// length on.
    start: Option<Vec<u8>>,
}

impl RefusedRequest {
    /// The first request of a connection from which nothing was read.
    pub fn unread() -> RefusedRequest {
        RefusedRequest { name: RequestName::default(), start: Some(Vec::new()) }
    }

    /// The request that ended a connection. `latest` is the last one whose header was read.
    pub fn of(ended: &CloseReason, latest: RequestName) -> RefusedRequest {
        let (api, start) = match ended {
            CloseReason::Request(RequestError::Decode(_) | RequestError::NotServed { .. }) => {
                (latest.api, None)
            }
            CloseReason::Frames(FrameError::Length { start, .. }) => (None, Some(start.clone())),
            _ => (None, None),
        };
        RefusedRequest { name: RequestName { api, ..latest }, start }
    }

    /// Names the request, by its header if that arrives soon.
    async fn identify(&mut self, stream: &mut BoxStream) {
        let Some(start) = &mut self.start else { return };
        let reading = async {
            while RequestName::of_frame(start).is_none() && start.len() < REFUSED_HEADER_BYTES {
                start.reserve(REFUSED_HEADER_BYTES);
                if !matches!(stream.read_buf(start).await, Ok(1..)) {
                    break;
                }
            }
        };
        let _ = timeout(REFUSED_HEADER_WAIT, reading).await;
        if let Some(name) = RequestName::of_frame(start) {
            self.name = name;
        }
    }
}

impl Acceptor {
    /// Closes a connection that has ended, as a refusal if it is one. Returns `ended`.
    pub(super) fn end(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        ended: CloseReason,
        request: RefusedRequest,
    ) -> CloseReason {
        if let Some(refusal) = ClientRefusal::of_close(&ended) {
            self.refuse(stream, address, refusal, request);
        }
        ended
    }

    /// Reports the refusal, and closes the connection in a task of its own.
    pub(super) fn refuse(
        &self,
        stream: BoxStream,
        address: SocketAddr,
        refusal: ClientRefusal,
        request: RefusedRequest,
    ) {
        let node = self.node.clone();
        let listener = self.name.clone();
        self.close_after(stream, request, move |name| {
            refusal.report(&node.metrics, &listener, address, name);
        });
    }

    /// Refuses a connection that has begun, because a limit is reached.
    pub(super) fn refuse_for_room(&self, peer: Admitted, reached: ReachedLimit) -> CloseReason {
        self.node.metrics.connection_refused(&self.name);
        let request =
            RefusedRequest { start: Some(peer.first.to_vec()), ..RefusedRequest::default() };
        self.refuse(peer.stream, peer.address, reached.refusal(), request);
        CloseReason::NoPlace
    }

    /// Reports a connection that was dropped because a limit is reached.
    pub(super) fn report_no_room(&self, address: SocketAddr, reached: ReachedLimit) -> CloseReason {
        self.node.metrics.connection_refused(&self.name);
        reached.refusal().report(&self.node.metrics, &self.name, address, &RequestName::default());
        CloseReason::NoPlace
    }

    /// Closes a connection whose refusal has been reported.
    pub(super) fn close(&self, stream: BoxStream) {
        self.close_after(stream, RefusedRequest::default(), |_| {});
    }

    fn close_after(
        &self,
        mut stream: BoxStream,
        mut request: RefusedRequest,
        report: impl FnOnce(&RequestName) + Send + 'static,
    ) {
        let Ok(slot) = self.closing_slots.clone().try_acquire_owned() else {
            return report(&request.name);
        };
        let closing = async move {
            request.identify(&mut stream).await;
            report(&request.name);
            let _ = timeout(CLOSE_WAIT, shut_down(&mut stream)).await;
            drop(slot);
        };
        let lifecycle = &self.node.lifecycle;
        let closing = lifecycle.closing.clone().run_until_cancelled_owned(closing);
        self.limits.tasks.spawn(lifecycle.connections.track_future(closing));
    }
}

/// Gives a client a moment to read the last answers of a broker that stops. A producer without
/// idempotence would write their batches again.
pub(super) async fn close_at_stop(stream: &mut BoxStream) {
    let _ = timeout(STOP_CLOSE_WAIT, shut_down(stream)).await;
}

/// Ends this side of a connection, and discards what arrives until the client ends its side.
async fn shut_down(stream: &mut BoxStream) -> std::io::Result<()> {
    stream.shutdown().await?;
    tokio::io::copy(stream, &mut tokio::io::sink()).await.map(drop)
}
