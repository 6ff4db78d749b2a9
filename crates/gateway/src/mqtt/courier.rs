//! Hands a connection's messages to the producer of its user. That can wait for a login, for metadata
//! or for memory, so it runs in a task of its own while the connection answers pings.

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
            Ok(session) if is_missing(&session, &topic).await => Outcome::Failed,
            Ok(session) if is_alone => {
                let _turn = self.gateway.lone_writes.acquire().await;
                for write in messages.by_ref() {
                    self.write_alone(&session, &topic, write).await;
                }
                Outcome::Failed
            }
            Ok(session) => {
                let (_, writer) = held.get_or_insert_with(|| (session.clone(), session.writer()));
                for write in messages.by_ref() {
                    if !self.write(writer, &topic, write).await {
                        break;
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

    /// Returns whether later messages may follow this one.
    async fn write(
        &self,
        writer: &Writer,
        topic: &Arc<str>,
        Write { serial, message }: Write,
    ) -> bool {
        let outcomes = self.outcomes.clone();
        let subject = topic.clone();
        let done = move |result: millrace_client::SendResult| {
            let outcome = result.map_or_else(|error| judge(&subject, &error), |_| Outcome::Written);
            outcomes.send((serial, outcome)).ok();
        };
        let Err(error) = writer.send(topic, message.record(&self.client_id), done).await else {
            return true;
        };
        let outcome = judge(topic, &error);
        self.report(serial, outcome);
        outcome == Outcome::Forbidden
    }

    async fn write_alone(&self, session: &Session, topic: &str, Write { serial, message }: Write) {
        let writer = session.own_writer();
        let (sender, receiver) = oneshot::channel();
        let record = message.record(&self.client_id);
        let outcome = match writer.send(topic, record, |result| drop(sender.send(result))).await {
            Err(error) => judge(topic, &error),
            Ok(()) => match receiver.await {
                Ok(Ok(_)) => Outcome::Written,
                Ok(Err(error)) => judge(topic, &error),
                Err(_) => Outcome::Failed,
            },
        };
        self.report(serial, outcome);
    }

    fn report(&self, serial: u64, outcome: Outcome) {
        // A connection that has given up listens no longer.
        self.outcomes.send((serial, outcome)).ok();
    }
}

/// Whether the topic does not exist, and the brokers do not create it. A producer would wait far longer.
async fn is_missing(session: &Session, topic: &str) -> bool {
    if session.client.cached_topic(topic).is_some() {
        return false;
    }
    for pause_ms in CREATION_PAUSES_MS {
        let found = Box::pin(session.client.fetch_topic(topic, true)).await;
        if !found.is_err_and(|error| error.code() == Some(ErrorCode::UnknownTopicOrPartition)) {
            return false;
        }
        tokio::time::sleep(Duration::from_millis(pause_ms)).await;
    }
    log_limited!(warn, topic, topic, "the topic of an MQTT route does not exist; create it");
    true
}

/// Only errors that are known to last can refuse a message; after any other it is tried again.
fn judge(topic: &str, error: &ClientError) -> Outcome {
    match error.code() {
        Some(ErrorCode::TopicAuthorizationFailed | ErrorCode::ClusterAuthorizationFailed) => {
            Outcome::Forbidden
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
