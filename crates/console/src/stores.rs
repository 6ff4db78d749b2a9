//! TLS stores that follow their files. The files are compared on use, so an idle console reads none.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::tls::{Tls, TlsError, TlsSettings};
use millrace_host::{Host, Mutex, log_limited};
use millrace_model::Secret;
use tokio::time::Instant;

use crate::limits::STORE_RELOAD_INTERVAL;

/// The stores that some `ssl.*` settings name.
pub struct Stores {
    host: Host,
    settings: BTreeMap<String, Secret>,
    /// The TLS in use, with the fingerprint of the stores that it was made from.
    opened: Mutex<(Tls, Vec<u8>)>,
    compared_at: Mutex<Instant>,
}

impl Stores {
    /// Opens the stores. Blocks. The error is a sentence for the operator.
    pub fn open(host: &Host, settings: BTreeMap<String, Secret>) -> Result<Arc<Stores>, String> {
        let opened =
            read(host, &settings).and_then(|read| Ok((Tls::new(&read)?, read.fingerprint())));
        let opened = opened.map_err(|why| format!("Check millrace.console.ssl.*: {why}."))?;
        Ok(Arc::new(Stores {
            host: host.clone(),
            settings,
            opened: Mutex::new(opened),
            compared_at: Mutex::new(host.clock.now()),
        }))
    }

    /// The stores as their files are now, or the last good ones.
    pub async fn current(self: &Arc<Self>) -> Tls {
        let now = self.host.clock.now();
        if now - *self.compared_at.lock() >= STORE_RELOAD_INTERVAL {
            *self.compared_at.lock() = now;
            let stores = self.clone();
            if let Err(why) = self.host.tasks.blocking(move || stores.reload()).await {
                log_limited!(error, why, "{why}; the console keeps its old TLS stores");
            }
        }
        self.opened.lock().0.clone()
    }

    fn reload(&self) -> Result<(), TlsError> {
        let read = read(&self.host, &self.settings)?;
        let fingerprint = read.fingerprint();
        if fingerprint != self.opened.lock().1 {
            let tls = Tls::new(&read)?;
            *self.opened.lock() = (tls, fingerprint);
        }
        Ok(())
    }
}

fn read(host: &Host, settings: &BTreeMap<String, Secret>) -> Result<TlsSettings, TlsError> {
    TlsSettings::read(&|name| settings.get(name).map(Secret::expose), &*host.disk)
}
