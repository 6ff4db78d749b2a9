//! Carries Join and End to other brokers, and responds to theirs.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use millrace_coordinator::txn::Producer;
use millrace_model::BrokerId;
use millrace_model::limits::{MAX_TRANSACTION_MESSAGE_BYTES, MAX_TRANSACTION_QUESTIONS};
use millrace_rpc::{ChannelPurpose, Exchange, ExchangeStream, Routes, exchange_routes};

use super::wire::{self, ExchangeRequest, ExchangeResponse, Kind};
use super::{Leadership, Transactions};

/// How long a request waits for its response. The other broker may itself wait for a second.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);

impl Transactions {
    /// The gRPC service for other brokers.
    pub(crate) fn routes(self: &Arc<Self>) -> Routes {
        exchange_routes(Service(self.clone()))
    }

    /// Asks a broker, which may be this one. The response is empty if none came in time.
    pub(super) async fn ask(
        &self,
        broker: BrokerId,
        producer: Producer,
        partitions: &[Leadership],
        kind: Kind,
    ) -> ExchangeResponse {
        let response = async {
            if broker == self.node {
                return Some(self.answer(producer, partitions, kind).await);
            }
            let request = wire::request(producer, partitions, kind);
            self.peers.send(broker, request, |stream| self.run_stream(broker, stream)).await
        };
        tokio::time::timeout(RESPONSE_TIMEOUT, response).await.ok().flatten().unwrap_or_default()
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

    fn run_stream(&self, broker: BrokerId, stream: ExchangeStream) {
        self.spawn(async move {
            if let Err(error) = stream.await {
                tracing::debug!(%broker, %error, "the stream for transactions has ended");
            }
        });
    }
}

/// The service of `proto/transactions.proto`.
#[derive(Clone)]
pub(super) struct Service(Arc<Transactions>);

impl Exchange for Service {
    type Request = ExchangeRequest;
    type Response = ExchangeResponse;

    const SERVICE: &str = "millrace.transactions.Transactions";
    const METHOD: &str = "Exchange";
    const PURPOSE: ChannelPurpose = ChannelPurpose::Transactions;
    const MAX_MESSAGE_BYTES: usize = MAX_TRANSACTION_MESSAGE_BYTES;
    const MAX_IN_FLIGHT: usize = MAX_TRANSACTION_QUESTIONS;

    fn request_number(request: &mut ExchangeRequest) -> &mut u64 {
        &mut request.number
    }

    fn response_number(response: &mut ExchangeResponse) -> &mut u64 {
        &mut response.number
    }

    async fn respond(self, request: ExchangeRequest) -> ExchangeResponse {
        match wire::parse(request) {
            Some((producer, partitions, kind)) => self.0.answer(producer, &partitions, kind).await,
            None => ExchangeResponse::default(),
        }
    }

    fn stopped(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.0.stopping.clone().cancelled_owned())
    }
}
