//! Which client is asked for which metrics (Kafka class `ClientMetricsConfigs`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;

use millrace_config::subscription::{DEFAULT_INTERVAL_MS, SELECTORS, Subscription};
use millrace_model::{Principal, Uuid, set_of};

/// The prefix that stands for all metrics.
const ALL: &str = "*";

/// A client's library, as its ApiVersions request names it (KIP-511).
#[derive(Clone, Debug)]
pub struct Software {
    /// The library's name, for instance `librdkafka`.
    pub name: Box<str>,
    /// The library's version, for instance `2.8.0`.
    pub version: Box<str>,
}

/// One producer, consumer or admin client.
#[derive(Clone)]
pub struct Client {
    /// The id that a broker gave this instance of the client.
    pub instance: Uuid,
    /// The client's `client.id`.
    pub id: Arc<str>,
    /// The user that the client has logged in as.
    pub principal: Principal,
    /// The client's library, if it has named one.
    pub software: Option<Software>,
    /// Where the client's connection comes from.
    pub address: SocketAddr,
}

impl Client {
    fn selectors(&self) -> [String; SELECTORS.len()] {
        let software = self.software.as_ref();
        [
            self.instance.to_string(),
            self.id.to_string(),
            software.map_or("unknown", |software| &software.name).to_owned(),
            software.map_or("unknown", |software| &software.version).to_owned(),
            self.address.ip().to_canonical().to_string(),
            self.address.port().to_string(),
        ]
    }
}

/// What all subscriptions together ask of one client.
#[derive(Clone)]
pub struct Requested {
    /// A checksum of the other fields, so every broker knows a push under outdated subscriptions.
    pub id: i32,
    /// The beginnings of the names of metrics, or only `*`. Empty if no subscription matches.
    pub prefixes: Vec<String>,
    /// The shortest interval of the matching subscriptions.
    pub interval_ms: i32,
}

impl Requested {
    pub(super) fn by(subscriptions: &[Subscription], client: &Client) -> Requested {
        let selectors = client.selectors();
        let matching = subscriptions.iter().filter(|subscription| subscription.matches(&selectors));
        let matching = Vec::from_iter(matching);
        let interval_ms = matching
            .iter()
            .map(|subscription| subscription.interval_ms)
            .min()
            .unwrap_or(DEFAULT_INTERVAL_MS);
        let mut prefixes = set_of(matching.iter().flat_map(|subscription| subscription.prefixes()));
        if prefixes.contains(ALL) {
            prefixes = BTreeSet::from([ALL]);
        }
        let prefixes = Vec::from_iter(prefixes.into_iter().map(str::to_owned));
        let summary = format!("{},{interval_ms},{}", client.instance, prefixes.join(","));
        Requested { id: crc32c::crc32c(summary.as_bytes()).cast_signed(), prefixes, interval_ms }
    }

    pub(super) fn includes(&self, metric: &str) -> bool {
        self.prefixes.iter().any(|prefix| prefix == ALL || metric.starts_with(prefix))
    }
}
