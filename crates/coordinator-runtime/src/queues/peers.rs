//! Carries the requests of `proto/queues.proto` to other brokers, and responds to theirs.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use millrace_coordinator::share_state::{self, Operation, Response, ShareState};
use millrace_metadata::Image;
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, PartitionId, TopicId, Uuid};
use millrace_queue::limits::{MAX_MESSAGE_BYTES, MAX_REQUESTS_IN_FLIGHT, MAX_STATES_IN_MESSAGE};
use millrace_rpc::proto::queues::exchange_request::Kind;
use millrace_rpc::proto::queues::{
    self as proto, ExchangeRequest, ExchangeResponse, Outcome, operation,
};
use millrace_rpc::{ChannelPurpose, Exchange, ExchangeStream, Routes, exchange_routes};

use super::Queues;
use crate::{CoordinatorKind, ShareStates};

/// How much longer than a commit a request waits for its response.
const RESPONSE_MARGIN: Duration = Duration::from_secs(1);

impl Queues {
    /// The gRPC service for other brokers.
    pub(crate) fn routes(self: &Arc<Self>) -> Routes {
        exchange_routes(Service(self.clone()))
    }

    /// Asks the state shard of a group once. An operation that may or may not have been carried out
    /// gets COORDINATOR_NOT_AVAILABLE.
    pub(super) async fn ask_state_shard(
        &self,
        group: &Arc<str>,
        operations: &[(PartitionId, Operation)],
    ) -> Response {
        let Some(shard) = ShareStates::partition_of(&self.quorum.image(), group) else {
            return vec![Err(ErrorCode::UnknownTopicOrPartition); operations.len()];
        };
        let asked = operations.chunks(MAX_STATES_IN_MESSAGE).map(|operations| async move {
            let asking = |leader| self.ask_states_at(leader, shard.index, group, operations);
            let response = self.while_led(shard, asking).await.unwrap_or_default();
            if response.len() == operations.len() {
                response
            } else {
                vec![Err(ErrorCode::CoordinatorNotAvailable); operations.len()]
            }
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    async fn ask_states_at(
        &self,
        leader: BrokerId,
        shard: i32,
        group: &Arc<str>,
        operations: &[(PartitionId, Operation)],
    ) -> Response {
        if leader == self.node {
            let request =
                share_state::Request { group: group.clone(), operations: operations.to_vec() };
            return self.coordinator.call(shard, request).await.unwrap_or_default();
        }
        let operations =
            operations.iter().map(|(id, operation)| encode_operation(id, operation)).collect();
        let states = proto::States { group: group.to_string(), operations };
        let outcomes = self.ask(leader, Kind::States(states)).await;
        let read = |outcome: &Outcome| {
            error_of(outcome)?;
            let state = Some(&outcome.state[..]).filter(|state| !state.is_empty());
            ShareState::decode(state).map_err(|_| ErrorCode::CoordinatorNotAvailable)
        };
        outcomes.iter().map(read).collect()
    }

    /// Asks the leader of a partition. Gives up if it has none, or as soon as it gets another.
    pub(super) async fn while_led<Asking: Future>(
        &self,
        id: PartitionId,
        ask: impl FnOnce(BrokerId) -> Asking,
    ) -> Option<Asking::Output> {
        let leader_in = |image: &Image| image.partition(id)?.leader;
        let leader = leader_in(&self.quorum.image())?;
        let mut images = self.quorum.images();
        tokio::select! {
            biased;
            answer = ask(leader) => Some(answer),
            _ = images.wait_for(|image| leader_in(image) != Some(leader)) => None,
        }
    }

    /// Asks a broker, which may be this one. There are no outcomes if no response came in time.
    pub(super) async fn ask(&self, broker: BrokerId, kind: Kind) -> Vec<Outcome> {
        if broker == self.node {
            return self.answer(kind).await.unwrap_or_default();
        }
        let request = ExchangeRequest { number: 0, kind: Some(kind) };
        let response = self.peers.send(broker, request, |stream| self.run_stream(broker, stream));
        let response = tokio::time::timeout(self.write_timeout + RESPONSE_MARGIN, response).await;
        response.ok().flatten().unwrap_or_default().outcomes
    }

    fn answer(&self, kind: Kind) -> BoxFuture<'_, Option<Vec<Outcome>>> {
        match kind {
            Kind::States(states) => Box::pin(self.answer_states(states)),
            Kind::Offsets(offsets) => Box::pin(self.answer_offsets(offsets)),
            Kind::Append(append) => Box::pin(self.answer_append(append)),
            Kind::Refresh(refresh) => Box::pin(self.answer_refresh(refresh)),
        }
    }

    async fn answer_states(&self, states: proto::States) -> Option<Vec<Outcome>> {
        let shard = ShareStates::partition_of(&self.quorum.image(), &states.group)?;
        let operations = states.operations.iter().map(decode_operation).collect::<Option<_>>()?;
        let request = share_state::Request { group: states.group.into(), operations };
        let response = self.coordinator.call(shard.index, request).await.ok()?;
        let outcomes = response.into_iter().map(|result| {
            let state =
                result.map(|state| state.as_ref().map(ShareState::encode).unwrap_or_default());
            state.map_or_else(failed, |state| Outcome { state, ..Outcome::default() })
        });
        Some(outcomes.collect())
    }

    fn run_stream(&self, broker: BrokerId, stream: ExchangeStream) {
        self.spawn(async move {
            if let Err(error) = stream.await {
                tracing::debug!(%broker, %error, "the stream for share groups has ended");
            }
        });
    }
}

/// The outcome with this error.
pub(super) fn failed(error: ErrorCode) -> Outcome {
    Outcome { error: error.code().into(), ..Outcome::default() }
}

/// The error of an outcome, if it has one.
pub(super) fn error_of(outcome: &Outcome) -> Result<(), ErrorCode> {
    match i16::try_from(outcome.error).ok().and_then(ErrorCode::from_code) {
        Some(ErrorCode::None) => Ok(()),
        error => Err(error.unwrap_or(ErrorCode::UnknownServerError)),
    }
}

pub(super) fn encode_partition(id: PartitionId) -> Option<proto::Partition> {
    Some(proto::Partition { topic_id: Bytes::copy_from_slice(&id.topic.0.0), index: id.index })
}

pub(super) fn decode_partition(partition: Option<&proto::Partition>) -> Option<PartitionId> {
    let topic = TopicId(Uuid(partition?.topic_id[..].try_into().ok()?));
    Some(PartitionId { topic, index: partition?.index })
}

fn encode_operation(id: &PartitionId, operation: &Operation) -> proto::Operation {
    let kind = match operation {
        Operation::Initialize(state) => Some(operation::Kind::Initialize(state.encode())),
        Operation::Delete(order) => Some(operation::Kind::Delete(order.get())),
        Operation::Load(epoch) => Some(operation::Kind::Load(epoch.get())),
        Operation::Save(state) => Some(operation::Kind::Save(state.encode())),
        Operation::Read => None,
        Operation::Reset { .. } | Operation::Update { .. } => {
            unreachable!("Kafka's APIs for the state reach only the shards of their own broker")
        }
    };
    proto::Operation { partition: encode_partition(*id), kind }
}

fn decode_operation(wire: &proto::Operation) -> Option<(PartitionId, Operation)> {
    let state = |bytes: &[u8]| ShareState::decode(Some(bytes)).ok().flatten();
    let operation = match &wire.kind {
        Some(operation::Kind::Initialize(bytes)) => Operation::Initialize(state(bytes)?),
        Some(operation::Kind::Delete(order)) => Operation::Delete(Offset(*order)),
        Some(operation::Kind::Load(epoch)) => Operation::Load(LeaderEpoch(*epoch)),
        Some(operation::Kind::Save(bytes)) => Operation::Save(state(bytes)?),
        None => Operation::Read,
    };
    Some((decode_partition(wire.partition.as_ref())?, operation))
}

/// The service of `proto/queues.proto`.
#[derive(Clone)]
pub(super) struct Service(Arc<Queues>);

impl Exchange for Service {
    type Request = ExchangeRequest;
    type Response = ExchangeResponse;

    const SERVICE: &str = "millrace.queues.Queues";
    const METHOD: &str = "Exchange";
    const PURPOSE: ChannelPurpose = ChannelPurpose::Queues;
    const MAX_MESSAGE_BYTES: usize = MAX_MESSAGE_BYTES;
    const MAX_IN_FLIGHT: usize = MAX_REQUESTS_IN_FLIGHT;

    fn request_number(request: &mut ExchangeRequest) -> &mut u64 {
        &mut request.number
    }

    fn response_number(response: &mut ExchangeResponse) -> &mut u64 {
        &mut response.number
    }

    async fn respond(self, request: ExchangeRequest) -> ExchangeResponse {
        let Some(kind) = request.kind else { return ExchangeResponse::default() };
        ExchangeResponse { number: 0, outcomes: self.0.answer(kind).await.unwrap_or_default() }
    }

    fn stopped(&self) -> BoxFuture<'static, ()> {
        Box::pin(self.0.stopping.clone().cancelled_owned())
    }
}
