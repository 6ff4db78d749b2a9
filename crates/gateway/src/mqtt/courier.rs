//! Hands a connection's messages to the producer of its user. That can wait for a login, for metadata
//! or for memory, so it runs in a task of its own while the connection answers pings.

use std::sync::Arc;

use millrace_client::ClientError;
use millrace_host::log_limited;
use millrace_model::ErrorCode;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;

use super::gateway::Gateway;
use super::window::{Outcome, Write, Writes};
use crate::logins::{Caller, LoginError};
use crate::session::{Session, Writer};

/// See the module. A connection has one, so its messages are handed over in order.
pub struct Courier {
    pub gateway: Arc<Gateway>,
    pub caller: Caller,
    pub client_id: Arc<str>,
    /// Takes the outcome of each message, by its serial. The window bounds their number.
    pub outcomes: UnboundedSender<(u64, Outcome)>,
    /// Ends when the previous connection with this client id has finished.
    pub predecessor: Option<oneshot::Receiver<()>>,
    /// The producer that has the messages in flight. Another one could overtake them.
    pub writer: Option<(Arc<Session>, Writer)>,
}

impl Courier {
    /// Queues the messages. Each gets one outcome, now or later.
    pub async fn carry(mut self: Box<Self>, writes: Writes) -> Box<Courier> {
        if let Some(predecessor) = self.predecessor.take() {
            predecessor.await.ok();
        }
        let mut messages = writes.messages.into_iter();
        let rest = match self.gateway.logins.session(&self.caller).await {
            Ok(session) if writes.is_alone => {
                let _turn = self.gateway.lone_writes.acquire().await;
                for write in messages.by_ref() {
                    self.write_alone(&session, write).await;
                }
                Outcome::Failed
            }
            Ok(session) => {
                let (_, writer) =
                    self.writer.get_or_insert_with(|| (session.clone(), session.writer()));
                let writer = writer.clone();
                for write in messages.by_ref() {
                    if !self.write(&writer, write).await {
                        break;
                    }
                }
                Outcome::Failed
            }
            Err(LoginError::Busy | LoginError::Unavailable(_)) => Outcome::Failed,
            Err(_) => Outcome::LoggedOut,
        };
        messages.for_each(|write| self.report(write.serial, rest));
        self
    }

    /// Returns whether later messages may follow this one.
    async fn write(&self, writer: &Writer, Write { serial, topic, message }: Write) -> bool {
        let outcomes = self.outcomes.clone();
        let subject = topic.clone();
        let done = move |result: millrace_client::SendResult| {
            let outcome = result.map_or_else(|error| judge(&subject, &error), |_| Outcome::Written);
            outcomes.send((serial, outcome)).ok();
        };
        let Err(error) = writer.send(&topic, message.record(&self.client_id), done).await else {
            return true;
        };
        let outcome = judge(&topic, &error);
        self.report(serial, outcome);
        outcome == Outcome::Forbidden
    }

    async fn write_alone(&self, session: &Session, Write { serial, topic, message }: Write) {
        let writer = session.own_writer();
        let (sender, receiver) = oneshot::channel();
        let record = message.record(&self.client_id);
        let outcome = match writer.send(&topic, record, |result| drop(sender.send(result))).await {
            Err(error) => judge(&topic, &error),
            Ok(()) => match receiver.await {
                Ok(Ok(_)) => Outcome::Written,
                Ok(Err(error)) => judge(&topic, &error),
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
