//! Which client is asked for which metrics (Kafka class `ClientMetricsConfigs`).

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

use millrace_host::properties::Properties;
use millrace_metadata::Refusal;
use millrace_model::limits::MAX_CLIENT_PATTERN_BYTES;
use millrace_model::{ErrorCode, Principal, Uuid};
use regex::{Regex, RegexBuilder};

const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The prefix that stands for all metrics.
const ALL: &str = "*";

/// The names in `match`, in the order of [`Client::selectors`].
const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// A client's library, as its ApiVersions request names it (KIP-511).
#[derive(Clone, Debug)]
pub struct Software {
    /// For instance `librdkafka`.
    pub name: Box<str>,
    /// For instance `2.8.0`.
    pub version: Box<str>,
}

/// One producer, consumer or admin client.
#[derive(Clone)]
pub struct Client {
    /// The id that a broker gave it.
    pub instance: Uuid,
    /// Its `client.id`.
    pub id: Arc<str>,
    /// The user that it has logged in as.
    pub principal: Principal,
    /// Its library, if it has named one.
    pub software: Option<Software>,
    /// Where its connection comes from.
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

/// One config resource of the type CLIENT_METRICS.
pub struct Subscription {
    pub(super) settings: Properties,
    interval_ms: i32,
    /// By their places in [`SELECTORS`]. A client must match all.
    patterns: BTreeMap<usize, Regex>,
}

impl Subscription {
    /// Reads `interval.ms` and `match`.
    ///
    /// # Errors
    /// With Kafka's codes and words.
    pub fn parse(settings: &Properties) -> Result<Subscription, Refusal> {
        let interval_ms = settings.get("interval.ms").map(|text| parse_interval(text.trim()));
        let interval_ms = interval_ms.transpose()?.unwrap_or(DEFAULT_INTERVAL_MS);
        let patterns = list(settings, "match").map(|text| {
            parse_pattern(text).ok_or_else(|| {
                let why = format!("Illegal client matching pattern: {text}");
                Refusal::new(ErrorCode::InvalidConfig, why)
            })
        });
        let patterns = patterns.collect::<Result<_, _>>()?;
        Ok(Subscription { settings: settings.clone(), interval_ms, patterns })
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
        let matching = Vec::from_iter(subscriptions.iter().filter(|subscription| {
            subscription
                .patterns
                .iter()
                .all(|(place, pattern)| pattern.is_match(&selectors[*place]))
        }));
        let interval_ms =
            matching.iter().map(|of| of.interval_ms).min().unwrap_or(DEFAULT_INTERVAL_MS);
        let mut prefixes =
            BTreeSet::from_iter(matching.iter().flat_map(|of| list(&of.settings, "metrics")));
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

fn list<'a>(settings: &'a Properties, name: &str) -> impl Iterator<Item = &'a str> + use<'a> {
    let text = settings.get(name).map_or("", String::as_str);
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

fn parse_interval(text: &str) -> Result<i32, Refusal> {
    text.parse().ok().filter(|interval_ms| (100..=3_600_000).contains(interval_ms)).ok_or_else(|| {
        let why = format!(
            "Invalid value {text} for interval.ms, interval must be between 100 and 3600000 (1 hour)"
        );
        Refusal::new(ErrorCode::InvalidRequest, why)
    })
}

fn parse_pattern(text: &str) -> Option<(usize, Regex)> {
    let (name, pattern) = text.split_once('=').filter(|(_, pattern)| !pattern.is_empty())?;
    let place = SELECTORS.iter().position(|selector| *selector == name.trim())?;
    let compile = |text: &str| RegexBuilder::new(text).size_limit(MAX_CLIENT_PATTERN_BYTES).build();
    // Alone first, since `a)|(b` would be valid inside the group.
    compile(pattern.trim()).ok()?;
    Some((place, compile(&format!(r"\A(?:{})\z", pattern.trim())).ok()?))
}
