//! The settings of a subscription to the metrics of clients (Kafka class `ClientMetricsConfigs`).

use std::collections::BTreeMap;

use millrace_host::properties::Properties;
use millrace_metadata::Refusal;
use millrace_model::ErrorCode;
use millrace_model::limits::MAX_CLIENT_PATTERN_BYTES;
use regex::{Regex, RegexBuilder};

use crate::client_metrics;

/// How often a client pushes if no subscription has `interval.ms`.
pub const DEFAULT_INTERVAL_MS: i32 = 300_000;

/// The traits of a client that `match` may name.
pub const SELECTORS: [&str; 6] = [
    "client_instance_id",
    "client_id",
    "client_software_name",
    "client_software_version",
    "client_source_address",
    "client_source_port",
];

/// One config resource of the type CLIENT_METRICS.
pub struct Subscription {
    /// The values as they were given.
    pub settings: Properties,
    /// `interval.ms`.
    pub interval_ms: i32,
    /// The patterns of `match`, by the places of their traits in [`SELECTORS`]. A client must match
    /// all.
    patterns: BTreeMap<usize, Regex>,
}

impl Subscription {
    /// Reads `interval.ms` and `match`.
    ///
    /// # Errors
    /// If the interval or a pattern is invalid, with Kafka's codes and words.
    pub fn parse(settings: &Properties) -> Result<Subscription, Refusal> {
        let interval_ms =
            settings.get(client_metrics::INTERVAL_MS.name).map(|text| parse_interval(text.trim()));
        let interval_ms = interval_ms.transpose()?.unwrap_or(DEFAULT_INTERVAL_MS);
        let patterns = list(settings, client_metrics::MATCH.name).map(|text| {
            parse_pattern(text).ok_or_else(|| {
                let why = format!("Illegal client matching pattern: {text}");
                Refusal::new(ErrorCode::InvalidConfig, why)
            })
        });
        let patterns = patterns.collect::<Result<_, _>>()?;
        Ok(Subscription { settings: settings.clone(), interval_ms, patterns })
    }

    /// Whether a client is meant. `traits` are its values in the order of [`SELECTORS`].
    pub fn matches(&self, traits: &[String; SELECTORS.len()]) -> bool {
        self.patterns.iter().all(|(place, pattern)| pattern.is_match(&traits[*place]))
    }

    /// `metrics`: the beginnings of the names that are asked for.
    pub fn prefixes(&self) -> impl Iterator<Item = &str> {
        list(&self.settings, client_metrics::METRICS.name)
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
    // The pattern is compiled alone first, since `a)|(b` would be valid inside the group.
    compile(pattern.trim()).ok()?;
    Some((place, compile(&format!(r"\A(?:{})\z", pattern.trim())).ok()?))
}
