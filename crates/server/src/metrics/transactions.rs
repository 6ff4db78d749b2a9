//! Metrics of transactions; computed at each scrape.

use millrace_coordinator::txn::{State, TransactionCounts};
use millrace_model::Timestamp;
use prometheus_client::metrics::family::Family;

use super::{Gauge, MetricRegistry};

/// Numbers of transactional ids, and signs of transactions that hold back readers.
pub struct TransactionMetrics {
    ids: Family<[(&'static str, &'static str); 1], Gauge>,
    oldest_open: Gauge,
    late_partitions: Gauge,
}

/// The transactions of a broker at one moment.
pub struct TransactionSnapshot {
    /// That moment.
    pub now: Timestamp,
    /// The transactional ids that it coordinates.
    pub shards: Vec<TransactionCounts>,
    /// Its replicas with a transaction that should have timed out long ago.
    pub late_partitions: usize,
}

impl TransactionMetrics {
    /// All at zero.
    pub(super) fn register(registry: &mut MetricRegistry) -> TransactionMetrics {
        TransactionMetrics {
            ids: registry.add(
                "millrace_transactional_ids",
                "Transactional ids that this broker coordinates, by state",
            ),
            oldest_open: registry.add(
                "millrace_oldest_open_transaction_seconds",
                "Age of the oldest incomplete transaction that this broker coordinates",
            ),
            late_partitions: registry.add(
                "millrace_partitions_with_late_transactions",
                "Replicas with a transaction that is open long after the longest timeout",
            ),
        }
    }

    /// Updates the metrics from a snapshot.
    pub fn set(&self, TransactionSnapshot { now, shards, late_partitions }: &TransactionSnapshot) {
        for state in State::ALL.map(State::name) {
            let count = shards.iter().filter_map(|shard| shard.by_state.get(state)).sum();
            self.ids.get_or_create(&[("state", state)]).set(count);
        }
        let oldest = shards.iter().filter_map(|shard| shard.oldest_open).fold(*now, Ord::min);
        self.oldest_open.set(now.get().saturating_sub(oldest.get()) / 1_000);
        self.late_partitions.set(i64::try_from(*late_partitions).unwrap_or(i64::MAX));
    }
}
