//! Hands a connection's messages to the producer of its user. That can wait for a login, for metadata
//! or for memory, so it runs in a task of its own while the connection answers pings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::{ClientError, SendResult};
use millrace_host::log_limited;
use millrace_model::mqtt_topics::REJECTED;
use millrace_model::{ErrorCode, Operation};
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use super::copies::{Support, copy_of};
use super::gateway::Gateway;
use super::identity::Identity;
use super::lane::{Outcome, Write, Writes};
use super::limits::CREATION_PAUSES_MS;
use super::rejected::Rejection;
use super::rights::{Question, Right};
use super::routes::{Basis, Routes};
use super::wire::Version;
use crate::logins::{Caller, LoginError};
use crate::session::{Session, Writer};

/// A producer, with the session that must stay in the pool for it.
pub struct HeldWriter {
    _session: Arc<Session>,
    writer: Writer,
}

/// What one trip of the courier writes with.
struct Trip {
    /// The user's ordinary session.
    login: Arc<Session>,
    /// The session that writes.
    session: Arc<Session>,
    held: Option<HeldWriter>,
}

impl Trip {
    fn writer(&mut self) -> &Writer {
        let Trip { login, session, held } = self;
        let new = || HeldWriter { _session: login.clone(), writer: session.writer() };
        &held.get_or_insert_with(new).writer
    }
}

/// See the module.
pub struct Courier {
    pub gateway: Arc<Gateway>,
    pub caller: Arc<Caller>,
    pub identity: Arc<Identity>,
    pub client_id: Arc<str>,
    pub version: Version,
    /// Takes the outcome of each message, by its serial. The window bounds their number.
    pub outcomes: UnboundedSender<(u64, Outcome)>,
}

/// What the cluster says about a topic.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Presence {
    Likely,
    Missing,
    LongMissing,
}

/// The topic that a message is written to.
#[derive(Clone)]
struct Destination {
    topic: Arc<str>,
    is_fallback: bool,
}

/// A retained message whose outcome is due when its copy is written too.
struct Uncopied {
    write: Write,
    destination: Destination,
    written: oneshot::Receiver<SendResult>,
}

impl Courier {
    /// Queues the messages, with the producer `held` if there is one. Each gets one outcome, now or
    /// later. Returns their topic and their producer.
    pub async fn carry(
        self: Arc<Self>,
        mut writes: Writes,
        mut held: Option<HeldWriter>,
    ) -> (Arc<str>, Option<HeldWriter>) {
        let topic = writes.topic.clone();
        let routes = writes.routes.clone();
        match self.gateway.logins.session(&self.caller).await {
            Ok(login) if *topic == *REJECTED => {
                Box::pin(self.reject_all(&routes, &login, writes.messages)).await;
            }
            Ok(login) => {
                let has_grant = routes.has_placeholders(&topic);
                if has_grant {
                    Box::pin(self.keep_permitted(&routes, &login, &topic, &mut writes.messages))
                        .await;
                }
                let session = self.session_for(&login, has_grant);
                let mut trip = Trip { login, session, held };
                let uncopied = self.write_all(&mut trip, writes).await;
                if !uncopied.is_empty() {
                    let session = trip.session.clone();
                    Box::pin(self.copy_all(&session, trip.writer(), &topic, uncopied)).await;
                }
                held = trip.held;
            }
            Err(error) => {
                let outcome = match error {
                    LoginError::Busy | LoginError::Unavailable(_) => Outcome::Failed,
                    _ => Outcome::LoggedOut,
                };
                writes.messages.iter().for_each(|write| self.report(write.serial, outcome));
            }
        }
        (topic, held)
    }

    fn session_for(&self, login: &Arc<Session>, has_grant: bool) -> Arc<Session> {
        if has_grant {
            login.with_route_grant(&*self.gateway.logins.brokers)
        } else {
            login.clone()
        }
    }

    /// Refuses the messages that are neither the device's own, nor covered by its user's permission on `topic`.
    async fn keep_permitted(
        &self,
        routes: &Routes,
        login: &Arc<Session>,
        topic: &Arc<str>,
        messages: &mut Vec<Write>,
    ) {
        let Gateway { rights, logins, .. } = &*self.gateway;
        let basis_of = |write: &Write| routes.basis(&write.message.name, topic, &self.identity);
        for basis in [Basis::Login, Basis::Foreign] {
            if !messages.iter().any(|write| basis_of(write) == basis) {
                continue;
            }
            let now = self.gateway.now();
            let asked =
                Question { caller: &self.caller, topic, basis, operation: Operation::Write };
            let verdict = rights.ask_once(logins, login, asked, &|known| known.allows(now)).await;
            let outcome = match verdict.map(|verdict| verdict.right) {
                Ok(Right::Granted) => continue,
                Ok(Right::Denied) => Outcome::Forbidden,
                Ok(Right::NoTopic) => Outcome::NoTopic,
                Err(_) => Outcome::Failed,
            };
            for write in messages.extract_if(.., |write| basis_of(write) == basis) {
                self.report(write.serial, outcome);
            }
        }
    }

