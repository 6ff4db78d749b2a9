//! Stores the messages that a device of version 3.1.1 must get an acknowledgement for, although no topic
//! of a route takes them (MQTT-1 to MQTT-4).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_client::admin::NewTopic;
use millrace_client::{ClientError, ClusterClient, ProducerRecord};
use millrace_host::{Mutex, log_limited};
use millrace_model::mqtt_topics::{REJECTED, REJECTED_REPLICAS, REJECTED_SETTINGS};
use millrace_model::{ErrorCode, Operation, Timestamp, map_of, set_of};
use millrace_protocol::batch::{BatchBuilder, RecordHeader};
use millrace_protocol::compression::Compression;
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep_until};

use super::copies;
use super::courier::Courier;
use super::gateway::short;
use super::lane::{Outcome, Write};
use super::limits::REJECTED_BYTES_PER_SECOND;
use super::reason::Reason;
use super::rights::{self, Right};
use crate::session::Session;

/// A message that no topic of a route takes.
pub struct Rejection {
    write: Write,
    /// The topic that the message was meant for; `None` if it has no route.
    topic: Option<Arc<str>>,
    reason: &'static str,
    detail: String,
}

/// When the gateway may store further rejected messages. Pure.
#[derive(Default)]
pub struct Pace(Mutex<Option<Instant>>);

/// Why rejected messages are not stored.
enum Failure {
    /// The user may not write to the topic, and the gateway has no broker to write in its place.
    Denied,
    Passing(String),
}

impl Rejection {
    /// A message that the gateway itself has rejected. It is too large if it has a `topic`.
    pub fn by_gateway(write: Write, topic: Option<Arc<str>>) -> Rejection {
        let (reason, detail) = match topic {
            Some(_) => ("too-large", Reason::Oversized),
            None => ("no-route", Reason::NoRoute),
        };
        Rejection { write, topic, reason, detail: detail.to_string() }
    }

    /// A message that `topic` has rejected with `error`.
    pub fn by_topic(write: Write, topic: Arc<str>, error: &ClientError) -> Rejection {
        let reason = match error.code() {
            Some(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge) => "too-large",
            _ => "invalid",
        };
        Rejection { write, topic: Some(topic), reason, detail: error.to_string() }
    }
}

impl Pace {
    /// When `bytes` may be stored. Later callers wait for them.
    pub fn turn(&self, bytes: usize, now: Instant) -> Instant {
        let mut free_at = self.0.lock();
        let turn = free_at.map_or(now, |free_at| free_at.max(now));
        let seconds = bytes as f64 / REJECTED_BYTES_PER_SECOND as f64;
        *free_at = Some(turn + Duration::from_secs_f64(seconds));
        turn
    }
}

impl Courier {
    /// Stores the messages whose user may write to the topic of their route. Each gets one outcome.
    pub(super) async fn reject(&self, session: &Session, mut rejections: Vec<Rejection>) {
        for topic in set_of(rejections.iter().filter_map(|rejection| rejection.topic.clone())) {
            let outcome = match rights::ask_about(&session.client, &topic, Operation::Write).await {
                // A missing topic is reported only to a user who has a permission on it.
                Ok(Right::Granted | Right::NoTopic) => continue,
                Ok(Right::Denied) => Outcome::Forbidden,
                Err(_) => Outcome::Failed,
            };
            for left in rejections.extract_if(.., |one| one.topic.as_ref() == Some(&topic)) {
                self.report(left.write.serial, outcome);
            }
        }
        let Some(first) = rejections.first() else { return };
        let records = rejections.iter().map(|rejection| self.rejected_record(rejection)).collect();
        let outcome = match self.store(session, records).await {
            Ok(()) => {
                let counter = &self.gateway.logins.counters.rejected_messages;
                counter.fetch_add(rejections.len() as u64, Ordering::Relaxed);
                log_limited!(warn, first.reason, client_id = ?short(&self.client_id),
                    mqtt_topic = ?short(&first.write.message.name),
                    "stored an MQTT message in {REJECTED}: {}", first.detail);
                Outcome::Written
            }
            Err(Failure::Denied) => {
                log_limited!(
                    warn,
                    "",
                    user = self.caller.principal.as_str(),
                    "cannot store a rejected MQTT message, so its device is disconnected; a gateway \
                     outside a broker needs Write on the topic {REJECTED} for the device's user"
                );
                Outcome::Forbidden
            }
            Err(Failure::Passing(why)) => {
                log_limited!(warn, "", %why,
                    "cannot store a rejected MQTT message in {REJECTED}; it is not acknowledged, \
                     and the gateway tries again");
                Outcome::Failed
            }
        };
        rejections.iter().for_each(|rejection| self.report(rejection.write.serial, outcome));
    }

