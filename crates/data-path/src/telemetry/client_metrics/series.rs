//! The values of a push as lines of Prometheus' text format.
//!
//! One malformed or repeated line makes Prometheus discard the whole page. So names are reduced to
//! plain characters, label values are escaped, and all metrics have the type `unknown`, about which
//! two clients cannot disagree.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::log_limited;
use millrace_model::limits::{MAX_PUSHED_BYTES_PER_CLIENT, MAX_PUSHED_TEXT_CHARS};
use millrace_model::map_of;

use super::otlp::{self, Point, Value};
use super::subscription::{Client, Requested};

/// The beginning of the names of pushed metrics. No metric of the broker begins with it.
const PREFIX: &str = "kafka_client_";
const STANDARD_PREFIX: &str = "org.apache.kafka.";

/// The labels that the broker sets, whatever attributes a client sends.
const OWN_LABELS: [&str; 3] = ["client_instance_id", "principal", "client_id"];

const END: &str = "# EOF\n";

/// The values of one client.
#[derive(Default)]
pub(super) struct Series {
    /// The values by name and labels.
    values: BTreeMap<(String, String), f64>,
    /// The length of the names and labels that were pushed.
    pub bytes: usize,
}

impl Series {
    /// The requested values of a push; `None` if it is malformed.
    pub fn read(data: &[u8], client: &Client, requested: &Requested) -> Option<Series> {
        let own = format!("{},client_id=\"{}\"", sender(client), escape(&client.id));
        let mut series = Series::default();
        otlp::read(data, &mut |point| {
            if series.bytes <= MAX_PUSHED_BYTES_PER_CLIENT && requested.includes(point.metric) {
                series.add(&point, own.clone());
            }
        })?;
        if series.bytes > MAX_PUSHED_BYTES_PER_CLIENT {
            log_limited!(
                warn,
                "",
                client = own,
                "a client pushes more metrics than are shown; subscribe to fewer of them"
            );
        }
        Some(series)
    }

    fn add(&mut self, point: &Point<'_>, mut labels: String) {
        let attributes = point.attributes.iter().map(|(key, value)| (plain(key), *value));
        for (name, value) in map_of(attributes) {
            let value = match value {
                Value::Text(text) => escape(text),
                Value::Integer(number) => number.to_string(),
            };
            let is_free = name.starts_with(char::is_alphabetic) && !OWN_LABELS.contains(&&*name);
            // For Prometheus an empty label is a missing one.
            if is_free && !value.is_empty() {
                labels.extend([",", &name, "=\"", &value, "\""]);
            }
        }
        let name = plain(point.metric.strip_prefix(STANDARD_PREFIX).unwrap_or(point.metric));
        self.bytes += PREFIX.len() + name.len() + labels.len();
        self.values.insert((name, labels), point.number);
    }
}

/// The labels that tell clients apart. With the principal, no user replaces the values of another.
pub(super) fn sender(client: &Client) -> String {
    let principal = escape(client.principal.as_str());
    format!("client_instance_id=\"{}\",principal=\"{principal}\"", client.instance)
}

/// Inserts the values of `clients` before the end of `page`, those of one metric together.
pub(super) fn add_to(mut page: String, clients: &[Arc<Series>]) -> String {
    page.truncate(page.trim_end_matches(END).len());
    let mut values = Vec::from_iter(clients.iter().flat_map(|series| &series.values));
    values.sort_by_key(|((name, _), _)| name);
    let mut previous = None;
    for ((name, labels), number) in values {
        if previous.replace(name) != Some(name) {
            page.extend(["# TYPE ", PREFIX, name, " unknown\n"]);
        }
        // `Debug` writes an exponent where `Display` would write 300 digits.
        page.extend([PREFIX, name, "{", labels, &format!("}} {number:?}\n")]);
    }
    page + END
}

fn plain(name: &str) -> String {
    let characters = name.chars().take(MAX_PUSHED_TEXT_CHARS);
    characters.map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect()
}

fn escape(value: &str) -> String {
    let mut escaped = String::new();
    for character in value.chars().take(MAX_PUSHED_TEXT_CHARS) {
        match character {
            '\\' | '"' => escaped.extend(['\\', character]),
            '\n' => escaped.push_str("\\n"),
            _ if character.is_control() => escaped.push(char::REPLACEMENT_CHARACTER),
            _ => escaped.push(character),
        }
    }
    escaped
}
