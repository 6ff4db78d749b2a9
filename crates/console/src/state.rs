//! What all requests share.

use std::sync::Arc;

use millrace_edge::{ConcurrencyLimit, KafkaListener, PortTls};
use millrace_host::{Host, Mutex};

use crate::broker::Broker;
use crate::health::Verdicts;
use crate::history::{self, History};
use crate::limits::{MAX_EXAMINED_PARTITIONS, MAX_REQUESTS, MAX_SEARCHES, SWEEP_INTERVAL};
use crate::login::Logins;
use crate::passes::Passes;
use crate::registry::Registry;
use crate::search::Cursors;
use crate::settings::Settings;

/// Names the console in quotas and in the audit log.
const CLIENT_ID: &str = "millrace-console";

/// The state of a console.
pub struct State {
    pub host: Host,
    pub settings: Settings,
    /// The key for HTTPS.
    pub key: Option<PortTls>,
    pub logins: Arc<Logins>,
    pub registry: Arc<Registry>,
    pub cursors: Mutex<Cursors>,
    pub verdicts: Arc<Verdicts>,
    pub passes: Passes,
    pub history: Mutex<History>,
    pub requests: ConcurrencyLimit,
    pub searches: ConcurrencyLimit,
    broker: Arc<dyn Broker>,
}

impl State {
    /// Opens the stores that the settings name. Blocks. The error is a sentence for the operator.
    pub fn open(
        host: Host,
        settings: Settings,
        listener: KafkaListener,
        broker: Box<dyn Broker>,
    ) -> Result<State, String> {
        let broker: Arc<dyn Broker> = broker.into();
        Ok(State {
            key: settings.port.open_tls(&host)?,
            logins: Arc::new(Logins::open(
                host.clone(),
                listener,
                broker.clone(),
                CLIENT_ID,
                &settings.trust,
            )?),
            registry: Arc::new(Registry::open(&host, &settings)?),
            cursors: Mutex::default(),
            verdicts: Arc::new(Verdicts::new(broker.clone())),
            passes: Passes::default(),
            history: Mutex::new(History::new(host.clock.now())),
            requests: ConcurrencyLimit::new(MAX_REQUESTS),
            searches: ConcurrencyLimit::new(MAX_SEARCHES),
            broker,
            host,
            settings,
        })
    }

    /// Whether the cluster has too many partitions to look at each of them for a page.
    pub fn is_large(&self) -> bool {
        self.broker.partition_count() > MAX_EXAMINED_PARTITIONS
    }

    /// Gathers the history for the charts, for ever.
    pub async fn keep_history(self: Arc<Self>) {
        history::keep(&self.history, &*self.broker, &self.host).await;
    }

    /// Drops what has expired, for ever. It sets no timer while nothing is kept.
    pub async fn sweep(self: Arc<Self>) {
        loop {
            self.logins.used().await;
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                let now = self.host.clock.now();
                let has_sessions = self.logins.expire(now);
                let has_cursors = self.cursors.lock().expire(now);
                let has_verdicts = self.verdicts.expire(now);
                if !has_sessions && !has_cursors && !has_verdicts {
                    break;
                }
            }
        }
    }
}
