//! One connection to a broker of the source, with one fetch session (KIP-227) for many partitions. The next
//! fetch runs while the batches of the last one are appended (MIRROR-9).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{BrokerNode, Connection, TopicPartition};
use millrace_command_support::mirror_notes::State;
use millrace_host::Budget;
use millrace_host::TaskHandle;
use millrace_model::{ErrorCode, Timestamp, Uuid};
use millrace_protocol::batch::restored::MIRROR_ACKS;
use millrace_protocol::messages::fetch_request::FetchRequest;
use millrace_protocol::messages::fetch_response::FetchResponse;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{sleep, timeout, timeout_at};

use super::cursor::{Cursor, Delivery};
use crate::error::{Error, Result};
use crate::limits::{FETCH_BYTES, FETCH_TIMEOUTS, FOLLOWING_BYTES, PAUSE};
use crate::mirror::Mirror;
use crate::side::{CONSUMER, Side, by_leader, fetch_topics, fetch_version};

const FETCHING: &str = "fetch records";

/// A partition in a lane.
pub struct Seat {
    pub cursor: Box<Cursor>,
    /// Takes the cursor if it belongs in another lane, or an error.
    pub exit: oneshot::Sender<Result<Box<Cursor>>>,
}

/// A request to a broker here.
struct Append {
    /// The partitions by their names at the source.
    keys: Vec<TopicPartition>,
    outcomes: TaskHandle<Result<Vec<Result<()>>>>,
}

#[derive(Default)]
struct Session {
    id: i32,
    /// 0 asks for a new session, with all partitions.
    epoch: i32,
    version: i16,
    names: BTreeMap<Uuid, String>,
    /// The partitions whose offsets have changed since the last fetch.
    moved: Vec<TopicPartition>,
    /// Counts the fetches with all partitions. Each begins with another one, so that none starves.
    full_fetches: usize,
}

/// The partitions of one connection.
pub struct Lane {
    mirror: Arc<Mirror>,
    outlet: Arc<Side>,
    is_behind: bool,
    seats: BTreeMap<TopicPartition, Seat>,
    session: Session,
    appends: Vec<Append>,
}

impl Lane {
    pub fn new(mirror: Arc<Mirror>, outlet: Arc<Side>, is_behind: bool) -> Lane {
        Lane {
            mirror,
            outlet,
            is_behind,
            seats: BTreeMap::new(),
            session: Session::default(),
            appends: Vec::new(),
        }
    }

    /// Copies until the connection fails, or the lane has been empty for a round.
    pub async fn run(
        mut self,
        broker: BrokerNode,
        memory: Arc<Budget>,
        mut arrivals: mpsc::UnboundedReceiver<Seat>,
    ) {
        let mirror = self.mirror.clone();
        let opened = mirror
            .source
            .ask(FETCHING, mirror.source.client.open_within(&broker, Some(memory)))
            .await;
        let Err(error) = async { self.copy(&opened?, &mut arrivals).await }.await else { return };
        arrivals.close();
        for seat in self.seats.into_values().chain(std::iter::from_fn(|| arrivals.try_recv().ok()))
        {
            // The job may have ended.
            let _ = seat.exit.send(Err(error.clone()));
        }
    }

    async fn copy(
        &mut self,
        connection: &Connection,
        arrivals: &mut mpsc::UnboundedReceiver<Seat>,
    ) -> Result<()> {
        let clock = self.mirror.host().clock.clone();
        let times = self.mirror.settings.times;
        let mut next_review = clock.now();
        loop {
            if self.seats.is_empty() {
                let Ok(Some(seat)) = timeout(times.round, arrivals.recv()).await else {
                    return Ok(());
                };
                self.admit(seat);
            }
            while let Ok(seat) = arrivals.try_recv() {
                self.admit(seat);
            }
            let asked = clock.wall();
            let Some(answer) = self.fetch(connection).await? else { continue };
            self.settle().await;
            self.deliver(answer, clock.wall());
            if clock.now() >= next_review {
                self.review(asked).await;
                next_review = clock.now() + times.fetch_wait;
            }
        }
    }

    fn admit(&mut self, seat: Seat) {
        self.seats.insert(seat.cursor.there.key(), seat);
        self.session.epoch = 0;
    }

    fn dismiss(&mut self, key: &TopicPartition, outcome: Result<()>) {
        if let Some(Seat { cursor, exit }) = self.seats.remove(key) {
            // The job may have ended.
            let _ = exit.send(outcome.map(|()| cursor));
            self.session.epoch = 0;
        }
    }

