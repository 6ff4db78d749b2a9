//! Hands a connection's messages to the producer of its user. That can wait for a login, for metadata
//! or for memory, so it runs in a task of its own while the connection answers pings.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_client::ClientError;
use millrace_host::log_limited;
use millrace_model::ErrorCode;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use super::gateway::Gateway;
use super::lane::{Outcome, Write, Writes};
use super::limits::CREATION_PAUSES_MS;
use crate::logins::{Caller, LoginError};
use crate::session::{Session, Writer};

/// A producer, with the session that must stay in the pool for it.
pub type HeldWriter = (Arc<Session>, Writer);

/// See the module.
pub struct Courier {
    pub gateway: Arc<Gateway>,
    pub caller: Arc<Caller>,
    pub client_id: Arc<str>,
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

impl Courier {
    /// Queues the messages, with the producer `held` if there is one. Each gets one outcome, now or
    /// later. Returns their topic and their producer.
    pub async fn carry(
        self: Arc<Self>,
        writes: Writes,
        mut held: Option<HeldWriter>,
    ) -> (Arc<str>, Option<HeldWriter>) {
        let Writes { topic, messages, is_alone } = writes;
        let mut messages = messages.into_iter();
        let rest = match self.gateway.logins.session(&self.caller).await {
            Ok(session) => {
                let mut known = BTreeMap::new();
                for write in messages.by_ref() {
                    match self.destination(&session, &topic, &write.message.name, &mut known).await
                    {
                        Err(outcome) => self.report(write.serial, outcome),
                        Ok(destination) if is_alone => {
                            self.write_alone(&session, &destination, write).await
                        }
                        Ok(destination) => {
                            let (_, writer) =
                                held.get_or_insert_with(|| (session.clone(), session.writer()));
                            if !self.write(writer, &destination, write).await {
                                break;
                            }
                        }
                    }
                }
                Outcome::Failed
            }
            Err(LoginError::Busy | LoginError::Unavailable(_)) => Outcome::Failed,
            Err(_) => Outcome::LoggedOut,
        };
        messages.for_each(|write| self.report(write.serial, rest));
        (topic, held)
    }

    /// The route's topic, or the fallback topic if the former has been missing for some time.
    async fn destination(
        &self,
        session: &Session,
        topic: &Arc<str>,
        name: &str,
        known: &mut BTreeMap<Arc<str>, Presence>,
    ) -> Result<Destination, Outcome> {
        let fallback = std::iter::once_with(|| self.gateway.routes.fallback_of(name, topic));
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
            if !found.is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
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
        destination: &Destination,
        Write { serial, message }: Write,
    ) -> bool {
        let outcomes = self.outcomes.clone();
        let subject = destination.clone();
        let done = move |result: millrace_client::SendResult| {
            let outcome = result.map_or_else(|error| judge(&subject, &error), |_| Outcome::Written);
            outcomes.send((serial, outcome)).ok();
        };
        let record = message.record(&self.caller.principal, &self.client_id);
        let Err(error) = writer.send(&destination.topic, record, done).await else {
            return true;
        };
        let outcome = judge(destination, &error);
        self.report(serial, outcome);
        outcome == Outcome::Forbidden
    }

    async fn write_alone(
        &self,
        session: &Session,
        destination: &Destination,
        Write { serial, message }: Write,
    ) {
        let _turn = self.gateway.lone_writes.acquire().await;
        let writer = session.own_writer();
        let (sender, receiver) = oneshot::channel();
        let record = message.record(&self.caller.principal, &self.client_id);
        let outcome =
            match writer.send(&destination.topic, record, |result| drop(sender.send(result))).await
            {
                Err(error) => judge(destination, &error),
                Ok(()) => match receiver.await {
                    Ok(Ok(_)) => Outcome::Written,
                    Ok(Err(error)) => judge(destination, &error),
                    Err(_) => Outcome::Failed,
                },
            };
        // The route's own topic may take the message once it exists.
        let may_pass = destination.is_fallback && outcome == Outcome::Rejected;
        self.report(serial, if may_pass { Outcome::NoTopic } else { outcome });
    }

    fn report(&self, serial: u64, outcome: Outcome) {
        // A connection that has given up listens no longer.
        self.outcomes.send((serial, outcome)).ok();
    }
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