    /// Stores messages without a route and oversized ones, if their device could have published them.
    async fn reject_all(&self, routes: &Routes, login: &Arc<Session>, messages: Vec<Write>) {
        let mut by_topic = BTreeMap::<Option<Arc<str>>, Vec<Write>>::new();
        for write in messages {
            let topic = routes.target_of(&write.message.name).topic().cloned();
            by_topic.entry(topic).or_default().push(write);
        }
        for (topic, mut messages) in by_topic {
            let guarded = topic.as_ref().filter(|topic| routes.has_placeholders(topic));
            if let Some(topic) = guarded {
                self.keep_permitted(routes, login, topic, &mut messages).await;
            }
            let rejections =
                messages.into_iter().map(|write| Rejection::by_gateway(write, topic.clone()));
            self.reject(&self.session_for(login, guarded.is_some()), rejections.collect()).await;
        }
    }

    /// Queues the messages, and returns those that need a copy.
    async fn write_all(
        &self,
        trip: &mut Trip,
        Writes { topic, routes, messages, is_alone }: Writes,
    ) -> Vec<Uncopied> {
        let mut messages = messages.into_iter();
        let mut known = BTreeMap::new();
        let mut uncopied = Vec::new();
        for write in messages.by_ref() {
            let name = &write.message.name;
            match self.destination(&trip.session, &routes, &topic, name, &mut known).await {
                Err(outcome) => self.report(write.serial, outcome),
                Ok(destination) if is_alone => {
                    uncopied.extend(
                        Box::pin(self.write_alone(&trip.session, destination, write)).await,
                    );
                }
                Ok(destination) => {
                    if !self.write(trip.writer(), destination, write, &mut uncopied).await {
                        break;
                    }
                }
            }
        }
        messages.for_each(|write| self.report(write.serial, Outcome::Failed));
        uncopied
    }

    /// The route's topic, or the fallback topic if the former has been missing for some time.
    async fn destination(
        &self,
        session: &Session,
        routes: &Routes,
        topic: &Arc<str>,
        name: &str,
        known: &mut BTreeMap<Arc<str>, Presence>,
    ) -> Result<Destination, Outcome> {
        let fallback = std::iter::once_with(|| routes.fallback_of(name, topic));
        for candidate in std::iter::once(Some(topic)).chain(fallback) {
            let Some(candidate) = candidate else { break };
            let is_fallback = candidate != topic;
            if !known.contains_key(candidate) {
                known.insert(candidate.clone(), self.presence(session, candidate).await);
                if is_fallback {
                    log_limited!(warn, topic, %topic, fallback = %candidate,
                        "MQTT messages for a missing topic go to a later route; subscribers do not get them");
                }
            }
            match known[candidate] {
                Presence::Likely => {
                    return Ok(Destination { topic: candidate.clone(), is_fallback });
                }
                Presence::Missing => return Err(Outcome::Failed),
                Presence::LongMissing => {}
            }
        }
        Err(Outcome::NoTopic)
    }

