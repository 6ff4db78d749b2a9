//! The task that sends what has gathered: one connection to each leader, a few requests in flight
//! on each, and in each request a batch of every partition that has one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use futures::stream::{FuturesUnordered, StreamExt};
use millrace_model::{BrokerId, ErrorCode, Offset, ProducerEpoch, ProducerId};
use millrace_protocol::messages::produce_response::ProduceResponse;
use tokio::time::Instant;

use super::accumulator::{EncodedBatch, PartitionSlot};
use super::in_flight::{CompletedBatch, InFlightBatches};
use super::plan::{PlannedBatch, RequestPlan, SendPlan, SendPlanner, fit_into_request};
use super::producer_id::init_producer_id;
use super::request::{SentBatch, batch_result, submit};
use super::{ProducerState, RecordMetadata};
use crate::cluster::{RETRY_BACKOFF, not_in_metadata};
use crate::waits::Retries;
use crate::{ClientError, Connection};

/// Sends a producer's batches until every handle to it is gone and all is settled.
pub(super) struct Sender {
    state: Arc<ProducerState>,
    in_flight: BTreeMap<PartitionSlot, InFlightBatches<EncodedBatch>>,
    /// Partitions with a batch that must be sent again.
    failed: BTreeSet<PartitionSlot>,
    brokers: BTreeMap<BrokerId, BrokerState>,
    producer_id: ProducerIdState,
    /// Topics whose metadata are being looked up.
    refreshing: BTreeSet<Arc<str>>,
    /// Topics whose metadata were ever looked up: a further lookup begins with a pause.
    refreshed_before: BTreeSet<Arc<str>>,
    work: FuturesUnordered<BoxFuture<'static, SenderEvent>>,
    last_connection: u64,
    /// Batches that failed or have no leader.
    retries: Retries,
}

enum ProducerIdState {
    /// The producer is not idempotent, or its transactions have the id.
    NotNeeded,
    Unknown,
    Requested,
    Known(ProducerId, ProducerEpoch),
}

enum BrokerState {
    Connecting,
    Connected(BrokerConnection),
    /// No connection to the broker is tried before this time.
    BackingOff(Instant),
}

struct BrokerConnection {
    connection: Connection,
    number: u64,
    in_flight: usize,
    /// The slot after the last that was sent, so that no partition is always first.
    next_slot: PartitionSlot,
}

enum SenderEvent {
    Wakeup,
    TimerFired,
    Connected(BrokerId, Result<Connection, ClientError>),
    /// The answer to a request on the connection of this number.
    Answered {
        broker: BrokerId,
        connection: u64,
        sent: Vec<SentBatch>,
        sent_at: Instant,
        answer: Result<Option<ProduceResponse>, ClientError>,
    },
    Refreshed(Arc<str>, Result<(), ClientError>),
    ProducerIdReceived(Result<(ProducerId, ProducerEpoch), ClientError>),
}

impl Sender {
    pub(super) fn new(state: Arc<ProducerState>) -> Sender {
        let producer_id = if state.options.idempotent && state.transactions.is_none() {
            let resumed = state.identity.next_epoch();
            resumed
                .map_or(ProducerIdState::Unknown, |(id, epoch)| ProducerIdState::Known(id, epoch))
        } else {
            ProducerIdState::NotNeeded
        };
        Sender {
            retries: state.cluster.retries(),
            state,
            in_flight: BTreeMap::new(),
            failed: BTreeSet::new(),
            brokers: BTreeMap::new(),
            producer_id,
            refreshing: BTreeSet::new(),
            refreshed_before: BTreeSet::new(),
            work: FuturesUnordered::new(),
            last_connection: 0,
        }
    }

    pub(super) async fn run(mut self) {
        loop {
            let now = self.now();
            self.expire(now);
            let wake_at = self.send_all(now);
            if (self.state.is_closed() || self.retries.are_under_way()) && self.is_idle() {
                self.retries.end();
                if self.state.is_closed() {
                    return;
                }
            }
            let event = self.next(wake_at).await;
            self.handle(event);
            // Handles all events that are ready, so that they share one pass over the partitions.
            while let Some(Some(event)) = self.work.next().now_or_never() {
                self.handle(event);
            }
        }
    }

