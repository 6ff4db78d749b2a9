//! Counts events for Prometheus. Each function is named after what happened. The state of the node
//! is read by `http::scrape`.
//!
//! **A request that succeeds costs atomic additions only.** Rarer events take a lock.

pub mod catalog;
mod commits;
mod fencings;
mod gateways;
mod groups;
mod page;
mod partition_health;
mod refusals;
mod requests;
mod users;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use millrace_host::Mutex;
use millrace_metadata::{Delta, Partition, Recovery};
use millrace_model::ErrorCode;
use millrace_protocol::api::ApiKey;
use millrace_replication::{TopicTraffic, TrafficTotals};
use tokio::time::Instant;

use super::sizes::RecentSizes;
use catalog::Metric;
use commits::RecentCommits;
use fencings::RecentFencings;
pub use gateways::{GatewayCounts, GatewayMetrics};
use groups::GroupTotals;
pub use page::{Labels, Page, to_text_format};
pub use partition_health::PartitionHealth;
pub use refusals::RefusalReason;
use requests::RequestMetrics;
pub use users::UserTraffic;
use users::Users;

/// The metrics of one node.
#[derive(Default)]
pub struct Metrics {
    /// The numbers of the gateways.
    pub gateways: GatewayMetrics,
    served: Vec<ApiKey>,
    /// The metrics of each API, by its key.
    requests: Vec<RequestMetrics>,
    /// Metrics with one label, by metric and label value.
    labelled: Mutex<BTreeMap<Metric<1>, BTreeMap<String, f64>>>,
    malformed_requests: AtomicU64,
    received_bytes: AtomicU64,
    sent_bytes: AtomicU64,
    produced_bytes: AtomicU64,
    produced_batches: AtomicU64,
    produced_records: AtomicU64,
    fetched_bytes: AtomicU64,
    fetched_records: AtomicU64,
    fetched_partitions: AtomicU64,
    expired_fetches: AtomicU64,
    lost_brokers: AtomicU64,
    /// Which brokers were lost lately.
    pub fencings: Mutex<RecentFencings>,
    /// Which groups have committed lately.
    pub commits: Mutex<RecentCommits>,
    /// Scrapes take turns by this lock.
    pub scrape_turn: Arc<tokio::sync::Mutex<()>>,
    /// The counters of groups at the last scrape.
    pub groups: Mutex<GroupTotals>,
    /// What each user has written and read.
    pub users: Users,
    /// The sizes of topics at the last scrape.
    pub sizes: RecentSizes,
}

impl Metrics {
    /// All metrics at zero; `served` are the APIs that may be counted.
    pub fn new(served: impl Iterator<Item = ApiKey>) -> Metrics {
        let mut metrics = Metrics { served: served.collect(), ..Metrics::default() };
        let keys = metrics.served.iter().map(|api| index_of(*api) + 1).max();
        metrics.requests.resize_with(keys.unwrap_or(0), RequestMetrics::default);
        for kind in ["in_sync", "eligible", "unclean"] {
            metrics.add(catalog::LEADER_ELECTIONS, kind, 0.0);
        }
        for reason in RefusalReason::ALL {
            metrics.add(catalog::CLIENT_REFUSALS, reason.label(), 0.0);
        }
        metrics
    }

    /// A listener accepts connections. Its counters begin at zero, so that an alert sees the first
    /// failure.
    pub fn listener_started(&self, listener: &str) {
        let logins =
            [catalog::AUTHENTICATIONS, catalog::AUTHENTICATION_FAILURES, catalog::EXPIRED_SESSIONS];
        let connections = [
            catalog::CONNECTIONS_OPENED,
            catalog::CONNECTIONS_CLOSED,
            catalog::CONNECTIONS_REFUSED,
        ];
        for metric in logins.into_iter().chain(connections).chain([catalog::CONNECTIONS]) {
            self.add(metric, listener, 0.0);
        }
    }