    /// Gives the brokers a moment to create a missing topic. A producer would wait far longer.
    async fn presence(&self, session: &Session, topic: &Arc<str>) -> Presence {
        if session.client.cached_topic(topic).is_some() {
            return Presence::Likely;
        }
        let mut presence = Presence::Missing;
        for pause_ms in CREATION_PAUSES_MS {
            let found = Box::pin(session.client.fetch_topic(topic, true)).await;
            let code = found.err().and_then(|error| error.code());
            if !matches!(
                code,
                Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::PolicyViolation)
            ) {
                self.gateway.absences.forget(topic);
                return Presence::Likely;
            }
            if self.gateway.absences.note(topic, self.gateway.now()) {
                presence = Presence::LongMissing;
                break;
            }
            tokio::time::sleep(Duration::from_millis(pause_ms)).await;
        }
        log_limited!(warn, topic, %topic, "the topic of an MQTT route does not exist; create it");
        presence
    }

    /// Returns whether later messages may follow this one.
    async fn write(
        &self,
        writer: &Writer,
        destination: Destination,
        write: Write,
        uncopied: &mut Vec<Uncopied>,
    ) -> bool {
        let serial = write.serial;
        let outcomes = self.outcomes.clone();
        let subject = destination.clone();
        let (sender, written) =
            self.needs_copy(&write, &destination).then(oneshot::channel).unzip();
        let done = move |result: SendResult| match sender {
            Some(sender) => drop(sender.send(result)),
            None => {
                let outcome =
                    result.map_or_else(|error| judge(&subject, &error), |_| Outcome::Written);
                outcomes.send((serial, outcome)).ok();
            }
        };
        let record = write.message.record(&self.caller.principal, &self.client_id);
        let Err(error) = writer.send(&destination.topic, record, done).await else {
            uncopied.extend(written.map(|written| Uncopied { write, destination, written }));
            return true;
        };
        let outcome = judge(&destination, &error);
        self.report(serial, outcome);
        outcome == Outcome::Forbidden
    }

    /// Writes a message in a batch of its own, so that a rejection is certain to be meant for it.
    async fn write_alone(
        &self,
        session: &Session,
        destination: Destination,
        write: Write,
    ) -> Option<Uncopied> {
        let turn = self.gateway.lone_writes.acquire().await;
        let (sender, receiver) = oneshot::channel();
        let record = write.message.record(&self.caller.principal, &self.client_id);
        let writer = session.own_writer();
        let result =
            match writer.send(&destination.topic, record, |result| drop(sender.send(result))).await
            {
                Err(error) => Err(Arc::new(error)),
                Ok(()) => receiver.await.unwrap_or_else(|_| Err(producer_ended())),
            };
        drop((writer, turn));
        let outcome = match &result {
            Ok(_) if self.needs_copy(&write, &destination) => {
                let (sender, written) = oneshot::channel();
                drop(sender.send(result));
                return Some(Uncopied { write, destination, written });
            }
            Ok(_) => Outcome::Written,
            Err(error) => match judge(&destination, error) {
                // The route's own topic may take the message once it exists.
                Outcome::Rejected if destination.is_fallback => Outcome::NoTopic,
                Outcome::Rejected if write.message.cannot_be_refused(self.version) => {
                    let rejection = Rejection::by_topic(write, destination.topic, error);
                    self.reject(session, vec![rejection]).await;
                    return None;
                }
                Outcome::Rejected => {
                    let topic = &*destination.topic;
                    log_limited!(warn, topic, topic, %error, "a topic rejects an MQTT message");
                    Outcome::Rejected
                }
                outcome => outcome,
            },
        };
        self.report(write.serial, outcome);
        None
    }

    fn needs_copy(&self, write: &Write, destination: &Destination) -> bool {
        write.message.retain
            && !destination.is_fallback
            && self.gateway.copies.topic_of(&destination.topic).is_some()
    }

    /// Queues the copy of each message once `topic` has accepted the message (MQTT-6).
    async fn copy_all(
        &self,
        session: &Session,
        writer: &Writer,
        topic: &Arc<str>,
        uncopied: Vec<Uncopied>,
    ) {
        let support = self.gateway.copies.support(&session.client).await.ok();
        // Until all brokers know copies, subscribers get retained messages from the topic itself.
        let without_copy = match support {
            Some(Support::None | Support::Partial) => Outcome::Written,
            Some(Support::Full) | None => Outcome::Failed,
        };
        let mut target = None;
        for Uncopied { write: Write { serial, message }, destination, written } in uncopied {
            let place = match written.await.unwrap_or_else(|_| Err(producer_ended())) {
                Ok(place) => place,
                Err(error) => {
                    self.report(serial, judge(&destination, &error));
                    continue;
                }
            };
            if target.is_none() && matches!(support, Some(Support::Partial | Support::Full)) {
                let found = self.gateway.copies.target(&session.client, topic).await;
                target = Some(
                    found.inspect_err(|error| note_missing_copy(topic, error)).unwrap_or_default(),
                );
            }
            let Some(Some((copies, topic_id))) = &target else {
                self.report(serial, without_copy);
                continue;
            };
            let mut record = message.record(&self.caller.principal, &self.client_id);
            // An older broker would leave a copy outdated. The tombstone is for a finalization that the asked
            // broker has not seen yet (MQTT-9).
            record.value.take_if(|_| support == Some(Support::Partial));
            let outcomes = self.outcomes.clone();
            let name = copies.clone();
            let done = move |result: SendResult| {
                let result = result.inspect_err(|error| note_missing_copy(&name, error));
                outcomes.send((serial, result.map_or(without_copy, |_| Outcome::Written))).ok();
            };
            if let Err(error) = writer.send(copies, copy_of(record, *topic_id, place), done).await {
                note_missing_copy(copies, &error);
                self.report(serial, without_copy);
            }
        }
    }

    /// Tells the connection the outcome of a message.
    pub(super) fn report(&self, serial: u64, outcome: Outcome) {
        // A connection that has given up listens no longer.
        self.outcomes.send((serial, outcome)).ok();
    }
}

fn producer_ended() -> Arc<ClientError> {
    Arc::new(ClientError::Codec("the producer has ended".to_owned()))
}

fn note_missing_copy(topic: &str, error: &ClientError) {
    log_limited!(warn, topic, topic, %error,
        "the MQTT gateway cannot write the copy of a retained message; it tries again, unless an \
         upgrade of the cluster is not finalized yet");
}

/// Only errors that are known to last can refuse a message; after any other it is tried again.
fn judge(destination: &Destination, error: &ClientError) -> Outcome {
    let topic = &*destination.topic;
    match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            if destination.is_fallback {
                Outcome::NoTopic
            } else {
                Outcome::Forbidden
            }
        }
        Some(
            ErrorCode::MessageTooLarge
            | ErrorCode::RecordListTooLarge
            | ErrorCode::InvalidRecord
            | ErrorCode::InvalidTopicException,
        ) => Outcome::Rejected,
        _ => {
            log_limited!(warn, topic, topic, %error,
                "the MQTT gateway cannot write to a topic, and tries again");
            Outcome::Failed
        }
    }
}