    fn now(&self) -> Instant {
        self.state.cluster.host().clock.now()
    }

    fn is_idle(&self) -> bool {
        self.state.accumulator().waiting().is_empty()
            && self.in_flight.values().all(InFlightBatches::is_empty)
    }

    async fn next(&mut self, wake_at: Option<Instant>) -> SenderEvent {
        let state = self.state.clone();
        let time_up = async {
            match wake_at {
                Some(then) => tokio::time::sleep_until(then).await,
                None => std::future::pending().await,
            }
        };
        tokio::select! {
            biased;
            Some(event) = self.work.next(), if !self.work.is_empty() => event,
            () = state.wake.notified() => SenderEvent::Wakeup,
            () = time_up => SenderEvent::TimerFired,
        }
    }

    fn handle(&mut self, event: SenderEvent) {
        match event {
            SenderEvent::Wakeup | SenderEvent::TimerFired => {}
            SenderEvent::Connected(broker, Ok(connection)) => {
                self.last_connection += 1;
                let broker_connection = BrokerConnection {
                    connection,
                    number: self.last_connection,
                    in_flight: 0,
                    next_slot: 0,
                };
                self.brokers.insert(broker, BrokerState::Connected(broker_connection));
            }
            SenderEvent::Connected(broker, Err(error)) => {
                self.broker_failed(broker, &error);
                if error.is_refusal() {
                    self.fail_unsent(None, Arc::new(error));
                }
            }
            SenderEvent::Answered { broker, connection, sent, sent_at, answer } => {
                self.count_request(&sent, sent_at);
                self.handle_response(broker, connection, sent, answer)
            }
            SenderEvent::Refreshed(topic, outcome) => {
                self.refreshing.remove(&topic);
                match outcome {
                    Err(error) if error.is_retriable() => self.retries.failed(&topic, &error),
                    Err(error) if error.code().is_some() || error.is_refusal() => {
                        self.fail_unsent(Some(&topic), Arc::new(error));
                    }
                    _ => {}
                }
            }
            SenderEvent::ProducerIdReceived(Ok((id, epoch))) => {
                self.state.identity.set(id, epoch);
                self.producer_id = ProducerIdState::Known(id, epoch)
            }
            SenderEvent::ProducerIdReceived(Err(error)) => {
                self.producer_id = ProducerIdState::Unknown;
                self.fail_unsent(None, Arc::new(error));
            }
        }
    }

    /// Sends all that can be sent now. Returns when to plan again.
    fn send_all(&mut self, now: Instant) -> Option<Instant> {
        if !self.has_producer_id() {
            return None;
        }
        loop {
            let mut plan = self.plan(now);
            let mut sent = false;
            for (broker, planned) in std::mem::take(&mut plan.requests) {
                if planned.is_due {
                    sent |= self.send_request(broker, planned, now, &mut plan);
                }
            }
            if !sent {
                for topic in plan.leaderless {
                    self.refresh(topic);
                }
                return plan.wake_at;
            }
        }
    }

    /// Whether batches can be numbered; asks for an identity once there is a batch.
    fn has_producer_id(&mut self) -> bool {
        match self.producer_id {
            ProducerIdState::NotNeeded | ProducerIdState::Known(..) => true,
            ProducerIdState::Requested => false,
            ProducerIdState::Unknown => {
                if !self.state.accumulator().waiting().is_empty() {
                    self.producer_id = ProducerIdState::Requested;
                    let cluster = self.state.cluster.clone();
                    let limit = self.state.options.delivery_timeout;
                    let asking =
                        init_producer_id(cluster, limit).map(SenderEvent::ProducerIdReceived);
                    self.work.push(asking.boxed());
                }
                false
            }
        }
    }

    fn plan(&self, now: Instant) -> SendPlan {
        let planner = SendPlanner {
            accumulator: &self.state.accumulator(),
            cluster: &self.state.cluster,
            in_flight: &self.in_flight,
            failed: &self.failed,
            refreshing: &self.refreshing,
            skip_linger: self.state.skips_linger(),
            now,
        };
        planner.plan()
    }

