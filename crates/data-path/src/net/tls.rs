//! The TLS of a node's listeners, for the connections that it accepts and those that it dials.
//!
//! Stores are compared by content at an interval, and when a broker config changes. New connections
//! get the new stores, and open connections stay. If the new stores are bad, the old ones stay.

mod handshakes;
mod stores;

#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;

use millrace_config::{Config, ConfigError, Reasons, Settings, broker};
use millrace_host::{BoxStream, Host, log_limited};
use millrace_protocol::report::CertificateReport;
use tokio::sync::{Notify, watch};

use crate::telemetry::metrics::Metrics;
pub use handshakes::Handshakes;
use stores::{Purpose, Stores};

/// The keys and the trusted certificates of all listeners with TLS.
pub struct NodeTls {
    host: Host,
    listeners: Vec<(Arc<Stores>, Handshakes)>,
    reload_now: Notify,
}

impl NodeTls {
    /// Opens the stores of `listeners`: each one's name, and whether it has SASL too.
    ///
    /// # Errors
    /// Names every store and setting that cannot be used.
    pub async fn load(
        host: &Host,
        config: &Config,
        listeners: &[(String, bool)],
    ) -> Result<Arc<NodeTls>, ConfigError> {
        let of_brokers = Handshakes::new(&host.tasks, (host.tasks.threads() / 2).max(1));
        // A crowd of clients must not delay an election.
        let of_controllers = Handshakes::new(&host.control, 1);
        let mut loaded = Vec::new();
        let mut reasons = Reasons::default();
        for (name, has_sasl) in listeners {
            let purpose = Purpose::new(config, name, *has_sasl);
            let handshakes = if purpose.for_controllers { &of_controllers } else { &of_brokers };
            let machine = host.clone();
            let settings = config.settings.clone();
            let stores = host.tasks.blocking(move || Stores::open(machine, purpose, &settings));
            let stores = reasons.keep(stores.await);
            loaded.extend(stores.map(|stores| (Arc::new(stores), handshakes.clone())));
        }
        reasons.finish(Some(()))?;
        Ok(Arc::new(NodeTls { host: host.clone(), listeners: loaded, reload_now: Notify::new() }))
    }

    /// Makes the handshake with a client by [`millrace_host::tls::Tls::accept`], off the threads
    /// that serve sockets.
    pub async fn accept(
        &self,
        listener: &str,
        stream: BoxStream,
    ) -> io::Result<(BoxStream, Option<String>)> {
        let (stores, handshakes) = self.listener(listener)?;
        let tls = stores.current();
        handshakes.run(Box::pin(async move { tls.accept(stream).await })).await
    }

    /// Makes the handshake with `listener` of the node at `host`, by
    /// [`millrace_host::tls::Tls::connect`].
    pub async fn connect(
        &self,
        listener: &str,
        stream: BoxStream,
        host: &str,
    ) -> io::Result<BoxStream> {
        self.listener(listener)?.0.current().connect(stream, host).await
    }

    /// Checks the stores that this broker would have with the settings `proposed`. The present
    /// stores are then read again: operators of Kafka ask for that by setting the same path again.
    ///
    /// # Errors
    /// Why a listener would keep its old stores.
    pub async fn check(&self, proposed: &Settings) -> Result<(), ConfigError> {
        for (stores, _) in &self.listeners {
            let stores = stores.clone();
            let proposed = proposed.clone();
            self.host.tasks.blocking(move || stores.check(&proposed)).await?;
        }
        self.reload_now.notify_one();
        Ok(())
    }

    /// For each listener with a key, the certificate that expires first.
    pub fn certificates(&self) -> Vec<CertificateReport> {
        self.listeners.iter().filter_map(|(stores, _)| stores.first_to_expire()).collect()
    }

    /// Keeps the stores up to date and reports their expiry, for as long as `configs` has a sender.
    pub async fn watch(
        self: Arc<Self>,
        mut configs: watch::Receiver<Arc<Config>>,
        metrics: Arc<Metrics>,
    ) {
        loop {
            let settings = configs.borrow_and_update().settings.clone();
            self.reload(&settings, &metrics).await;
            let interval = settings.get(broker::MILLRACE_SSL_RELOAD_INTERVAL_MS);
            tokio::select! {
                biased;
                changed = configs.changed() => if changed.is_err() {
                    return;
                },
                () = self.reload_now.notified() => {}
                () = tokio::time::sleep(interval), if !self.listeners.is_empty() => {}
            }
        }
    }

    async fn reload(&self, settings: &Settings, metrics: &Metrics) {
        for (stores, _) in &self.listeners {
            let reloading = stores.clone();
            let settings = settings.clone();
            let reloaded = self.host.tasks.blocking(move || reloading.reload(&settings)).await;
            if let Err(why) = &reloaded {
                log_limited!(
                    error,
                    why,
                    "{why}; the listener keeps its old key store and trust store"
                );
            }
            metrics.tls_stores_checked(
                stores.listener(),
                reloaded.is_err(),
                stores.report_expiry(),
            );
        }
    }

    fn listener(&self, name: &str) -> io::Result<&(Arc<Stores>, Handshakes)> {
        let found = self.listeners.iter().find(|(stores, _)| stores.listener() == name);
        found.ok_or_else(|| {
            io::Error::other(format!("this node has no TLS for the listener {name}: add it"))
        })
    }
}
