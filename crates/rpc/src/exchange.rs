//! Numbered requests between brokers. A broker sends all requests for one peer on one stream. The
//! peer responds in any order, and each response carries the number of its request.

#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::pin::pin;

use futures::future::BoxFuture;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use millrace_host::Mutex;
use millrace_model::BrokerId;
use prost::Message;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;
use tonic::service::Routes;

use crate::calls::{IncomingCall, OutgoingMessages, StreamingService, streaming_routes};
use crate::channel::PeerChannel;
use crate::channels::{ChannelPurpose, PeerChannels};
use crate::pieces::encode_message;

/// A gRPC method that takes a stream of numbered requests and returns a stream of their responses.
/// A value of the type is the side that responds.
pub trait Exchange: Clone + Send + Sync + 'static {
    /// The message that a caller sends.
    type Request: Message + Default + 'static;
    /// The message that the called broker returns.
    type Response: Message + Default + 'static;

    /// The service's name in `proto/`.
    const SERVICE: &'static str;
    /// The method's name in `proto/`.
    const METHOD: &'static str;
    /// The connection that carries the stream.
    const PURPOSE: ChannelPurpose;
    /// The longest message that either side accepts, in bytes.
    const MAX_MESSAGE_BYTES: usize;
    /// The most requests of one stream that await a response. As many more may wait in a queue.
    const MAX_IN_FLIGHT: usize;

    /// The field of a request that holds its number.
    fn request_number(request: &mut Self::Request) -> &mut u64;

    /// The field of a response that holds its request's number.
    fn response_number(response: &mut Self::Response) -> &mut u64;

    /// Handles a request. The response gets its number afterwards.
    fn respond(self, request: Self::Request) -> impl Future<Output = Self::Response> + Send;

    /// Resolves when this broker stops responding. Its streams of responses end then.
    fn stopped(&self) -> BoxFuture<'static, ()>;
}

/// Drives the stream to one peer, and resolves when that stream has ended or broken.
pub type ExchangeStream = BoxFuture<'static, Result<(), Status>>;

/// A request without a number, and the caller that waits for its response.
type Queued<E> = (<E as Exchange>::Request, oneshot::Sender<<E as Exchange>::Response>);

/// The calling side of an [`Exchange`], with one stream for each peer.
pub struct ExchangeClient<E: Exchange> {
    channels: PeerChannels,
    /// A queue closes when its stream breaks. The next request opens a new stream.
    queues: Mutex<BTreeMap<BrokerId, mpsc::Sender<Queued<E>>>>,
}

impl<E: Exchange> ExchangeClient<E> {
    /// A client without streams.
    pub fn new(channels: PeerChannels) -> Self {
        ExchangeClient { channels, queues: Mutex::default() }
    }

    /// Sends a request and waits for its response, without a timeout. If the peer has no stream,
    /// `spawn` gets a new one and must run it as a task.
    ///
    /// Returns `None` if the peer's queue is full, or if the stream ends first. In the second case
    /// the peer may have handled the request.
    pub async fn send(
        &self,
        broker: BrokerId,
        request: E::Request,
        spawn: impl FnOnce(ExchangeStream),
    ) -> Option<E::Response> {
        let (reply, response) = oneshot::channel();
        self.queue(broker, spawn).try_send((request, reply)).ok()?;
        response.await.ok()
    }

    fn queue(
        &self,
        broker: BrokerId,
        spawn: impl FnOnce(ExchangeStream),
    ) -> mpsc::Sender<Queued<E>> {
        let mut queues = self.queues.lock();
        if let Some(queue) = queues.get(&broker).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (queue, requests) = mpsc::channel(E::MAX_IN_FLIGHT);
        let channel = self.channels.channel(broker, E::PURPOSE);
        spawn(Box::pin(run_stream::<E>(channel, requests)));
        queues.insert(broker, queue.clone());
        queue
    }
}

/// Runs one stream until it breaks.
async fn run_stream<E: Exchange>(
    channel: PeerChannel,
    mut requests: mpsc::Receiver<Queued<E>>,
) -> Result<(), Status> {
    // Each message in this channel has an entry in `waiting`, which is bounded.
    let (sender, mut outgoing) = mpsc::unbounded_channel();
    let outgoing = Box::pin(stream::poll_fn(move |cx| outgoing.poll_recv(cx)));
    // Requests leave before the peer has accepted the call. If the peer's machine has lost power,
    // only a write reveals that the connection is dead.
    let opened = channel.open(E::SERVICE, E::METHOD, outgoing, E::MAX_MESSAGE_BYTES);
    let opened = opened.map_ok(|messages| {
        stream::try_unfold(messages, |mut messages| async {
            Ok(messages.next::<E::Response>().await?.map(|response| (response, messages)))
        })
    });
    let mut responses = pin!(opened.try_flatten_stream());
    let mut waiting: BTreeMap<u64, oneshot::Sender<E::Response>> = BTreeMap::new();
    let mut number = 0;
    loop {
        tokio::select! {
            biased;
            response = responses.try_next() => {
                let Some(mut response) = response? else { return Ok(()) };
                if let Some(reply) = waiting.remove(E::response_number(&mut response)) {
                    // The caller may have given up.
                    let _ = reply.send(response);
                }
            }
            next = requests.recv(), if waiting.len() < E::MAX_IN_FLIGHT => {
                let Some((mut request, reply)) = next else { return Ok(()) };
                number += 1;
                waiting.insert(number, reply);
                *E::request_number(&mut request) = number;
                let sent = sender.send(encode_message(&request));
                sent.map_err(|_| Status::unavailable("the peer reads no more requests"))?;
            }
        }
    }
}

/// The routes of the responding side, for a [`crate::PeerServer`].
pub fn exchange_routes<E: Exchange>(exchange: E) -> Routes {
    streaming_routes(Responder(exchange))
}

#[derive(Clone)]
struct Responder<E>(E);

impl<E: Exchange> Responder<E> {
    async fn respond(self, mut request: E::Request) -> E::Response {
        let number = *E::request_number(&mut request);
        let mut response = self.0.respond(request).await;
        *E::response_number(&mut response) = number;
        response
    }
}

impl<E: Exchange> StreamingService for Responder<E> {
    const SERVICE: &'static str = E::SERVICE;
    const MAX_MESSAGE_BYTES: usize = E::MAX_MESSAGE_BYTES;

    async fn answer(self, call: IncomingCall) -> Result<OutgoingMessages, Status> {
        if call.method != E::METHOD {
            return Err(Status::unimplemented(call.method));
        }
        let stopped = self.0.stopped();
        let requests = stream::unfold(call.messages, |mut messages| async {
            Some((messages.next::<E::Request>().await.ok()??, messages))
        });
        let responses = requests.map(move |request| self.clone().respond(request));
        let responses = responses.buffer_unordered(E::MAX_IN_FLIGHT).take_until(stopped);
        Ok(Box::pin(responses.map(|response| encode_message(&response))))
    }
}
