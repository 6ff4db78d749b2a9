//! Whether a device may use a topic, where no request with its own login shows that. A feed reads with one subscriber's login, so the brokers are
//! asked with the login of each other one. Connections with the same login share the answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millrace_client::{ClientError, ClusterClient};
use millrace_host::Mutex;
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::MetadataResponse;
use tokio::time::{Instant, sleep, timeout};

use super::limits::{RETRY_PAUSE, RIGHT_LIFETIME};
use super::routes::Basis;
use crate::limits::LOGIN_PATIENCE;
use crate::logins::{Caller, LoginError, Logins};
use crate::session::Session;

/// What a broker says about a login and a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Right {
    Granted,
    Denied,
    /// The user may describe the topic, which does not exist.
    NoTopic,
}

/// A topic, and the basis on which a subscriber reads it.
pub type Access = (Arc<str>, Basis);

/// Whether a caller may do something with a topic.
pub struct Question<'a> {
    pub caller: &'a Caller,
    pub topic: &'a Arc<str>,
    pub basis: Basis,
    pub operation: Operation,
}

/// A right, and when the broker was asked.
#[derive(Clone, Copy)]
pub struct Verdict {
    pub right: Right,
    pub asked_at: Instant,
}

/// The last verdicts, by the address of the session and the topic. The pool of sessions bounds them.
#[derive(Default)]
pub struct Rights(Mutex<BTreeMap<usize, OfSession>>);

struct OfSession {
    /// Keeps the address from being used again.
    session: Weak<Session>,
    topics: BTreeMap<(Arc<str>, Operation), Slot>,
}

/// It is locked while a broker is asked.
type Slot = Arc<tokio::sync::Mutex<Option<Verdict>>>;

impl Verdict {
    /// Whether a message that the gateway has read at `read_at` may be sent.
    pub fn allows(&self, read_at: Instant) -> bool {
        self.right == Right::Granted && read_at <= self.asked_at + RIGHT_LIFETIME
    }
}

impl Rights {
    /// A known verdict on reading that `is_usable`, or else a new one. It tries until a broker answers.
    pub async fn check(
        &self,
        logins: &Arc<Logins>,
        caller: &Caller,
        (topic, basis): &Access,
        is_usable: impl Fn(&Verdict) -> bool + Sync,
    ) -> Verdict {
        loop {
            match logins.session(caller).await {
                Ok(session) => {
                    let asked =
                        Question { caller, topic, basis: *basis, operation: Operation::Read };
                    if let Ok(verdict) = self.ask_once(logins, &session, asked, &is_usable).await {
                        return verdict;
                    }
                }
                Err(LoginError::Busy | LoginError::Unavailable(_)) => {}
                Err(_) => {
                    return Verdict { right: Right::Denied, asked_at: logins.host.clock.now() };
                }
            }
            sleep(RETRY_PAUSE).await;
        }
    }

    /// A known verdict that `is_usable`, or else the answer of a broker. `session` is the caller's ordinary one.
    pub async fn ask_once(
        &self,
        logins: &Logins,
        session: &Arc<Session>,
        Question { caller, topic, basis, operation }: Question<'_>,
        is_usable: &(dyn Fn(&Verdict) -> bool + Sync),
    ) -> Result<Verdict, ClientError> {
        let clock = &logins.host.clock;
        let session = match basis {
            Basis::Foreign if logins.brokers.is_open_topic(&caller.principal, topic) => {
                return Ok(Verdict { right: Right::Denied, asked_at: clock.now() });
            }
            Basis::Foreign | Basis::Login => session.clone(),
            Basis::Own => session.with_route_grant(&*logins.brokers),
        };
        let mut known = self.slot(&session, topic, operation).lock_owned().await;
        if let Some(verdict) = known.filter(is_usable) {
            return Ok(verdict);
        }
        let asked_at = clock.now();
        let right = Box::pin(ask_nearest(&session.client, topic, operation)).await?;
        Ok(*known.insert(Verdict { right, asked_at }))
    }

    fn slot(&self, session: &Arc<Session>, topic: &Arc<str>, operation: Operation) -> Slot {
        let mut sessions = self.0.lock();
        let address = Arc::as_ptr(session).addr();
        if !sessions.contains_key(&address) {
            sessions.retain(|_, known| known.session.strong_count() > 0);
        }
        let new = || OfSession { session: Arc::downgrade(session), topics: BTreeMap::new() };
        sessions
            .entry(address)
            .or_insert_with(new)
            .topics
            .entry((topic.clone(), operation))
            .or_default()
            .clone()
    }
}

/// Asks a broker (KIP-430), and refreshes the client's metadata of the topic.
pub async fn ask(client: &ClusterClient, topic: &str) -> Result<Right, ClientError> {
    ask_about(client, topic, Operation::Read).await
}

/// Like [`ask`], for any operation.
pub async fn ask_about(
    client: &ClusterClient,
    topic: &str,
    operation: Operation,
) -> Result<Right, ClientError> {
    right_in(&client.refresh_by(&question(topic)).await?, operation)
}

/// Asks the gateway's own broker first, so that another broker which hangs delays no message.
async fn ask_nearest(
    client: &ClusterClient,
    topic: &str,
    operation: Operation,
) -> Result<Right, ClientError> {
    let asking = async {
        let connection = client.connect(&client.bootstrap()[0]).await?;
        connection.call(&question(topic), client.request_timeout()).await
    };
    match timeout(LOGIN_PATIENCE, asking).await {
        Ok(Ok(answer)) => right_in(&answer, operation),
        _ => ask_about(client, topic, operation).await,
    }
}

fn question(topic: &str) -> MetadataRequest {
    let named = MetadataRequestTopic { name: Some(topic.to_owned()), ..Default::default() };
    MetadataRequest {
        topics: Some(vec![named]),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    }
}

fn right_in(answer: &MetadataResponse, operation: Operation) -> Result<Right, ClientError> {
    let Some(topic) = answer.topics.first() else { return Ok(Right::Denied) };
    match ClientError::check(topic.error_code, None) {
        Ok(()) if topic.topic_authorized_operations & operation.bit() != 0 => Ok(Right::Granted),
        Ok(()) => Ok(Right::Denied),
        Err(error) => match error.code() {
            Some(ErrorCode::TopicAuthorizationFailed) => Ok(Right::Denied),
            Some(ErrorCode::UnknownTopicOrPartition) => Ok(Right::NoTopic),
            _ => Err(error),
        },
    }
}