    /// Sends one request to a leader, if the leader can take one. Returns whether it did.
    fn send_request(
        &mut self,
        broker: BrokerId,
        planned: RequestPlan,
        now: Instant,
        plan: &mut SendPlan,
    ) -> bool {
        let most = self.state.options.max_in_flight.max(1);
        let broker_connection = match self.brokers.get_mut(&broker) {
            Some(BrokerState::Connected(broker_connection))
                if !broker_connection.connection.is_broken() =>
            {
                broker_connection
            }
            Some(BrokerState::Connecting) => return false,
            Some(BrokerState::BackingOff(until)) if *until > now => {
                plan.wake_at(*until);
                return false;
            }
            known => {
                // With acks=0, a closed connection is how a broker says that it leads no longer.
                if matches!(known, Some(BrokerState::Connected(_))) {
                    self.refresh_all();
                }
                self.connect(broker);
                return false;
            }
        };
        if broker_connection.in_flight >= most {
            return false;
        }
        let connection = broker_connection.connection.clone();
        let number = broker_connection.number;
        let first = broker_connection.next_slot;
        let limit = self.state.options.max_request_bytes;
        let batches = fit_into_request(planned.batches, first, &self.state.accumulator(), limit);
        let last = batches.last().map(|planned| planned.slot);
        let sent: Vec<SentBatch> = batches.into_iter().filter_map(|p| self.take_batch(p)).collect();
        if sent.is_empty() {
            return last.is_some();
        }
        let started = submit(&self.state, &connection, &sent);
        if let Some(BrokerState::Connected(broker_connection)) = self.brokers.get_mut(&broker) {
            broker_connection.in_flight += 1;
            broker_connection.next_slot = last.map_or(0, |slot| slot + 1);
        }
        self.work.push(
            started
                .map(move |answer| SenderEvent::Answered {
                    broker,
                    connection: number,
                    sent,
                    sent_at: now,
                    answer,
                })
                .boxed(),
        );
        true
    }

    /// Takes a batch, new or not, to be sent; `None` where it could not be built.
    fn take_batch(&mut self, planned: PlannedBatch) -> Option<SentBatch> {
        let PlannedBatch { slot, is_retry, topic, topic_id, partition } = planned;
        let options = self.state.options;
        let producer_id = match self.producer_id {
            ProducerIdState::Known(id, epoch) => Some((id, epoch)),
            _ => self.state.transactions.as_ref().map(|transactions| transactions.identity()),
        };
        let fresh = || InFlightBatches::new(producer_id, options.max_in_flight, options.retries);
        let in_flight = self.in_flight.entry(slot).or_insert_with(fresh);
        // The end of a transaction has brought a new epoch, whose sequences begin at 0.
        if in_flight.next_sequence().map(|next| (next.id, next.epoch)) != producer_id
            && in_flight.is_empty()
        {
            *in_flight = fresh();
        }
        let (send_id, bytes) = if is_retry {
            let (send_id, built) = in_flight.start_retry();
            let bytes = built.bytes.clone();
            if !in_flight.has_failed() {
                self.failed.remove(&slot);
            }
            (send_id, bytes)
        } else {
            let pending = self.state.accumulator().take(slot)?;
            let count = pending.count();
            let deadline = pending.deadline(options.delivery_timeout);
            match pending.build(in_flight.next_sequence()) {
                Ok(built) => {
                    let bytes = built.bytes.clone();
                    (in_flight.start_new(built, count, deadline), bytes)
                }
                Err((error, unsent)) => {
                    let error = Arc::new(ClientError::Codec(error.to_string()));
                    self.complete(slot, unsent, Err(error));
                    return None;
                }
            }
        };
        Some(SentBatch { slot, send_id, topic, topic_id, partition, bytes })
    }

    fn connect(&mut self, broker: BrokerId) {
        self.brokers.insert(broker, BrokerState::Connecting);
        let cluster = self.state.cluster.clone();
        let connecting = async move {
            let connected = match cluster.cached_broker(broker) {
                Some(node) => cluster.open_dedicated(&node).await,
                None => Err(not_in_metadata(broker)),
            };
            SenderEvent::Connected(broker, connected)
        };
        self.work.push(connecting.boxed());
    }

