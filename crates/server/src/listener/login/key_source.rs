//! Keeps the identity provider's public keys: from the start, at intervals, and when a token names
//! a key that is not known. If a later fetch fails, the old keys stay. A set without keys is no
//! failure: the provider has withdrawn them.

use std::error::Error;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use millrace_config::{ConfigError, Settings, broker, millis_or_zero};
use millrace_host::http::HttpClient;
use millrace_host::tls::Tls;
use millrace_host::{Backoff, Host, RwLock, disk, log_limited, text};
use millrace_model::limits::{JWKS_ANSWER_TIMEOUT, MAX_JWKS_ANSWER_BYTES};
use millrace_security::{KeySet, Mechanism, lacks_key};
use tokio::time::{Instant, sleep};

use super::jaas;
use super::oauth::KEY_SET_URL;

/// The shortest pause between two fetches of the keys, whatever the settings say.
const MIN_PAUSE: Duration = Duration::from_millis(10);

/// The key set of one listener.
pub(super) struct KeySource {
    host: Host,
    /// The property with the URL. The URL itself may hold a secret.
    property: String,
    place: Place,
    keys: RwLock<Arc<KeySet>>,
    refresh_interval: Duration,
    min_backoff: Duration,
    max_backoff: Duration,
    /// Held during a fetch, so that all connections share one.
    schedule: tokio::sync::Mutex<FetchSchedule>,
}

enum Place {
    File(PathBuf),
    Server(Box<HttpClient>),
}

/// When an unknown key may cause the next fetch.
struct FetchSchedule {
    not_before: Instant,
    backoff: Backoff,
}

impl KeySource {
    /// A source without keys yet. Waits for the disk.
    pub(super) fn new(
        settings: &Settings,
        listener: &str,
        host: &Host,
    ) -> Result<KeySource, ConfigError> {
        let own = settings.of_listener(listener).of_mechanism(Mechanism::OAuthBearer.name());
        let url = own.text(KEY_SET_URL);
        let allows_http = own.get(broker::MILLRACE_OAUTH_ALLOW_HTTP);
        let place = match url.split_once(':') {
            Some(("file", path)) => Place::File(path.strip_prefix("//").unwrap_or(path).into()),
            Some((scheme, _)) if scheme == "https" || (scheme == "http" && allows_http) => {
                let tls = provider_tls(settings, listener, host)?;
                let client =
                    HttpClient::new(host, url, tls, JWKS_ANSWER_TIMEOUT, MAX_JWKS_ANSWER_BYTES);
                let client = client.map_err(|why| own.invalid(KEY_SET_URL, why))?;
                Place::Server(Box::new(client.with_proxy_of_environment()))
            }
            _ => {
                let why = "it must begin with https: or file:, or with http: if \
                           millrace.oauth.allow.http is true.";
                return Err(own.invalid(KEY_SET_URL, why));
            }
        };
        let time = |key| millis_or_zero(own.get(key)).max(MIN_PAUSE);
        let min_backoff = time(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MS);
        let max_backoff = time(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_RETRY_BACKOFF_MAX_MS);
        let backoff = Backoff::doubling(min_backoff, max_backoff.max(min_backoff));
        Ok(KeySource {
            host: host.clone(),
            property: own.spelling(KEY_SET_URL),
            place,
            keys: RwLock::new(Arc::default()),
            refresh_interval: time(broker::SASL_OAUTHBEARER_JWKS_ENDPOINT_REFRESH_MS),
            min_backoff,
            max_backoff,
            schedule: FetchSchedule { not_before: host.clock.now(), backoff }.into(),
        })
    }

    pub(super) fn keys(&self) -> Arc<KeySet> {
        self.keys.read().clone()
    }

    /// Fetches the first keys. A server that fails is asked again, for at most the longest back-off
    /// in all.
    pub(super) async fn fetch_first(&self) -> Result<(), ConfigError> {
        let began = self.host.clock.now();
        let mut backoff = Backoff::doubling(self.min_backoff, Duration::MAX);
        while let Err(why) = self.fetch().await {
            let is_late = self.host.clock.now() - began + backoff.peek() > self.max_backoff;
            if is_late || matches!(self.place, Place::File(_)) {
                return Err(ConfigError(format!(
                    "Cannot get the keys of {}: {why}",
                    self.property
                )));
            }
            backoff.pause().await;
        }
        Ok(())
    }

    /// Fetches the keys at intervals, so that a withdrawn key is no longer accepted.
    pub(super) async fn keep_fresh(self: Arc<Self>) {
        let mut pause = self.refresh_interval;
        loop {
            sleep(pause).await;
            let _fetching = self.schedule.lock().await;
            let is_fresh = self.refresh().await;
            pause = if is_fresh { self.refresh_interval } else { pause.min(self.max_backoff) };
        }
    }

    /// Fetches the keys if a client's message names an unknown key, at most once for each back-off.
    pub(super) async fn look_for_key_of(&self, message: &[u8]) {
        let is_unknown = || lacks_key(message, &self.keys());
        if !is_unknown() {
            return;
        }
        let mut schedule = self.schedule.lock().await;
        if self.host.clock.now() < schedule.not_before || !is_unknown() {
            return;
        }
        self.refresh().await;
        if !is_unknown() {
            schedule.backoff.reset();
        }
        schedule.not_before = self.host.clock.now() + schedule.backoff.advance();
    }

    async fn refresh(&self) -> bool {
        let Err(error) = self.fetch().await else { return true };
        let property = &self.property;
        log_limited!(warn, property, %error,
            "cannot renew the keys of {property}, so the old ones stay; check the identity provider");
        false
    }

    async fn fetch(&self) -> Result<(), Box<dyn Error + Send + Sync>> {
        let json = match &self.place {
            Place::Server(client) => client.get().await?,
            Place::File(path) => {
                let disk = self.host.disk.clone();
                let path = path.clone();
                let read = move || disk::read_file(&*disk, &path, MAX_JWKS_ANSWER_BYTES as u64);
                self.host.tasks.blocking(read).await?.into()
            }
        };
        let parse = if self.keys().is_empty() { KeySet::parse } else { KeySet::parse_renewed };
        let keys = parse(text::decode(&json)?.as_bytes())?;
        if keys.is_empty() {
            let property = &self.property;
            log_limited!(
                warn,
                property,
                "{property} has no key for signatures, so every token is refused; check the identity provider"
            );
        }
        *self.keys.write() = Arc::new(keys);
        Ok(())
    }
}

/// As in Kafka, `ssl.*` options of the JAAS entry say how to trust the identity provider.
fn provider_tls(
    settings: &Settings,
    listener: &str,
    host: &Host,
) -> Result<Option<Tls>, ConfigError> {
    let entry = jaas::find(settings, listener, Mechanism::OAuthBearer)?;
    let entry = entry.filter(|entry| entry.options().any(|(name, _)| name.starts_with("ssl.")));
    let tls = entry.map(|entry| Tls::load(&|name| entry.option(name), &*host.disk));
    tls.transpose().map_err(|why| {
        ConfigError(format!("In the JAAS entry for OAUTHBEARER on the listener {listener}: {why}"))
    })
}
