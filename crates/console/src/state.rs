//! What all requests share.

use std::sync::Arc;

use millrace_client::{ClusterClient, Security};
use millrace_host::{Host, Mutex};
use millrace_model::Principal;
use tokio::sync::Notify;

use crate::broker::{Broker, KafkaListener};
use crate::concurrency::ConcurrencyLimit;
use crate::error::{Kind, Result};
use crate::limits::{BROKER_TIMEOUT, MAX_LOGINS, MAX_REQUESTS, MAX_SEARCHES, SWEEP_INTERVAL};
use crate::login::sessions::{Session, Sessions};
use crate::registry::Registry;
use crate::search::Cursors;
use crate::settings::Settings;
use crate::stores::Stores;

/// Names the console in quotas and in the audit log.
const CLIENT_ID: &str = "millrace-console";

/// The state of a console.
pub struct State {
    pub host: Host,
    pub settings: Settings,
    pub listener: KafkaListener,
    pub broker: Box<dyn Broker>,
    /// The key for HTTPS.
    pub key: Option<Arc<Stores>>,
    /// For connections to the brokers. It has no key, so they show no certificate.
    trust: Option<Arc<Stores>>,
    pub registry: Option<Arc<Registry>>,
    /// The session of all visitors, if the listener is open.
    pub anonymous: Option<Arc<Session>>,
    pub sessions: Mutex<Sessions>,
    pub cursors: Mutex<Cursors>,
    pub requests: ConcurrencyLimit,
    pub searches: ConcurrencyLimit,
    pub logins: ConcurrencyLimit,
    /// Wakes [`State::sweep`].
    used: Notify,
}

impl State {
    /// Opens the stores that the settings name. Blocks. The error is a sentence for the operator.
    pub fn open(
        host: Host,
        settings: Settings,
        listener: KafkaListener,
        broker: Box<dyn Broker>,
    ) -> std::result::Result<State, String> {
        let trust = listener.trust.clone().map(|mut trust| {
            if !settings.trust.is_empty() {
                trust.retain(|name, _| !name.starts_with("ssl.truststore."));
                trust.extend(settings.trust.clone());
            }
            Stores::open(&host, trust)
        });
        let is_open = listener.mechanisms.is_empty();
        Ok(State {
            key: settings.key.clone().map(|key| Stores::open(&host, key)).transpose()?,
            trust: trust.transpose()?,
            registry: Registry::open(&host, &settings)?.map(Arc::new),
            anonymous: is_open.then(|| Session::new(Principal::anonymous(), None)),
            sessions: Mutex::default(),
            cursors: Mutex::default(),
            requests: ConcurrencyLimit::new(MAX_REQUESTS),
            searches: ConcurrencyLimit::new(MAX_SEARCHES),
            logins: ConcurrencyLimit::new(MAX_LOGINS),
            used: Notify::new(),
            host,
            settings,
            listener,
            broker,
        })
    }

    /// A client of the cluster that has logged in as the person of a session.
    pub async fn client(&self, session: &Session) -> Result<ClusterClient> {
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
            ClusterClient::secured(&self.host, &address, CLIENT_ID, BROKER_TIMEOUT, security)?;
        client.refresh(Some(&[]), false).await?;
        session.keep_client(client.clone(), now);
        Ok(client)
    }

    /// Drops what has expired, for ever. It sets no timer while nothing is kept.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            self.used.notified().await;
            tokio::time::sleep(SWEEP_INTERVAL).await;
            let now = self.host.clock.now();
            let has_sessions = self.sessions.lock().expire(now);
            let has_cursors = self.cursors.lock().expire(now);
            let client = self.anonymous.as_ref().and_then(|session| session.client(now));
            if has_sessions || has_cursors || client.is_some() {
                self.used.notify_one();
            }
        }
    }
}
