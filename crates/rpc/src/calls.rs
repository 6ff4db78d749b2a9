//! gRPC calls with a stream of messages in each direction, sent in pieces.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::poll_fn;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use bytes::{Buf, Bytes};
use futures::Stream;
use futures::future::BoxFuture;
use http::header::{CONTENT_TYPE, TE};
use http::{HeaderMap, HeaderValue, Request, Response, StatusCode, Version};
use hyper::body::{Body as _, Frame};
use prost::Message;
use tonic::body::Body;
use tonic::server::NamedService;
use tonic::service::Routes;
use tonic::{Code, Status};
use tower::Service;

use crate::channel::PeerChannel;
use crate::identity::PeerIdentity;
use crate::pieces::{PREFIX_BYTES, ReceiveBuffer};

const GRPC: HeaderValue = HeaderValue::from_static("application/grpc");

/// The header of an answer that holds [`StreamingService::REVISION`].
const REVISION_HEADER: &str = "millrace-revision";

/// Messages to send, each in pieces as [`crate::PieceWriter`] makes them.
pub type OutgoingMessages = Pin<Box<dyn Stream<Item = Vec<Bytes>> + Send>>;

/// Messages to receive. Cancelling [`IncomingMessages::next`] loses nothing.
pub struct IncomingMessages {
    body: Body,
    received: ReceiveBuffer,
    limit: usize,
}

impl IncomingMessages {
    fn new(body: Body, limit: usize) -> IncomingMessages {
        IncomingMessages { body, received: ReceiveBuffer::default(), limit }
    }

    /// The next message; `None` after the last.
    ///
    /// # Errors
    /// The status with which the peer ended the call. Also if the message is too long or has
    /// another type, and then the call cannot go on.
    pub async fn next<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        loop {
            if let Some(message) = self.decode()? {
                return Ok(Some(message));
            }
            let frame = poll_fn(|cx| Pin::new(&mut self.body).poll_frame(cx)).await;
            let Some(frame) = frame.transpose()? else {
                return if self.received.has_remaining() {
                    Err(Status::internal("the call ended within a message"))
                } else {
                    Ok(None)
                };
            };
            match frame.into_data() {
                Ok(data) => self.received.push(data),
                Err(frame) => check_status(frame.trailers_ref())?,
            }
        }
    }

    fn decode<M: Message + Default>(&mut self) -> Result<Option<M>, Status> {
        let Some((compressed, len)) = self.received.prefix() else {
            return Ok(None);
        };
        if compressed != 0 {
            return Err(Status::unimplemented("the message is compressed"));
        }
        if len > self.limit {
            return Err(Status::out_of_range(format!(
                "a message of {len} bytes, where {} are allowed",
                self.limit
            )));
        }
        if self.received.remaining() < PREFIX_BYTES + len {
            return Ok(None);
        }
        self.received.advance(PREFIX_BYTES);
        let message = M::decode((&mut self.received).take(len));
        message.map(Some).map_err(|error| Status::internal(error.to_string()))
    }
}

fn check_status(trailers: Option<&HeaderMap>) -> Result<(), Status> {
    match trailers.and_then(Status::from_header_map) {
        Some(status) if status.code() != Code::Ok => Err(status),
        Some(_) | None => Ok(()),
    }
}

/// The body of one direction of a call.
struct OutgoingBody {
    messages: OutgoingMessages,
    ready: VecDeque<Bytes>,
    /// Sent behind the last message, by servers only.
    trailers: Option<HeaderMap>,
    ended: bool,
}

fn outgoing_body(messages: OutgoingMessages, trailers: Option<HeaderMap>) -> Body {
    Body::new(OutgoingBody { messages, ready: VecDeque::new(), trailers, ended: false })
}

impl hyper::body::Body for OutgoingBody {
    type Data = Bytes;
    type Error = Status;

