//! Carries questions to other brokers, on one gRPC stream for each, and answers theirs.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{StreamExt, TryFutureExt, TryStreamExt, stream};
use millrace_coordinator::txn::Producer;
use millrace_host::Mutex;
use millrace_model::BrokerId;
use millrace_model::limits::{MAX_TRANSACTION_MESSAGE_BYTES, MAX_TRANSACTION_QUESTIONS};
use millrace_rpc::tonic::Status;
use millrace_rpc::{
    ChannelPurpose, IncomingCall, OutgoingMessages, PeerChannel, PeerChannels, Routes,
    StreamingService, encode_message, streaming_routes,
};
use tokio::sync::{mpsc, oneshot};

use super::wire::{self, ExchangeRequest, ExchangeResponse, Kind};
use super::{Leadership, Transactions};

const METHOD: &str = "Exchange";

/// How long a question waits for its answer. The other broker may itself wait for a second.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);

type Asked = (ExchangeRequest, oneshot::Sender<ExchangeResponse>);

/// The streams to other brokers.
pub(super) struct Peers {
    channels: PeerChannels,
    /// A queue closes when its stream breaks. The next question opens a new stream.
    queues: Mutex<BTreeMap<BrokerId, mpsc::Sender<Asked>>>,
}

impl Peers {
    pub(super) fn new(channels: PeerChannels) -> Peers {
        Peers { channels, queues: Mutex::default() }
    }
}

impl Transactions {
    /// The gRPC service for other brokers.
    pub(crate) fn routes(self: &Arc<Self>) -> Routes {
        streaming_routes(Service(self.clone()))
    }

    /// Asks a broker, which may be this one. The answer is empty if none came in time.
    pub(super) async fn ask(
        &self,
        broker: BrokerId,
        producer: Producer,
        partitions: &[Leadership],
        kind: Kind,
    ) -> ExchangeResponse {
        let answer = async {
            if broker == self.node {
                return Some(self.answer(producer, partitions, kind).await);
            }
            let (reply, answer) = oneshot::channel();
            self.queue(broker).try_send((wire::request(producer, partitions, kind), reply)).ok()?;
            answer.await.ok()
        };
        tokio::time::timeout(ANSWER_TIMEOUT, answer).await.ok().flatten().unwrap_or_default()
    }

    fn answer<'a>(
        &'a self,
        producer: Producer,
        partitions: &'a [Leadership],
        kind: Kind,
    ) -> BoxFuture<'a, ExchangeResponse> {
        match kind {
            Kind::Join(join) => Box::pin(self.answer_join(producer, partitions, join)),
            Kind::End(end) => Box::pin(self.answer_end(producer, partitions, end)),
        }
    }

    fn queue(&self, broker: BrokerId) -> mpsc::Sender<Asked> {
        let mut queues = self.peers.queues.lock();
        if let Some(queue) = queues.get(&broker).filter(|queue| !queue.is_closed()) {
            return queue.clone();
        }
        let (queue, asked) = mpsc::channel(MAX_TRANSACTION_QUESTIONS);
        let channel = self.peers.channels.channel(broker, ChannelPurpose::Transactions);
        self.spawn(async move {
            if let Err(error) = exchange(channel, asked).await {
                tracing::debug!(%broker, %error, "the stream for transactions has ended");
            }
        });
        queues.insert(broker, queue.clone());
        queue
    }
}

