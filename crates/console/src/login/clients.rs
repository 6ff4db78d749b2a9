//! The sessions at one Kafka listener, and their clients.

use std::sync::Arc;

use millrace_client::ClusterClient;
use millrace_edge::{ConcurrencyLimit, KafkaListener, StoreSettings, Upstream};
use millrace_host::{Host, Mutex};
use millrace_model::Principal;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::sessions::{Session, Sessions};
use crate::broker::Broker;
use crate::error::{Kind, Result};
use crate::limits::MAX_LOGINS;

/// Who is logged in, and the way to the brokers that check each login.
pub struct Logins {
    /// The listener at which people log in.
    pub upstream: Upstream,
    pub(super) host: Host,
    /// The broker in whose process the console runs.
    pub broker: Arc<dyn Broker>,
    /// The session of all visitors, if the listener is open.
    pub(super) anonymous: Option<Arc<Session>>,
    pub(super) sessions: Mutex<Sessions>,
    pub(super) attempts: ConcurrencyLimit,
    /// Names the clients in quotas and in the audit log.
    client_id: &'static str,
    /// Signalled whenever a session asks for its client.
    used: Notify,
}

impl Logins {
    /// Opens the trust store for the brokers. `own_trust`, unless it is empty, replaces the
    /// listener's `ssl.truststore.*` settings. Blocks. The error is a sentence for the operator.
    pub fn open(
        host: Host,
        listener: KafkaListener,
        broker: Arc<dyn Broker>,
        client_id: &'static str,
        own_trust: &StoreSettings,
    ) -> std::result::Result<Logins, String> {
        let upstream = Upstream::open(&host, listener, own_trust)?;
        let is_open = !upstream.has_logins();
        Ok(Logins {
            anonymous: is_open.then(|| Session::new(Principal::anonymous(), None)),
            sessions: Mutex::default(),
            attempts: ConcurrencyLimit::new(MAX_LOGINS),
            used: Notify::new(),
            upstream,
            host,
            broker,
            client_id,
        })
    }

    /// Whether visitors must log in. They need not if the listener is open.
    pub fn are_required(&self) -> bool {
        self.anonymous.is_none()
    }

    /// Makes the sessions of a user log in at the brokers again.
    pub fn drop_clients(&self, user: &Principal) {
        self.sessions.lock().drop_clients(user);
    }

    /// Waits until a session asks for its client; returns at once if one has since the last call.
    pub async fn used(&self) {
        self.used.notified().await;
    }

    /// Drops old sessions and old clients. Returns whether any remain.
    pub fn expire(&self, now: Instant) -> bool {
        let has_sessions = self.sessions.lock().expire(now);
        let client = self.anonymous.as_ref().and_then(|session| session.client(now));
        has_sessions || client.is_some()
    }

    /// A client of the cluster that has logged in as the person of a session.
    pub(super) async fn client(&self, session: &Session) -> Result<ClusterClient> {
        self.used.notify_one();
        let now = self.host.clock.now();
        if let Some(client) = session.client(now) {
            return Ok(client);
        }
        let not_ready = || Kind::Unavailable.because("The broker does not serve clients yet.");
        let (host, port) = self.broker.address().ok_or_else(not_ready)?;
        let address = format!("{host}:{port}");
        let client = self.upstream.connect(&address, self.client_id, session.login.clone()).await?;
        session.keep_client(client.clone(), now);
        Ok(client)
    }
}