    /// Forgets a connection; the leader may be somewhere else by now.
    fn broker_failed(&mut self, broker: BrokerId, error: &ClientError) {
        tracing::debug!(%broker, %error, "a broker does not answer");
        self.retries.failed(&format_args!("writing to broker {broker}"), error);
        let until = self.now() + RETRY_BACKOFF;
        self.brokers.insert(broker, BrokerState::BackingOff(until));
        self.refresh_all();
    }

    /// Asks another broker for the metadata of every topic that was written to. Without acknowledgements,
    /// a topic may need that though none of its batches waits. A broker that is cut off from the cluster
    /// would name itself as the leader again.
    fn refresh_all(&mut self) {
        self.state.cluster.note_stale_metadata();
        let topics: BTreeSet<Arc<str>> = {
            let accumulator = self.state.accumulator();
            let used = accumulator.waiting().iter().chain(self.in_flight.keys());
            used.map(|slot| accumulator.topic_partition(*slot).0.clone()).collect()
        };
        for topic in topics {
            self.refresh(topic);
        }
    }

    /// Asks for a topic's metadata; after a pause, unless it is the first time.
    fn refresh(&mut self, topic: Arc<str>) {
        if !self.refreshing.insert(topic.clone()) {
            return;
        }
        let pause = if self.refreshed_before.insert(topic.clone()) {
            Duration::ZERO
        } else {
            RETRY_BACKOFF
        };
        let cluster = self.state.cluster.clone();
        let looking = async move {
            tokio::time::sleep(pause).await;
            let seen = cluster.fetch_topic(&topic, false).await;
            let seen = seen.and_then(|topic| {
                let has_leaders = topic.partitions.iter().all(|p| p.leader.is_some());
                let no_leader = || ClientError::of(ErrorCode::LeaderNotAvailable);
                has_leaders.then_some(()).ok_or_else(no_leader)
            });
            SenderEvent::Refreshed(topic, seen)
        };
        self.work.push(looking.boxed());
    }

    fn count_request(&self, sent: &[SentBatch], sent_at: Instant) {
        let mut totals = self.state.totals.lock();
        totals.requests += 1;
        totals.latency += self.now() - sent_at;
        totals.batches += sent.len() as u64;
        totals.batch_bytes += sent.iter().map(|batch| batch.bytes.len() as u64).sum::<u64>();
    }

    fn handle_response(
        &mut self,
        broker: BrokerId,
        connection: u64,
        sent: Vec<SentBatch>,
        answer: Result<Option<ProduceResponse>, ClientError>,
    ) {
        let answer = answer.map_err(Arc::new);
        if let Some(BrokerState::Connected(broker_connection)) = self.brokers.get_mut(&broker)
            && broker_connection.number == connection
        {
            broker_connection.in_flight -= 1;
            if let Err(error) = &answer {
                // Answers come in order, so after a missing one none comes.
                broker_connection.connection.close();
                self.broker_failed(broker, error);
            }
        }
        let now = self.now();
        for batch in sent {
            let outcome = match &answer {
                Ok(Some(answer)) => {
                    batch_result(&batch.topic, batch.topic_id, batch.partition, answer)
                        .map_err(Arc::new)
                }
                Ok(None) => Ok(Offset(-1)),
                Err(error) => Err(Arc::clone(error)),
            };
            self.handle_batch_result(batch, outcome, now);
        }
    }

    fn handle_batch_result(
        &mut self,
        batch: SentBatch,
        outcome: Result<Offset, Arc<ClientError>>,
        now: Instant,
    ) {
        let Some(in_flight) = self.in_flight.get_mut(&batch.slot) else {
            return;
        };
        let needs_refresh = matches!(&outcome, Err(error) if needs_metadata_refresh(error));
        let error = outcome.as_ref().err().cloned();
        let completed = in_flight.handle_response(batch.send_id, outcome, now);
        if in_flight.has_failed() {
            self.failed.insert(batch.slot);
            if let Some(error) = error {
                self.retries.failed(&format_args!("{}-{}", batch.topic, batch.partition), &error);
            }
        } else if error.is_none() && self.failed.is_empty() {
            self.retries.end();
        }
        if needs_refresh {
            self.state.cluster.note_stale_metadata();
            self.refresh(batch.topic);
        }
        self.complete_all(batch.slot, completed);
    }