    /// A connection was accepted.
    pub fn connection_opened(&self, listener: &str) {
        self.add(catalog::CONNECTIONS_OPENED, listener, 1.0);
        self.add(catalog::CONNECTIONS, listener, 1.0);
    }

    /// A connection ended, for any reason.
    pub fn connection_closed(&self, listener: &str) {
        self.add(catalog::CONNECTIONS_CLOSED, listener, 1.0);
        self.add(catalog::CONNECTIONS, listener, -1.0);
    }

    /// A connection was refused because a limit was reached.
    pub fn connection_refused(&self, listener: &str) {
        self.add(catalog::CONNECTIONS_REFUSED, listener, 1.0);
    }

    /// A client was refused for its version or its protocol, or at a limit.
    pub fn client_refused(&self, reason: RefusalReason) {
        self.add(catalog::CLIENT_REFUSALS, reason.label(), 1.0);
    }

    /// The TLS stores of a listener were read again. Without a key store it has no `seconds_left`.
    pub fn tls_stores_checked(&self, listener: &str, refused: bool, seconds_left: Option<i64>) {
        self.set(catalog::TLS_STORES_REFUSED, listener, refused.into());
        if let Some(seconds) = seconds_left {
            self.set(catalog::CERTIFICATE_REMAINING_SECONDS, listener, seconds as f64);
        }
    }

    /// A client or node has proved who it is.
    pub fn authentication_succeeded(&self, listener: &str) {
        self.add(catalog::AUTHENTICATIONS, listener, 1.0);
    }

    /// A client or node has failed to prove who it is.
    pub fn authentication_failed(&self, listener: &str) {
        self.add(catalog::AUTHENTICATION_FAILURES, listener, 1.0);
    }

    /// A request came after the end of its session.
    pub fn session_expired(&self, listener: &str) {
        self.add(catalog::EXPIRED_SESSIONS, listener, 1.0);
    }

    /// A client must wait because it is above `quota`.
    pub fn client_throttled(&self, quota: &str, time: Duration) {
        self.add(catalog::THROTTLED_SECONDS, quota, time.as_secs_f64());
    }

