//! gRPC calls with one request and one answer.

use std::time::Duration;

use millrace_model::limits::MAX_PEER_MESSAGE_BYTES;
use prost::Message;
use tonic::Status;
use tonic::service::Routes;

use crate::calls::{IncomingCall, OutgoingMessages, StreamingService, streaming_routes};
use crate::channel::PeerChannel;
use crate::pieces::encode_message;

/// A service with one method, which answers one request.
pub trait UnaryService: Clone + Send + Sync + 'static {
    /// The service's name in `proto/`.
    const SERVICE: &'static str;
    /// The method's name in `proto/`.
    const METHOD: &'static str;
    /// How long a caller may take for its request.
    const REQUEST_TIMEOUT: Duration;
    /// What the caller sends.
    type Request: Message + Default;
    /// What the caller gets.
    type Answer: Message + Default;

    /// Answers a request.
    ///
    /// # Errors
    /// If the call is refused.
    fn answer(
        self,
        request: Self::Request,
    ) -> impl Future<Output = Result<Self::Answer, Status>> + Send;
}

/// The routes of a service, for a [`crate::PeerServer`].
pub fn unary_routes<S: UnaryService>(service: S) -> Routes {
    streaming_routes(Unary(service))
}

impl PeerChannel {
    /// Calls the peer's service `S`. The caller limits the time.
    ///
    /// # Errors
    /// If the peer cannot be reached, or refuses the call.
    pub async fn ask<S: UnaryService>(&self, request: &S::Request) -> Result<S::Answer, Status> {
        let opening = self.open(S::SERVICE, S::METHOD, only(request), MAX_PEER_MESSAGE_BYTES);
        opening.await?.next().await?.ok_or_else(|| Status::internal("the call has no response"))
    }
}

#[derive(Clone)]
struct Unary<S>(S);

impl<S: UnaryService> StreamingService for Unary<S> {
    const SERVICE: &'static str = S::SERVICE;
    const MAX_MESSAGE_BYTES: usize = MAX_PEER_MESSAGE_BYTES;

    async fn answer(self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
        if call.method != S::METHOD {
            return Err(Status::unimplemented(format!("there is no call {}", call.method)));
        }
        let request = tokio::time::timeout(S::REQUEST_TIMEOUT, call.messages.next()).await;
        let request = request.map_err(|_| Status::deadline_exceeded("no request in time"))??;
        let request = request.ok_or_else(|| Status::invalid_argument("the call has no request"))?;
        Ok(only(&self.0.answer(request).await?))
    }
}

fn only(message: &impl Message) -> OutgoingMessages {
    Box::pin(futures::stream::iter([encode_message(message)]))
}
