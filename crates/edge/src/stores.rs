//! TLS stores that follow their files. The files are compared on use, so an idle port reads none.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::tls::{self, Lookup, Tls, TlsError, TlsSettings};
use millrace_host::{Host, Mutex, log_limited};
use millrace_model::Secret;
use tokio::time::Instant;

use crate::limits::STORE_RELOAD_INTERVAL;

/// Some `ssl.*` settings of a service.
#[derive(Clone)]
pub struct StoreSettings {
    /// What stands before `ssl.` in the names that the operator writes.
    pub prefix: &'static str,
    /// The values, by their names without the prefix.
    pub values: BTreeMap<String, Secret>,
}

impl StoreSettings {
    /// The given settings whose names begin with `prefix` and then `group`, such as `ssl.key`.
    pub fn read(lookup: Lookup<'_>, prefix: &'static str, group: &str) -> StoreSettings {
        let given = |name| lookup(&format!("{prefix}{name}")).filter(|value| !value.is_empty());
        let names = tls::SETTINGS.into_iter().filter(|name| name.starts_with(group));
        let values = names.filter_map(|name| Some((name.into(), given(name)?.into())));
        StoreSettings { prefix, values: values.collect() }
    }
}

/// The stores that some `ssl.*` settings name.
pub struct Stores {
    host: Host,
    settings: StoreSettings,
    /// The TLS in use, with the fingerprint of the stores that it was made from.
    opened: Mutex<(Tls, Vec<u8>)>,
    compared_at: Mutex<Instant>,
}

impl Stores {
    /// Opens the stores. Blocks. The error is a sentence for the operator.
    pub fn open(host: &Host, settings: StoreSettings) -> Result<Arc<Stores>, String> {
        let opened =
            read(host, &settings).and_then(|read| Ok((Tls::new(&read)?, read.fingerprint())));
        let opened = opened.map_err(|why| format!("Check {}ssl.*: {why}.", settings.prefix))?;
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
                let prefix = self.settings.prefix;
                log_limited!(error, why, "{why}; the old TLS stores of {prefix}ssl.* stay in use");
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

fn read(host: &Host, settings: &StoreSettings) -> Result<TlsSettings, TlsError> {
    TlsSettings::read(&|name| settings.values.get(name).map(Secret::expose), &*host.disk)
}
