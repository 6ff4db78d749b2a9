//! Prometheus metrics. Each function is named after what happened.
//!
//! Names begin with `millrace_` and end in their unit. Handles are kept, so that counting on the
//! data path looks nothing up.

mod gauges;
mod groups;
mod process_io;
mod transactions;

use std::time::Duration;

use millrace_protocol::api::ApiKey;
use prometheus_client::encoding::text::encode;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::{Histogram, exponential_buckets};
use prometheus_client::registry::{Metric, Registry, Unit};

use gauges::Gauges;
pub use gauges::Snapshot;
pub use groups::{GroupLag, GroupMetrics, GroupSnapshot};
pub use process_io::ProcessIo;
pub use transactions::{TransactionMetrics, TransactionSnapshot};

type Labels = [(&'static str, String); 1];

/// The metrics of one broker.
pub struct Metrics {
    registry: Registry,
    requests: Vec<Option<RequestMetrics>>,
    malformed_requests: Counter,
    connections: Family<Labels, Gauge>,
    connections_refused: Family<Labels, Counter>,
    authentications: Family<Labels, Counter>,
    authentication_failures: Family<Labels, Counter>,
    expired_sessions: Family<Labels, Counter>,
    certificate_remaining: Family<Labels, Gauge>,
    tls_stores_refused: Family<Labels, Gauge>,
    throttled_seconds: Family<Labels, Counter<f64>>,
    received_bytes: Counter,
    sent_bytes: Counter,
    produced_bytes: Counter,
    produced_batches: Counter,
    fetched_bytes: Counter,
    gauges: Gauges,
    /// Groups of consumers.
    pub groups: GroupMetrics,
    /// Transactions.
    pub transactions: TransactionMetrics,
}

struct RequestMetrics {
    count: Counter,
    duration: Histogram,
}

impl Metrics {
    /// All metrics at zero; `served` are the APIs that may be counted.
    pub fn new(served: impl Iterator<Item = ApiKey>) -> Metrics {
        let mut registry = MetricRegistry(Registry::default());
        Metrics {
            requests: register_requests(&mut registry.0, served),
            malformed_requests: registry.add(
                "millrace_malformed_requests",
                "Requests that could not be parsed; their connections were closed",
            ),
            received_bytes: registry.add("millrace_received_bytes", "Bytes of requests"),
            sent_bytes: registry.add("millrace_sent_bytes", "Bytes of answers"),
            produced_bytes: registry.add("millrace_produced_bytes", "Bytes of batches appended"),
            produced_batches: registry.add("millrace_produced_batches", "Sets of batches appended"),
            fetched_bytes: registry
                .add("millrace_fetched_bytes", "Bytes of batches read by consumers"),
            connections: registry.add("millrace_connections", "Open connections by listener"),
            connections_refused: registry.add(
                "millrace_connections_refused",
                "Connections closed at once because there were too many",
            ),
            throttled_seconds: registry
                .add("millrace_throttled_seconds", "Time that clients were told or made to wait"),
            authentications: registry.add(
                "millrace_authentications",
                "Successful logins, re-authentications and TLS handshakes of SSL listeners",
            ),
            authentication_failures: registry.add(
                "millrace_authentication_failures",
                "Refused logins, TLS handshakes and attempts to act as a node",
            ),
            expired_sessions: registry.add(
                "millrace_expired_sessions",
                "Connections closed because the client did not re-authenticate in time",
            ),
            certificate_remaining: registry.add(
                "millrace_certificate_remaining_seconds",
                "Seconds until the listener's certificate or one of its chain expires",
            ),
            tls_stores_refused: registry.add(
                "millrace_tls_stores_refused",
                "1 while the listener keeps its old stores because the changed ones are bad",
            ),
            gauges: Gauges::register(&mut registry),
            groups: GroupMetrics::register(&mut registry),
            transactions: TransactionMetrics::register(&mut registry),
            registry: registry.0,
        }
    }

    /// A listener accepts connections. Its counters begin at zero, so that an alert sees the first
    /// failure.
    pub fn listener_started(&self, listener: &str) {
        for of in [&self.authentications, &self.authentication_failures, &self.expired_sessions] {
            of.get_or_create(&by_listener(listener)).inc_by(0);
        }
    }

    /// A connection was accepted.
    pub fn connection_opened(&self, listener: &str) {
        self.connections.get_or_create(&by_listener(listener)).inc();
    }

    /// A connection ended, for any reason.
    pub fn connection_closed(&self, listener: &str) {
        self.connections.get_or_create(&by_listener(listener)).dec();
    }

    /// A connection was refused because a limit was reached.
    pub fn connection_refused(&self, listener: &str) {
        self.connections_refused.get_or_create(&by_listener(listener)).inc();
    }

    /// The TLS stores of a listener were read again. Without a key store it has no `seconds_left`.
    pub fn tls_stores_checked(&self, listener: &str, refused: bool, seconds_left: Option<i64>) {
        self.tls_stores_refused.get_or_create(&by_listener(listener)).set(refused.into());
        if let Some(seconds) = seconds_left {
            self.certificate_remaining.get_or_create(&by_listener(listener)).set(seconds);
        }
    }

    /// A client or node has proved who it is.
    pub fn authentication_succeeded(&self, listener: &str) {
        self.authentications.get_or_create(&by_listener(listener)).inc();
    }

    /// A client or node has failed to prove who it is.
    pub fn authentication_failed(&self, listener: &str) {
        self.authentication_failures.get_or_create(&by_listener(listener)).inc();
    }

    /// A request came after the end of its session.
    pub fn session_expired(&self, listener: &str) {
        self.expired_sessions.get_or_create(&by_listener(listener)).inc();
    }

    /// A client must wait because it is above `quota`.
    pub fn client_throttled(&self, quota: &str, time: Duration) {
        let labels = [("quota", quota.to_owned())];
        self.throttled_seconds.get_or_create(&labels).inc_by(time.as_secs_f64());
    }

    /// A request came in.
    pub fn request_received(&self, bytes: usize) {
        self.received_bytes.inc_by(bytes as u64);
    }

    /// A request could not be parsed.
    pub fn request_malformed(&self) {
        self.malformed_requests.inc();
    }

    /// A request was answered, `duration` after it was read.
    pub fn request_answered(&self, api: ApiKey, duration: Duration, bytes: usize) {
        self.sent_bytes.inc_by(bytes as u64);
        if let Some(Some(metrics)) = self.requests.get(index_of(api)) {
            metrics.count.inc();
            metrics.duration.observe(duration.as_secs_f64());
        }
    }

    /// Batches were appended to one partition.
    pub fn batches_appended(&self, bytes: usize) {
        self.produced_batches.inc();
        self.produced_bytes.inc_by(bytes as u64);
    }

    /// A consumer was given batches.
    pub fn batches_fetched(&self, bytes: usize) {
        self.fetched_bytes.inc_by(bytes as u64);
    }

    /// Everything in Prometheus' text format.
    pub fn render(&self, now: &Snapshot) -> String {
        self.gauges.set(now);
        let mut text = String::new();
        if encode(&mut text, &self.registry).is_err() {
            // Writing to a string cannot fail; a metric that cannot be written is left out.
            text.push_str("# EOF\n");
        }
        text
    }
}

/// Creates and registers a metric in one step. Metrics are served in the order of registration.
struct MetricRegistry(Registry);

impl MetricRegistry {
    fn add<M: Metric + Clone + Default>(&mut self, name: &str, help: &str) -> M {
        let metric = M::default();
        self.0.register(name, help, metric.clone());
        metric
    }
}

fn by_listener(listener: &str) -> Labels {
    [("listener", listener.to_owned())]
}

fn index_of(api: ApiKey) -> usize {
    usize::try_from(api as i16).unwrap_or(usize::MAX)
}

fn register_requests(
    registry: &mut Registry,
    served: impl Iterator<Item = ApiKey>,
) -> Vec<Option<RequestMetrics>> {
    let counts = Family::<Labels, Counter>::default();
    let durations = Family::<Labels, Histogram>::new_with_constructor(|| {
        // 100 microseconds to 26 seconds.
        Histogram::new(exponential_buckets(0.0001, 4.0, 10))
    });
    let mut requests = Vec::new();
    for api in served {
        let labels = [("api", api.name().to_owned())];
        let metrics = RequestMetrics {
            count: counts.get_or_create(&labels).clone(),
            duration: durations.get_or_create(&labels).clone(),
        };
        let index = index_of(api);
        requests.resize_with(requests.len().max(index + 1), || None);
        requests[index] = Some(metrics);
    }
    registry.register("millrace_requests", "Requests answered, by API", counts);
    registry.register_with_unit(
        "millrace_request_duration",
        "Time from reading a request to its answer, by API",
        Unit::Seconds,
        durations,
    );
    requests
}
