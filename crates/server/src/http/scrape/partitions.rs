//! Metrics of this broker's replicas: sums, and series for topics and partitions that are not idle.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering::Relaxed;

use millrace_config::broker;
use millrace_metadata::{Image, Partition, UNASSIGNED_DIRECTORY};
use millrace_model::{BrokerId, PartitionId, set_of};
use millrace_replication::{Replica, ReplicaState, Replicas};
use millrace_storage::{Store, StoreMetrics};

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Labels, Page, PartitionHealth, catalog};

pub(super) fn write(
    node: &Node,
    health: &PartitionHealth,
    store: &StoreMetrics,
    with_names: bool,
    page: &mut Page,
) {
    let load = health.image.load(node.id);
    page.set(catalog::REPLICAS, load.replicas);
    page.set(catalog::LED_PARTITIONS, load.leaders);
    page.set(catalog::UNDER_REPLICATED_PARTITIONS, health.under_replicated);
    page.set(catalog::UNDER_MIN_ISR_PARTITIONS, health.under_min_isr);
    page.set(catalog::AT_MIN_ISR_PARTITIONS, health.at_min_isr);
    page.set(catalog::REASSIGNING_PARTITIONS, health.reassigning);
    let Some(broker) = node.broker.get() else { return };
    let limit = |setting| if with_names { node.config().settings.get(setting) } else { 0 };
    let in_failed = in_failed_directories(&health.image, node.id, &broker.store);
    page.set(catalog::OFFLINE_REPLICAS, broker.replicas.offline_count().max(in_failed));
    write_replication(&broker.replicas, page);
    write_hangs(&broker.replicas, &health.image, page);
    write_topics(&broker.replicas, limit(broker::MILLRACE_METRICS_TOPICS), page);
    write_partitions(node, health, store, limit(broker::MILLRACE_METRICS_PARTITIONS), page);
}

/// The replicas that the image places in failed log directories. Dormant ones do not notice that.
fn in_failed_directories(image: &Image, me: BrokerId, store: &Store) -> usize {
    let directories = store.directories();
    if directories.iter().all(|directory| directory.offline().is_none()) {
        return 0;
    }
    let works = |id| directories.iter().any(|known| known.id == id && known.offline().is_none());
    let has_failed = |id| id != UNASSIGNED_DIRECTORY && !works(id);
    let lost = image.states().filter(|count| count.state.directory(me).is_some_and(has_failed));
    lost.map(|count| count.partitions).sum()
}

/// Each broker's series begins at 0, since Prometheus would not count the first value of a series as an increase.
fn write_hangs(replicas: &Replicas, image: &Image, page: &mut Page) {
    let hangs = replicas.metrics().follower_hangs.lock();
    for broker in image.brokers() {
        page.add(
            catalog::FOLLOWER_HANGS,
            &[&broker.id],
            hangs.get(&broker.id).copied().unwrap_or(0),
        );
    }
}

fn write_replication(replicas: &Replicas, page: &mut Page) {
    let metrics = replicas.metrics();
    let counts = replicas.counts();
    page.set(catalog::AWAKE_REPLICAS, counts.awake);
    page.set(catalog::DORMANT_REPLICAS, counts.dormant);
    page.set(catalog::REPLICA_WAKES, metrics.wakes.load(Relaxed));
    page.set(catalog::ISR_SHRINKS, metrics.isr_shrinks.load(Relaxed));
    page.set(catalog::ISR_EXPANDS, metrics.isr_expands.load(Relaxed));
    page.set(catalog::FAILED_ISR_UPDATES, metrics.failed_isr_updates.load(Relaxed));
    for (direction, bytes) in [("in", &metrics.received), ("out", &metrics.sent)] {
        page.add(catalog::REPLICATED_BYTES, &[&direction], bytes.all.load(Relaxed));
        page.add(catalog::REASSIGNED_BYTES, &[&direction], bytes.reassignment.load(Relaxed));
    }
}