    /// The next answer. `None` if it says nothing of the partitions.
    async fn fetch(&mut self, connection: &Connection) -> Result<Option<FetchResponse>> {
        let Mirror { source, settings, .. } = &*self.mirror;
        let session = &mut self.session;
        let mut seats =
            Vec::from_iter(session.moved.drain(..).filter_map(|key| self.seats.get(&key)));
        if session.epoch == 0 {
            seats = self.seats.values().collect();
            session.full_fetches += 1;
            seats.rotate_left(session.full_fetches % self.seats.len());
            let places = seats.iter().map(|seat| &seat.cursor.there);
            session.version = places.clone().map(fetch_version).min().unwrap_or_default();
            session.names = places.map(|place| (place.id.0, place.topic.clone())).collect();
        }
        let wanted =
            Vec::from_iter(seats.iter().map(|seat| (&seat.cursor.there, seat.cursor.next)));
        let request = FetchRequest {
            replica_id: CONSUMER,
            max_wait_ms: settings.times.fetch_wait.as_millis() as i32,
            min_bytes: 1,
            max_bytes: FETCH_BYTES,
            isolation_level: 1,
            session_id: session.id,
            session_epoch: session.epoch,
            topics: fetch_topics(
                &wanted,
                if self.is_behind { FETCH_BYTES } else { FOLLOWING_BYTES },
            ),
            ..Default::default()
        };
        let limit = source.client.request_timeout() * FETCH_TIMEOUTS + settings.times.fetch_wait;
        let answer = source
            .ask(FETCHING, connection.call_up_to_version(&request, session.version, limit))
            .await?;
        session.id = answer.session_id;
        session.epoch = if session.id == 0 { 0 } else { session.epoch.checked_add(1).unwrap_or(1) };
        let lost = [ErrorCode::FetchSessionIdNotFound, ErrorCode::InvalidFetchSessionEpoch];
        if lost.map(ErrorCode::code).contains(&answer.error_code) {
            session.epoch = 0;
            sleep(PAUSE).await;
            return Ok(None);
        }
        source.check(FETCHING, answer.error_code)?;
        if answer.throttle_time_ms > 0 && answer.responses.is_empty() {
            sleep(Duration::from_millis(answer.throttle_time_ms.unsigned_abs().into())).await;
            return Ok(None);
        }
        Ok(Some(answer))
    }

    /// Begins to append the batches of an answer.
    fn deliver(&mut self, answer: FetchResponse, now: Timestamp) {
        let mut deliveries = Vec::new();
        for topic in answer.responses {
            let name = self.session.names.get(&topic.topic_id).filter(|_| topic.topic.is_empty());
            let name = name.cloned().unwrap_or(topic.topic);
            for data in topic.partitions {
                let key = (name.clone(), data.partition_index);
                let Some(seat) = self.seats.get_mut(&key) else { continue };
                let checked = self.mirror.source.check(FETCHING, data.error_code);
                match checked.and_then(|()| seat.cursor.advance(data, now)) {
                    Ok(delivery) => deliveries.extend(delivery.map(|delivery| (key, delivery))),
                    Err(error) => self.dismiss(&key, Err(error)),
                }
            }
        }
        for (leader, led) in by_leader(deliveries, |(_, delivery)| &delivery.place) {
            let (keys, led): (Vec<_>, Vec<_>) = led.into_iter().unzip();
            self.session.moved.extend_from_slice(&keys);
            let outcomes = self.mirror.host().tasks.spawn(append(self.outlet.clone(), leader, led));
            self.appends.push(Append { keys, outcomes });
        }
    }

    /// Waits for the appends. The partitions of a slow broker leave, so that the others go on.
    async fn settle(&mut self) {
        let deadline = self.mirror.host().clock.now() + self.mirror.settings.times.beat;
        for Append { keys, outcomes } in std::mem::take(&mut self.appends) {
            let outcomes = match timeout_at(deadline, outcomes).await {
                Ok(Ok(outcomes)) => outcomes,
                _ => Err(Error::not_yet("the leader in this cluster is slow to accept records")),
            };
            let outcomes = outcomes.unwrap_or_else(|error| vec![Err(error); keys.len()]);
            for (key, outcome) in keys.iter().zip(outcomes).filter(|(_, outcome)| outcome.is_err())
            {
                self.dismiss(key, outcome);
            }
        }
    }

    /// Looks at every partition, and lets those go that belong elsewhere.
    async fn review(&mut self, asked: Timestamp) {
        let mut leaving = Vec::new();
        for (key, Seat { cursor, exit }) in &mut self.seats {
            cursor.review(asked, &self.mirror.settings.times);
            if exit.is_closed() || cursor.job.note().state == State::Stopped {
                leaving.push((key.clone(), Err(Error::refusal("copying has stopped"))));
            } else if cursor.is_behind != self.is_behind {
                leaving.push((key.clone(), Ok(())));
            }
        }
        for (key, outcome) in leaving {
            self.settle().await;
            self.dismiss(&key, outcome);
        }
    }
}

async fn append(
    outlet: Arc<Side>,
    leader: BrokerNode,
    deliveries: Vec<Delivery>,
) -> Result<Vec<Result<()>>> {
    let parts =
        Vec::from_iter(deliveries.iter().map(|one| (&one.place, &one.converted.batches[..])));
    let outcomes = outlet.append_all(&leader, MIRROR_ACKS, &parts).await?;
    for (delivery, _) in deliveries.iter().zip(&outcomes).filter(|(_, outcome)| outcome.is_ok()) {
        delivery.arrived();
    }
    Ok(outcomes)
}