    /// The header with the topic is that of dead letters, by which `millrace erase` finds the record.
    fn rejected_record(&self, rejection: &Rejection) -> ProducerRecord {
        let user = &self.caller.principal;
        let mut record = rejection.write.message.record(user, &self.client_id);
        let headers = [
            ("mqtt.rejected.reason", Some(rejection.reason)),
            ("mqtt.rejected.detail", Some(&*rejection.detail)),
            ("mqtt.rejected.user", Some(user.as_str())),
            ("__dlq.errors.topic", rejection.topic.as_deref()),
        ];
        let headers = headers.into_iter().filter_map(|(name, value)| Some((name, value?)));
        let headers = headers.map(|(name, value)| (name.to_owned(), Some(value.to_owned().into())));
        record.headers.extend(headers);
        record
    }

    async fn store(&self, session: &Session, records: Vec<ProducerRecord>) -> Result<(), Failure> {
        let gateway = &self.gateway;
        let batch = batch_of(&records, gateway.logins.host.clock.wall())?;
        sleep_until(gateway.rejection_pace.turn(batch.len(), gateway.now())).await;
        match gateway.logins.brokers.store_rejected(batch) {
            Some(storing) => storing.await.map_err(Failure::Passing),
            None => Box::pin(produce(session, records)).await,
        }
    }
}

fn batch_of(records: &[ProducerRecord], now: Timestamp) -> Result<Vec<u8>, Failure> {
    let mut builder = BatchBuilder::compressed(Compression::None);
    for record in records {
        let headers = record.headers.iter();
        let headers = headers
            .map(|(name, value)| RecordHeader { key: name.as_bytes(), value: value.as_deref() });
        builder.push(now, record.key.as_deref(), record.value.as_deref(), &Vec::from_iter(headers));
    }
    builder.build().map(Vec::from).map_err(|error| Failure::Passing(error.to_string()))
}

/// Writes the records with the user's own login.
async fn produce(session: &Session, records: Vec<ProducerRecord>) -> Result<(), Failure> {
    create_if_missing(&session.client).await?;
    let writer = session.writer();
    let mut outcomes = Vec::new();
    for record in records {
        let (sender, receiver) = oneshot::channel();
        let sent = writer.send(REJECTED, record, |result| drop(sender.send(result))).await;
        sent.map_err(|error| Failure::of(&error))?;
        outcomes.push(receiver);
    }
    for outcome in outcomes {
        let result = outcome.await.map_err(|error| Failure::Passing(error.to_string()))?;
        result.map_err(|error| Failure::of(&error))?;
    }
    Ok(())
}

/// Only our own brokers know the topic's settings. Others would create it without a bound.
async fn create_if_missing(client: &ClusterClient) -> Result<(), Failure> {
    let found = copies::find_or_create(client, REJECTED).await;
    if found.map_err(|error| Failure::of(&error))?.is_some() {
        return Ok(());
    }
    let settings = REJECTED_SETTINGS.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let topic = NewTopic {
        name: REJECTED.to_owned(),
        partitions: Some(1),
        replication_factor: Some(client.nodes().len().clamp(1, REJECTED_REPLICAS) as i16),
        configs: map_of(settings),
        ..NewTopic::default()
    };
    match client.create_topic(&topic).await {
        Err(error) if error.code() != Some(ErrorCode::TopicAlreadyExists) => {
            Err(Failure::of(&error))
        }
        _ => Ok(()),
    }
}

impl Failure {
    fn of(error: &ClientError) -> Failure {
        match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
                Failure::Denied
            }
            _ => Failure::Passing(error.to_string()),
        }
    }
}