/// Runs one stream until it breaks.
async fn exchange(channel: PeerChannel, mut asked: mpsc::Receiver<Asked>) -> Result<(), Status> {
    // Each message in it has an entry in `waiting`, which is bounded.
    let (sender, mut outgoing) = mpsc::unbounded_channel();
    let outgoing = Box::pin(stream::poll_fn(move |cx| outgoing.poll_recv(cx)));
    let limit = MAX_TRANSACTION_MESSAGE_BYTES;
    // Questions leave before the peer has accepted the call. If its machine has lost power since,
    // only a write reveals that the connection is dead.
    let opened = channel.open(Service::SERVICE, METHOD, outgoing, limit);
    let opened = opened.map_ok(|messages| {
        stream::try_unfold(messages, |mut messages| async {
            Ok(messages.next::<ExchangeResponse>().await?.map(|answer| (answer, messages)))
        })
    });
    let mut answers = pin!(opened.try_flatten_stream());
    let mut waiting: BTreeMap<u64, oneshot::Sender<ExchangeResponse>> = BTreeMap::new();
    let mut number = 0;
    loop {
        tokio::select! {
            biased;
            answer = answers.try_next() => {
                let Some(answer) = answer? else { return Ok(()) };
                if let Some(reply) = waiting.remove(&answer.number) {
                    // The caller may have given up.
                    let _ = reply.send(answer);
                }
            }
            next = asked.recv(), if waiting.len() < MAX_TRANSACTION_QUESTIONS => {
                let Some((question, reply)) = next else { return Ok(()) };
                number += 1;
                waiting.insert(number, reply);
                let sent = sender.send(encode_message(&ExchangeRequest { number, ..question }));
                sent.map_err(|_| Status::unavailable("the peer reads no more questions"))?;
            }
        }
    }
}

#[derive(Clone)]
struct Service(Arc<Transactions>);

impl Service {
    async fn answer_one(self, question: ExchangeRequest) -> ExchangeResponse {
        let number = question.number;
        let answer = match wire::parse(question) {
            Some((producer, partitions, kind)) => self.0.answer(producer, &partitions, kind).await,
            None => ExchangeResponse::default(),
        };
        ExchangeResponse { number, ..answer }
    }
}

impl StreamingService for Service {
    const SERVICE: &str = "millrace.transactions.Transactions";
    const MAX_MESSAGE_BYTES: usize = MAX_TRANSACTION_MESSAGE_BYTES;

    async fn answer(self, call: IncomingCall) -> Result<OutgoingMessages, Status> {
        if call.method != METHOD {
            return Err(Status::unimplemented(call.method));
        }
        let stopped = self.0.stopping.clone().cancelled_owned();
        let questions = stream::unfold(call.messages, |mut messages| async {
            Some((messages.next::<ExchangeRequest>().await.ok()??, messages))
        });
        let answers = questions.map(move |question| self.clone().answer_one(question));
        let answers = answers.buffer_unordered(MAX_TRANSACTION_QUESTIONS).take_until(stopped);
        Ok(Box::pin(answers.map(|answer| encode_message(&answer))))
    }
}

#[cfg(test)]
mod tests {
    use millrace_host::{Host, Tasks};
    use millrace_rpc::{NodeIdentity, PeerServer};

    use super::*;

    /// Accepts a call only after it has read a question.
    #[derive(Clone)]
    struct LateService;

    impl StreamingService for LateService {
        const SERVICE: &str = Service::SERVICE;
        const MAX_MESSAGE_BYTES: usize = Service::MAX_MESSAGE_BYTES;

        async fn answer(self, mut call: IncomingCall) -> Result<OutgoingMessages, Status> {
            let number = call.messages.next::<ExchangeRequest>().await?.unwrap().number;
            Ok(Box::pin(stream::iter([encode_message(&ExchangeResponse {
                number,
                ..ExchangeResponse::default()
            })])))
        }
    }

    #[tokio::test]
    async fn a_question_leaves_before_the_call_is_accepted() {
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let host = Host::real(tasks.clone(), tasks.clone());
        let identity = |node| NodeIdentity {
            cluster_id: "c".into(),
            node: BrokerId(node),
            directory: Default::default(),
            incarnation: Default::default(),
        };
        let mut listener = host.network.listen("127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let server = PeerServer::new(identity(1), streaming_routes(LateService));
        host.tasks
            .spawn(async move { server.serve(listener.accept().await.unwrap(), &tasks).await });
        let channels = PeerChannels::new(identity(2), host.clone());
        let (queue, asked) = mpsc::channel(1);
        let (reply, answer) = oneshot::channel();
        queue.try_send((ExchangeRequest::default(), reply)).unwrap();

        let exchanging = exchange(channels.channel_to_address("127.0.0.1", port), asked);
        let _ = tokio::time::timeout(Duration::from_secs(30), exchanging).await.unwrap();
        assert_eq!(answer.await.unwrap().number, 1);
    }
}
