//! Metrics of the groups and transactions that this broker coordinates, and the lag of the groups.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use futures::future::join_all;
use millrace_coordinator::group::GroupStateCounts;
use millrace_coordinator::txn::{State, TransactionCounts};
use millrace_coordinator_runtime::schemas::Schemas;
use millrace_coordinator_runtime::{DriverMetrics, GroupShardMetrics, ShardId};
use millrace_model::{BrokerId, Offset, PartitionId};
use millrace_schemas::Size;
use millrace_storage::StoreMetrics;
use tokio::time::timeout;

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Page, catalog};

/// How long a scrape waits for shards and other brokers. The series of a late answer are left out.
pub(super) const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

/// A type of group, one of its states, and how to read the number of groups in that state.
type GroupState = (&'static str, &'static str, fn(&GroupStateCounts) -> u64);

const GROUP_STATES: &[GroupState] = &[
    ("classic", "empty", |counts| counts.classic_empty),
    ("classic", "preparing_rebalance", |counts| counts.classic_preparing_rebalance),
    ("classic", "completing_rebalance", |counts| counts.classic_completing_rebalance),
    ("classic", "stable", |counts| counts.classic_stable),
    ("share", "empty", |counts| counts.share_empty),
    ("share", "stable", |counts| counts.share_stable),
    ("consumer", "empty", |counts| counts.consumer_empty),
    ("consumer", "assigning", |counts| counts.consumer_assigning),
    ("consumer", "reconciling", |counts| counts.consumer_reconciling),
    ("consumer", "stable", |counts| counts.consumer_stable),
    ("streams", "empty", |counts| counts.streams_empty),
    ("streams", "not_ready", |counts| counts.streams_not_ready),
    ("streams", "assigning", |counts| counts.streams_assigning),
    ("streams", "reconciling", |counts| counts.streams_reconciling),
    ("streams", "stable", |counts| counts.streams_stable),
];

/// The metrics that this broker's shards have reported for one scrape.
#[derive(Default)]
pub(super) struct Coordinators {
    groups: Vec<(ShardId, GroupShardMetrics)>,
    transactions: Vec<(ShardId, TransactionCounts)>,
    registry: Size,
    /// For each committed offset that is shown, its partition's high watermark.
    ends: Vec<Option<Offset>>,
}

impl Coordinators {
    pub(super) async fn ask(node: &Node, with_names: bool) -> Coordinators {
        let Some(broker) = node.broker.get() else { return Coordinators::default() };
        let groups = broker.coordinators.groups.collect_metrics();
        let groups = timeout(ANSWER_TIMEOUT, groups).await.unwrap_or_default();
        let transactions = broker.coordinators.transactions.coordinator.collect_metrics();
        let transactions = timeout(ANSWER_TIMEOUT, transactions).await.unwrap_or_default();
        let registry = broker.coordinators.schemas.coordinator.collect_metrics();
        let registry = timeout(ANSWER_TIMEOUT, registry).await.unwrap_or_default();
        let registry = registry.first().map(|(_, size)| *size).unwrap_or_default();
        let mut answers = Coordinators { groups, transactions, registry, ends: Vec::new() };
        let image = node.image();
        let limit = node.config().shown_group_lags;
        let shown = answers.offsets().take(if with_names { limit } else { 0 });
        let ids = Vec::from_iter(shown.map(|(_, topic, index, _)| {
            Some(PartitionId { topic: image.topic_named(topic)?.id, index: *index })
        }));
        let distinct = ids.iter().flatten().copied().collect();
        let ends = high_watermarks(node, distinct).await;
        answers.ends = ids.into_iter().map(|id| *ends.get(&id?)?).collect();
        answers
    }

    pub(super) fn write(&self, node: &Node, store: &StoreMetrics, page: &mut Page) {
        self.write_groups(node, page);
        let shards = || self.transactions.iter().map(|(_, counts)| counts);
        for state in State::ALL.map(State::name) {
            let count: i64 = shards().filter_map(|shard| shard.by_state.get(state)).sum();
            page.add(catalog::TRANSACTIONAL_IDS, &[&state], count);
        }
        let now = node.host.clock.wall();
        let oldest = shards().filter_map(|shard| shard.oldest_open).fold(now, Ord::min);
        page.set(
            catalog::OLDEST_OPEN_TRANSACTION_SECONDS,
            now.get().saturating_sub(oldest.get()) / 1_000,
        );
        // Only a broker has logs.
        let open = store.open_transactions.values();
        let late =
            open.filter(|at| at.after(node.broker().coordinators.transactions.late_after()) < now);
        page.set(catalog::PARTITIONS_WITH_LATE_TRANSACTIONS, late.count());
        let Some(broker) = node.broker.get() else { return };
        let transactions = &broker.coordinators.transactions;
        page.set(catalog::TRANSACTION_VERIFICATIONS, transactions.joins.load(Relaxed));
        page.set(
            catalog::TRANSACTION_VERIFICATION_FAILURES,
            transactions.failed_joins.load(Relaxed),
        );
        self.write_schemas(&broker.coordinators.schemas, page);
        for drivers in broker.coordinators.driver_metrics() {
            write_drivers(&drivers, page);
        }
    }

