//! The sessions at one Kafka listener, and their clients.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_client::{ClusterClient, Security};
use millrace_host::{Host, Mutex};
use millrace_model::{Principal, Secret};
use tokio::sync::Notify;
use tokio::time::Instant;

use super::sessions::{Session, Sessions};
use crate::broker::{Broker, KafkaListener};
use crate::concurrency::ConcurrencyLimit;
use crate::error::{Kind, Result};
use crate::limits::{BROKER_TIMEOUT, MAX_LOGINS};
use crate::stores::Stores;

/// Who is logged in, and the way to the brokers that check each login.
pub struct Logins {
    /// The listener at which people log in.
    pub listener: KafkaListener,
    pub(super) host: Host,
    /// The broker in whose process the console runs.
    pub broker: Arc<dyn Broker>,
    /// The session of all visitors, if the listener is open.
    pub(super) anonymous: Option<Arc<Session>>,
    pub(super) sessions: Mutex<Sessions>,
    pub(super) attempts: ConcurrencyLimit,
    /// Names the clients in quotas and in the audit log.
    client_id: &'static str,
    /// For connections to the brokers. It has no key, so they show no certificate.
    trust: Option<Arc<Stores>>,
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
        own_trust: &BTreeMap<String, Secret>,
    ) -> std::result::Result<Logins, String> {
        let trust = listener.trust.clone().map(|mut trust| {
            if !own_trust.is_empty() {
                trust.retain(|name, _| !name.starts_with("ssl.truststore."));
                trust.extend(own_trust.clone());
            }
            Stores::open(&host, trust)
        });
        let is_open = listener.mechanisms.is_empty();
        Ok(Logins {
            trust: trust.transpose()?,
            anonymous: is_open.then(|| Session::new(Principal::anonymous(), None)),
            sessions: Mutex::default(),
            attempts: ConcurrencyLimit::new(MAX_LOGINS),
            used: Notify::new(),
            listener,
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
        let tls = match &self.trust {
            Some(trust) => Some(trust.current().await),
            None => None,
        };
        let address = format!("{host}:{port}");
        let security = Security::new(tls, session.login.clone());
        let client =
            ClusterClient::secured(&self.host, &address, self.client_id, BROKER_TIMEOUT, security)?;
        client.refresh(Some(&[]), false).await?;
        session.keep_client(client.clone(), now);
        Ok(client)
    }
}