    fn poll_frame(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
    ) -> Poll<Option<Result<Frame<Bytes>, Status>>> {
        loop {
            if let Some(piece) = self.ready.pop_front() {
                return Poll::Ready(Some(Ok(Frame::data(piece))));
            }
            if self.ended {
                return Poll::Ready(self.trailers.take().map(|end| Ok(Frame::trailers(end))));
            }
            match ready!(self.messages.as_mut().poll_next(cx)) {
                Some(pieces) => self.ready.extend(pieces),
                None => self.ended = true,
            }
        }
    }
}

impl PeerChannel {
    /// Opens a call of `service`, and returns the peer's messages once it has begun to answer.
    /// Messages longer than `limit` bytes are refused.
    ///
    /// # Errors
    /// If the peer cannot be reached, or refuses the call.
    pub async fn open(
        &self,
        service: &str,
        method: &str,
        outgoing: OutgoingMessages,
        limit: usize,
    ) -> Result<IncomingMessages, Status> {
        let request = Request::post(format!("/{service}/{method}"))
            .version(Version::HTTP_2)
            .header(TE, HeaderValue::from_static("trailers"))
            .header(CONTENT_TYPE, GRPC)
            .body(outgoing_body(outgoing, None))
            .map_err(|error| Status::internal(format!("cannot name the call: {error}")))?;
        let response = self.clone().call(request).await?;
        check_status(Some(response.headers()))?;
        if response.status() != StatusCode::OK {
            return Err(Status::unavailable(format!(
                "the peer responded with {}",
                response.status()
            )));
        }
        Ok(IncomingMessages::new(Body::new(response.into_body()), limit))
    }
}

/// A received call.
pub struct IncomingCall {
    /// The caller.
    pub peer: PeerIdentity,
    /// The method's name.
    pub method: String,
    /// The caller's messages.
    pub messages: IncomingMessages,
}

/// A service with streaming calls.
pub trait StreamingService: Clone + Send + Sync + 'static {
    /// The service's name in `proto/`.
    const SERVICE: &'static str;
    /// The longest message that is accepted, in bytes.
    const MAX_MESSAGE_BYTES: usize;
    /// Sent with each response unless it is 0. Callers of release 0.5.0 choose their behaviour by it.
    const REVISION: u32 = 0;

    /// Begins to answer a call.
    ///
    /// # Errors
    /// If the call is refused.
    fn answer(
        self,
        call: IncomingCall,
    ) -> impl Future<Output = Result<OutgoingMessages, Status>> + Send;
}

/// The routes of a service, for a [`crate::PeerServer`].
pub fn streaming_routes<C: StreamingService>(calls: C) -> Routes {
    Routes::new(StreamingRoute(calls))
}

#[derive(Clone)]
struct StreamingRoute<C>(C);

impl<C: StreamingService> NamedService for StreamingRoute<C> {
    const NAME: &'static str = C::SERVICE;
}

impl<C: StreamingService> Service<Request<Body>> for StreamingRoute<C> {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let calls = self.0.clone();
        Box::pin(async move {
            let Some(peer) = request.extensions().get::<PeerIdentity>().copied() else {
                return Ok(Status::unauthenticated("the call carries no identity").into_http());
            };
            let path = request.uri().path();
            let method = path.rsplit('/').next().unwrap_or_default().to_owned();
            let messages = IncomingMessages::new(request.into_body(), C::MAX_MESSAGE_BYTES);
            let call = IncomingCall { peer, method, messages };
            let respond = |outgoing| streaming_response(outgoing, C::REVISION);
            Ok(calls.answer(call).await.map_or_else(Status::into_http, respond))
        })
    }
}

fn streaming_response(outgoing: OutgoingMessages, revision: u32) -> Response<Body> {
    let mut trailers = HeaderMap::new();
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let mut response = Response::new(outgoing_body(outgoing, Some(trailers)));
    response.headers_mut().insert(CONTENT_TYPE, GRPC);
    if revision > 0 {
        response.headers_mut().insert(REVISION_HEADER, revision.into());
    }
    response
}