    fn write_schemas(&self, schemas: &Schemas, page: &mut Page) {
        for (outcome, calls) in ["succeeded", "refused", "failed"].iter().zip(&schemas.calls) {
            page.add(catalog::SCHEMA_CALLS, &[outcome], calls.load(Relaxed));
        }
        page.set(catalog::SCHEMA_REFUSED_BATCHES, schemas.refused_batches.load(Relaxed));
        page.set(catalog::SCHEMA_CACHE_BYTES, schemas.cached_bytes());
        page.set(catalog::SCHEMA_VERSIONS, self.registry.versions);
        page.set(catalog::SCHEMA_REGISTRY_BYTES, self.registry.bytes);
        page.set(catalog::SCHEMA_REGISTRY_LIMIT_BYTES, schemas.max_bytes);
    }

    fn write_groups(&self, node: &Node, page: &mut Page) {
        let mut totals = node.metrics.groups.lock();
        self.groups.iter().for_each(|((partition, epoch), metrics)| {
            totals.add(*partition, *epoch, &metrics.counters)
        });
        totals.write(page);
        let states = || self.groups.iter().map(|(_, metrics)| &metrics.states);
        for (kind, state, count) in GROUP_STATES.iter().copied() {
            page.add(catalog::GROUPS, &[&kind, &state], states().map(count).sum::<u64>());
        }
        let offsets: u64 = states().map(|counts| counts.offsets).sum();
        page.set(catalog::GROUP_OFFSETS, offsets);
        page.add(
            catalog::LEFT_OUT,
            &[&"group_lags"],
            offsets.saturating_sub(self.ends.len() as u64),
        );
        for ((group, topic, index, offset), end) in self.offsets().zip(&self.ends) {
            page.add(catalog::GROUP_COMMITTED_OFFSET, &[group, topic, index], offset);
            if let Some(end) = end {
                let lag = end.get().saturating_sub(*offset).max(0);
                page.add(catalog::GROUP_LAG_RECORDS, &[group, topic, index], lag);
            }
        }
    }

    fn offsets(&self) -> impl Iterator<Item = &(String, String, i32, i64)> {
        self.groups.iter().flat_map(|(_, metrics)| &metrics.offsets)
    }
}

/// Writes the state of a coordinator's drivers.
fn write_drivers(drivers: &DriverMetrics, page: &mut Page) {
    let name = drivers.name;
    page.add(catalog::COORDINATOR_PARTITIONS, &[&name, &"active"], drivers.active);
    page.add(catalog::COORDINATOR_PARTITIONS, &[&name, &"loading"], drivers.loading);
    page.add(catalog::COORDINATOR_PARTITIONS, &[&name, &"failed"], drivers.failed);
    page.add(catalog::COORDINATOR_QUEUED_REQUESTS, &[&name], drivers.queued_requests);
    page.histogram(catalog::COORDINATOR_LOAD_SECONDS, &[&name], &drivers.times.loads);
    page.histogram(catalog::COORDINATOR_COMMIT_SECONDS, &[&name], &drivers.times.commits);
}

/// Reads the replicas here that are in sync, and asks each leader of the other partitions once.
pub(crate) async fn high_watermarks(
    node: &Node,
    ids: BTreeSet<PartitionId>,
) -> BTreeMap<PartitionId, Option<Offset>> {
    let image = node.image();
    let replicas = &node.broker().replicas;
    let mut ends = BTreeMap::new();
    let mut by_leader: BTreeMap<BrokerId, Vec<PartitionId>> = BTreeMap::new();
    for id in ids {
        let Some(partition) = image.partition(id) else { continue };
        if partition.isr.contains(&node.id) {
            ends.insert(id, replicas.high_watermark(id));
        } else if let Some(leader) = partition.leader {
            by_leader.entry(leader).or_default().push(id);
        }
    }
    let asked = by_leader.into_iter().map(|(leader, ids)| async move {
        let reported = timeout(ANSWER_TIMEOUT, replicas.fetch_high_watermarks(leader, &ids)).await;
        ids.into_iter().zip(reported.unwrap_or_default())
    });
    ends.extend(join_all(asked).await.into_iter().flatten());
    ends
}
