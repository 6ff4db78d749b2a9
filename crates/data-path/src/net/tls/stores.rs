//! The stores of one listener, and which new ones may replace them (Kafka's `SslFactory`).

use millrace_config::{Config, ConfigError, Settings, broker};
use millrace_host::tls::{Certificate, Tls, TlsError, TlsSettings};
use millrace_host::{Host, Mutex};
use millrace_model::Timestamp;
use millrace_protocol::report::CertificateReport;

const DAY_SECONDS: i64 = 24 * 60 * 60;

/// With fewer days left than this, the log has a warning every day.
const WARNING_DAYS: i64 = 30;

/// What a node does with a listener.
pub(super) struct Purpose {
    listener: String,
    has_sasl: bool,
    /// Whether the node accepts connections at the listener; false if it only dials it.
    accepts: bool,
    between_brokers: bool,
    pub for_controllers: bool,
}

impl Purpose {
    pub fn new(config: &Config, listener: &str, has_sasl: bool) -> Purpose {
        Purpose {
            listener: listener.to_owned(),
            has_sasl,
            accepts: config.listeners.iter().any(|own| own.name == listener),
            between_brokers: config.is_broker && config.inter_broker_listener == listener,
            for_controllers: config.is_controller_listener(listener),
        }
    }

    fn read(&self, host: &Host, settings: &Settings) -> Result<TlsSettings, TlsError> {
        let settings = settings.of_listener(&self.listener);
        let lookup = |name: &str| match name {
            // With SASL, only the setting with the listener's prefix counts (KIP-684).
            "ssl.client.auth" if self.has_sasl => settings.prefixed(broker::SSL_CLIENT_AUTH),
            _ => settings.given_by_name(name),
        };
        TlsSettings::read(&lookup, &*host.disk)
    }

    fn open(&self, read: &TlsSettings) -> Result<Opened, TlsError> {
        let tls = Tls::new(read)?;
        if self.accepts && tls.chain().is_empty() {
            return Err(TlsError("TLS needs a key: set ssl.keystore.location".into()));
        }
        if self.between_brokers {
            check_between_nodes(&tls)?;
        }
        Ok(Opened { tls, fingerprint: read.fingerprint(), reported_days: None, is_stale: false })
    }

    fn refusal(&self, why: &TlsError) -> ConfigError {
        ConfigError(format!("listener {}: {why}", self.listener))
    }
}

/// The stores that new connections of a listener get. Opening, checking and reloading block.
pub(super) struct Stores {
    host: Host,
    purpose: Purpose,
    opened: Mutex<Opened>,
}

struct Opened {
    tls: Tls,
    fingerprint: Vec<u8>,
    /// The days left at the last report.
    reported_days: Option<i64>,
    /// Whether the last reload refused the stores that the settings name.
    is_stale: bool,
}

impl Stores {
    pub fn open(host: Host, purpose: Purpose, settings: &Settings) -> Result<Stores, ConfigError> {
        let opened = purpose.read(&host, settings).and_then(|read| purpose.open(&read));
        let opened = Mutex::new(opened.map_err(|why| purpose.refusal(&why))?);
        let stores = Stores { host, purpose, opened };
        stores.log_warnings();
        Ok(stores)
    }

    pub fn listener(&self) -> &str {
        &self.purpose.listener
    }

    pub fn current(&self) -> Tls {
        self.opened.lock().tls.clone()
    }

    /// Fails if [`Stores::reload`] would.
    pub fn check(&self, settings: &Settings) -> Result<(), ConfigError> {
        self.successor(settings).map(|_| ()).map_err(|why| self.purpose.refusal(&why))
    }

    /// Takes the stores that `settings` name, if they have changed and are good.
    pub fn reload(&self, settings: &Settings) -> Result<(), ConfigError> {
        let successor = self.successor(settings);
        self.opened.lock().is_stale = successor.is_err();
        if let Some(next) = successor.map_err(|why| self.purpose.refusal(&why))? {
            *self.opened.lock() = next;
            tracing::info!(
                listener = self.listener(),
                "new connections use the changed key store and trust store"
            );
            self.log_warnings();
        }
        Ok(())
    }