fn write_topics(replicas: &Replicas, limit: usize, page: &mut Page) {
    let active = replicas.active_topics().into_iter();
    let mut active = Vec::from_iter(active.map(|(topic, recent)| (topic, recent.totals)));
    active
        .sort_by_key(|(_, totals)| std::cmp::Reverse(totals.produced_bytes + totals.fetched_bytes));
    for (topic, totals) in active.iter().take(limit) {
        page.add(catalog::TOPIC_PRODUCED_BYTES, &[topic], totals.produced_bytes);
        page.add(catalog::TOPIC_PRODUCED_RECORDS, &[topic], totals.produced_records);
        page.add(catalog::TOPIC_FETCHED_BYTES, &[topic], totals.fetched_bytes);
    }
    page.add(catalog::LEFT_OUT, &[&"topics"], active.len().saturating_sub(limit));
}

/// Writes the led partitions that are not idle, the most urgent first. Followers of the others lack
/// nothing.
fn write_partitions(
    node: &Node,
    health: &PartitionHealth,
    store: &StoreMetrics,
    limit: usize,
    page: &mut Page,
) {
    let mut open = Vec::from_iter(&store.open_transactions);
    open.sort_by_key(|(_, written_at)| **written_at);
    let troubled = troubled(node, health);
    let ids = troubled.iter().chain(open.into_iter().map(|(id, _)| id));
    let mut seen = BTreeSet::new();
    let mut max_lag = 0;
    for id in ids.chain(&store.active) {
        if let Some(partition) = health.image.partition(*id)
            && partition.leader == Some(node.id)
            && let Some(replica) = node.broker().replicas.get(*id)
            && seen.insert(*id)
        {
            let state = replica.state();
            max_lag = lags(&state).map(|(_, lag)| lag).fold(max_lag, i64::max);
            if seen.len() <= limit {
                write_partition(health, partition, &replica, &state, page);
            }
        }
    }
    page.set(catalog::MAX_FOLLOWER_LAG_RECORDS, max_lag);
    page.add(catalog::LEFT_OUT, &[&"partitions"], seen.len().saturating_sub(limit));
}

/// The partitions in use that this broker leads and that have trouble, the most urgent first.
fn troubled(node: &Node, health: &PartitionHealth) -> Vec<PartitionId> {
    let replicas = if health.has_trouble() { node.broker().replicas.all() } else { Vec::new() };
    let troubled = replicas.iter().filter_map(|replica| {
        let partition = health.image.partition(replica.id())?;
        (partition.leader == Some(node.id)).then_some(())?;
        let min_insync = health.image.min_insync(replica.topic(), partition);
        Some((health.trouble(partition, min_insync)?, replica.id()))
    });
    set_of(troubled).into_iter().map(|(_, id)| id).collect()
}

/// Each follower with its lag. A follower's lag is unknown until it has answered this leader.
fn lags(state: &ReplicaState) -> impl Iterator<Item = (i32, i64)> {
    let known = state.followers.iter().filter(|follower| follower.durable_end.is_some());
    known.map(|follower| (follower.broker.get(), follower.lag.max(0)))
}

fn write_partition(
    health: &PartitionHealth,
    partition: &Partition,
    replica: &Replica,
    state: &ReplicaState,
    page: &mut Page,
) {
    let topic = replica.topic();
    let index = replica.id().index;
    let labels: Labels<'_, _> = &[topic, &index];
    page.add(catalog::PARTITION_REPLICAS, labels, PartitionHealth::replication_factor(partition));
    page.add(catalog::PARTITION_IN_SYNC_REPLICAS, labels, health.in_sync(partition));
    page.add(
        catalog::PARTITION_MIN_IN_SYNC_REPLICAS,
        labels,
        health.image.min_insync(topic, partition),
    );
    for (follower, lag) in lags(state) {
        page.add(catalog::PARTITION_FOLLOWER_LAG_RECORDS, &[topic, &index, &follower], lag);
    }
    let Some(log) = replica.open_log() else { return };
    let size = log.size();
    let bounds = log.bounds();
    let unstable = state.high_watermark.get() - state.last_stable.get();
    page.add(catalog::PARTITION_LAST_STABLE_LAG_RECORDS, labels, unstable);
    page.add(catalog::PARTITION_START_OFFSET, labels, log.start_for_clients().get());
    page.add(catalog::PARTITION_END_OFFSET, labels, bounds.log_end.get());
    page.add(catalog::PARTITION_SIZE_BYTES, labels, size.bytes);
    page.add(catalog::PARTITION_SEGMENTS, labels, size.segments);
}