    /// Gives up batches whose time is over, and those behind a given-up batch.
    fn expire(&mut self, now: Instant) {
        let limit = self.state.options.delivery_timeout;
        let deleted = std::mem::take(&mut *self.state.deleted_topics.lock());
        for topic in &deleted {
            self.fail_unsent(
                Some(topic),
                Arc::new(ClientError::of(ErrorCode::UnknownTopicOrPartition)),
            );
        }
        let slots: Vec<PartitionSlot> = self.failed.iter().copied().collect();
        for slot in slots {
            let is_deleted = deleted.contains(self.state.accumulator().topic_partition(slot).0);
            let in_flight = self.in_flight.get_mut(&slot).expect("it has failed batches");
            let completed = in_flight.expire(if is_deleted { now + limit } else { now });
            if !in_flight.has_failed() {
                self.failed.remove(&slot);
            }
            self.complete_all(slot, completed);
        }
        let mut failed = Vec::new();
        {
            let mut accumulator = self.state.accumulator();
            let slots: Vec<PartitionSlot> = accumulator.waiting().iter().copied().collect();
            for slot in slots {
                let gap = self.in_flight.get(&slot).and_then(InFlightBatches::gap);
                while gap.is_some() || accumulator.deadline(slot).is_some_and(|then| then <= now) {
                    let Some(batch) = accumulator.take(slot) else { break };
                    failed.push((slot, batch, gap.cloned()));
                }
            }
        }
        for (slot, batch, gap) in failed {
            let no_leader = || ClientError::Timeout {
                limit_ms: limit.as_millis(),
                doing: "waiting for a leader to send to".to_owned(),
            };
            let error = gap.unwrap_or_else(|| Arc::new(no_leader()));
            self.complete(slot, batch.into_unsent(), Err(error));
        }
    }

    /// Gives up everything not sent yet, of one topic or of all.
    fn fail_unsent(&mut self, topic: Option<&Arc<str>>, error: Arc<ClientError>) {
        let mut failed = Vec::new();
        {
            let mut accumulator = self.state.accumulator();
            let slots: Vec<PartitionSlot> = accumulator.waiting().iter().copied().collect();
            for slot in slots {
                if topic.is_none_or(|topic| accumulator.topic_partition(slot).0 == topic) {
                    while let Some(batch) = accumulator.take(slot) {
                        failed.push((slot, batch));
                    }
                }
            }
        }
        for (slot, batch) in failed {
            self.complete(slot, batch.into_unsent(), Err(error.clone()));
        }
    }

    fn complete_all(
        &self,
        slot: PartitionSlot,
        completed: impl IntoIterator<Item = CompletedBatch<EncodedBatch>>,
    ) {
        for completed in completed {
            self.complete(slot, completed.batch, completed.outcome);
        }
    }

    /// Calls the callbacks of a batch's records, and releases their memory.
    fn complete(
        &self,
        slot: PartitionSlot,
        batch: EncodedBatch,
        outcome: Result<Offset, Arc<ClientError>>,
    ) {
        let (_, partition) = self.state.accumulator().topic_partition(slot);
        if let (Some(transactions), Err(error)) = (&self.state.transactions, &outcome) {
            transactions.note_failure(error);
        }
        for (index, callback) in batch.callbacks.into_iter().enumerate() {
            callback(outcome.clone().map(|first| RecordMetadata {
                partition,
                offset: match first.get() {
                    ..0 => first,
                    _ => first.plus(index as i64),
                },
            }));
        }
        self.state.memory.add_permits(batch.cost);
    }
}

/// Whether the leader may have changed. A batch that is out of order does not say so.
fn needs_metadata_refresh(error: &ClientError) -> bool {
    error.is_temporary()
}