    /// The certificate that expires first, of the chain and its trusted authority.
    pub fn first_to_expire(&self) -> Option<CertificateReport> {
        let tls = self.current();
        let authority = tls.own_authority();
        let first =
            tls.chain().iter().chain(&authority).min_by_key(|certificate| certificate.not_after)?;
        Some(CertificateReport {
            listener: self.listener().to_owned(),
            subject: first.subject.clone(),
            not_after_ms: first.not_after.get(),
            is_renewal_refused: self.opened.lock().is_stale,
        })
    }

    /// Returns the seconds until a certificate of the chain expires. Logs that once for each chain,
    /// and daily near the end.
    pub fn report_expiry(&self) -> Option<i64> {
        let tls = self.current();
        let listener = self.listener();
        let Certificate { subject, not_after, .. } =
            tls.chain().iter().min_by_key(|certificate| certificate.not_after)?;
        let seconds = (not_after.0 - self.host.clock.wall().0) / 1000;
        let days = seconds.div_euclid(DAY_SECONDS);
        let reported = self.opened.lock().reported_days.replace(days);
        match days {
            _ if reported == Some(days) => {}
            ..0 => tracing::error!(listener, "the certificate {subject} has expired: replace it"),
            0..WARNING_DAYS => {
                tracing::warn!(
                    listener,
                    "the certificate {subject} has {days} days left: renew it"
                );
            }
            _ if reported.is_some() => {}
            _ => tracing::info!(listener, "the certificate {subject} has {days} days left"),
        }
        Some(seconds)
    }

    /// The stores that `settings` name, if they may replace the present ones; `None` if nothing has
    /// changed.
    fn successor(&self, settings: &Settings) -> Result<Option<Opened>, TlsError> {
        let read = self.purpose.read(&self.host, settings)?;
        if read.fingerprint() == self.opened.lock().fingerprint {
            return Ok(None);
        }
        let old = self.current();
        let next = self.purpose.open(&read)?;
        match (old.chain().first(), next.tls.chain().first()) {
            (Some(_), None) => return Err(TlsError("the key store cannot be removed".into())),
            (Some(old), Some(new)) if old != new => {
                check_renewal(old, new, settings, self.host.clock.wall())?;
            }
            _ => {}
        }
        // Brokers and controllers may have different authorities. If they had one, they keep it.
        if self.purpose.for_controllers && old.check_own_chain().is_ok() {
            check_between_nodes(&next.tls)?;
        }
        Ok(Some(next))
    }

    fn log_warnings(&self) {
        for warning in self.current().warnings() {
            tracing::warn!(listener = self.listener(), "{warning}");
        }
    }
}

fn check_between_nodes(tls: &Tls) -> Result<(), TlsError> {
    tls.check_own_chain().map_err(|why| TlsError(format!("nodes would refuse each other: {why}")))
}

/// Requires that a new certificate is valid, and keeps the names by which peers and ACLs know the
/// node (KIP-978).
fn check_renewal(
    old: &Certificate,
    new: &Certificate,
    settings: &Settings,
    now: Timestamp,
) -> Result<(), TlsError> {
    const RESTART: &str = "(if the change is intended, restart the node)";
    let refuse =
        |fault: &str| Err(TlsError(format!("the new certificate {} {fault}", new.subject)));
    if !(new.not_before..=new.not_after).contains(&now) {
        return refuse("has expired or is not valid yet");
    }
    if new.subject != old.subject && !settings.get::<bool>(broker::SSL_ALLOW_DN_CHANGES) {
        let subject = &old.subject;
        return refuse(&format!(
            "is not for {subject}, and ssl.allow.dn.changes is false {RESTART}"
        ));
    }
    match old.alternative_names.iter().find(|name| !new.alternative_names.contains(name)) {
        Some(lost) if !settings.get::<bool>(broker::SSL_ALLOW_SAN_CHANGES) => {
            refuse(&format!("lacks the name {lost}, and ssl.allow.san.changes is false {RESTART}"))
        }
        _ => Ok(()),
    }
}