    /// A request came in.
    pub fn request_received(&self, bytes: usize) {
        self.received_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A request could not be parsed.
    pub fn request_malformed(&self) {
        self.malformed_requests.fetch_add(1, Relaxed);
    }

    /// A request of a served API was answered, `duration` after it was read.
    pub(crate) fn request_answered(&self, api: ApiKey, duration: Duration, bytes: usize) {
        self.sent_bytes.fetch_add(bytes as u64, Relaxed);
        self.requests(api).answered(duration);
    }

    /// The requests of a served API.
    pub fn requests(&self, api: ApiKey) -> &RequestMetrics {
        &self.requests[index_of(api)]
    }

    /// A producer's batches were appended to one partition of `topic`.
    pub fn batches_appended(
        &self,
        by: &UserTraffic,
        topic: &TopicTraffic,
        bytes: usize,
        records: i32,
    ) {
        by.written_bytes.fetch_add(bytes as u64, Relaxed);
        let records = u64::try_from(records).unwrap_or(0);
        self.produced_batches.fetch_add(1, Relaxed);
        self.produced_bytes.fetch_add(bytes as u64, Relaxed);
        self.produced_records.fetch_add(records, Relaxed);
        topic.produced(bytes as u64, records);
    }

    /// A producer's batches for one partition were not appended.
    pub fn batches_refused(&self, error: ErrorCode, bytes: usize) {
        self.add(catalog::REFUSED_BATCHES, error.name(), 1.0);
        self.add(catalog::REFUSED_BYTES, error.name(), bytes as f64);
    }

    /// A consumer was given `bytes` of batches from a read of so many partitions.
    pub fn batches_fetched(&self, by: Option<&UserTraffic>, partitions: usize, bytes: usize) {
        if let Some(user) = by {
            user.read_bytes.fetch_add(bytes as u64, Relaxed);
        }
        self.fetched_partitions.fetch_add(partitions as u64, Relaxed);
        self.fetched_bytes.fetch_add(bytes as u64, Relaxed);
    }

    /// A consumer was given batches of one partition of `topic`.
    pub fn records_fetched(&self, topic: &TopicTraffic, bytes: usize, records: u64) {
        self.fetched_records.fetch_add(records, Relaxed);
        topic.fetched(bytes as u64, records);
    }

    /// A client has sent offsets to commit for a group.
    pub fn commit_received(&self, group: &str, now: Instant) {
        self.commits.lock().note(group, now);
    }

    /// A fetch has waited for its `min_bytes` in vain.
    pub fn fetch_expired(&self) {
        self.expired_fetches.fetch_add(1, Relaxed);
    }

    /// This broker has applied a change of the cluster.
    pub fn cluster_changed(&self, delta: &Delta, now: Instant) {
        for change in delta.partitions.by_state() {
            let both = change.before.zip(change.after);
            if let Some(kind) = both.and_then(|(before, after)| election(before, after)) {
                self.add(catalog::LEADER_ELECTIONS, kind, change.partitions as f64);
            }
        }
        let brokers = delta
            .brokers
            .iter()
            .filter_map(|change| change.before.as_ref().zip(change.after.as_ref()));
        let lost = brokers.filter(|(before, after)| {
            !before.fenced && after.fenced && !before.shutting_down && !after.shutting_down
        });
        for (_, broker) in lost {
            self.lost_brokers.fetch_add(1, Relaxed);
            self.fencings.lock().note(broker.id, now);
        }
    }

    /// What clients have written and read of all topics.
    pub fn traffic(&self) -> TrafficTotals {
        TrafficTotals {
            produced_bytes: self.produced_bytes.load(Relaxed),
            produced_records: self.produced_records.load(Relaxed),
            fetched_bytes: self.fetched_bytes.load(Relaxed),
            fetched_records: self.fetched_records.load(Relaxed),
        }
    }

    /// The counted events in Prometheus' text format.
    #[cfg(test)]
    pub(crate) fn render(&self) -> String {
        self.page().finish()
    }

    /// A page with the counted events.
    pub fn page(&self) -> Page {
        let mut page = Page::default();
        self.served.iter().for_each(|api| self.requests(*api).write(*api, &mut page));
        for (metric, values) in self.labelled.lock().iter() {
            values.iter().for_each(|(label, value)| page.add(*metric, &[label], value));
        }
        for (metric, counter) in [
            (catalog::MALFORMED_REQUESTS, &self.malformed_requests),
            (catalog::RECEIVED_BYTES, &self.received_bytes),
            (catalog::SENT_BYTES, &self.sent_bytes),
            (catalog::PRODUCED_BYTES, &self.produced_bytes),
            (catalog::PRODUCED_BATCHES, &self.produced_batches),
            (catalog::PRODUCED_RECORDS, &self.produced_records),
            (catalog::FETCHED_BYTES, &self.fetched_bytes),
            (catalog::FETCHED_PARTITIONS, &self.fetched_partitions),
            (catalog::EXPIRED_FETCHES, &self.expired_fetches),
            (catalog::LOST_BROKERS, &self.lost_brokers),
        ] {
            page.set(metric, counter.load(Relaxed));
        }
        page
    }

    fn add(&self, metric: Metric<1>, label: &str, amount: f64) {
        *self.labelled.lock().entry(metric).or_default().entry(label.into()).or_default() += amount;
    }

    fn set(&self, metric: Metric<1>, label: &str, value: f64) {
        self.labelled.lock().entry(metric).or_default().insert(label.into(), value);
    }
}

fn index_of(api: ApiKey) -> usize {
    api.place()
}

/// Where a partition's new leader came from, if it has a new one.
fn election(before: &Partition, after: &Partition) -> Option<&'static str> {
    let leader = after.leader.filter(|_| after.leader != before.leader)?;
    Some(if after.recovery == Recovery::Recovering && !before.isr.contains(&leader) {
        "unclean"
    } else if before.elr.contains(&leader) {
        "eligible"
    } else {
        "in_sync"
    })
}
