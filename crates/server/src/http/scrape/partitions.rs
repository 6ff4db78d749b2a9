//! Metrics of this broker's replicas: sums, and series for topics and partitions that are not idle.

use std::collections::BTreeSet;
use std::fmt::Display;
use std::sync::atomic::Ordering::Relaxed;

use millrace_metadata::Partition;
use millrace_replication::{Replica, ReplicaState, Replicas};
use millrace_storage::StoreMetrics;

use crate::node::Node;
use crate::telemetry::metrics::{Census, Page};

pub(super) fn write(
    node: &Node,
    census: &Census,
    store: &StoreMetrics,
    with_names: bool,
    page: &mut Page,
) {
    let load = census.image.load(node.id);
    page.set("replicas", load.replicas);
    page.set("led_partitions", load.leaders);
    page.set("under_replicated_partitions", census.under_replicated.len());
    page.set("under_min_isr_partitions", census.under_min_isr.len());
    page.set("at_min_isr_partitions", census.at_min_isr.len());
    page.set("reassigning_partitions", census.reassigning.len());
    let Some(broker) = node.broker.get() else { return };
    let limit = |setting| if with_names { node.config().settings.get(setting) } else { 0 };
    write_replication(&broker.replicas, page);
    write_topics(&broker.replicas, store, limit("millrace.metrics.topics"), page);
    write_partitions(node, census, store, limit("millrace.metrics.partitions"), page);
}

fn write_replication(replicas: &Replicas, page: &mut Page) {
    let metrics = replicas.metrics();
    page.set("offline_replicas", replicas.offline_count());
    page.set("isr_shrinks", metrics.isr_shrinks.load(Relaxed));
    page.set("isr_expands", metrics.isr_expands.load(Relaxed));
    page.set("failed_isr_updates", metrics.failed_isr_updates.load(Relaxed));
    for (direction, bytes) in [("in", &metrics.received), ("out", &metrics.sent)] {
        page.add("replicated_bytes", &[&direction], bytes.all.load(Relaxed));
        page.add("reassigned_bytes", &[&direction], bytes.reassignment.load(Relaxed));
    }
}

fn write_topics(replicas: &Replicas, store: &StoreMetrics, limit: usize, page: &mut Page) {
    let mut active = replicas.active_topics();
    active.sort_by_key(|(_, of)| std::cmp::Reverse(of.produced_bytes + of.fetched_bytes));
    for (topic, totals) in active.iter().take(limit) {
        page.add("topic_produced_bytes", &[topic], totals.produced_bytes);
        page.add("topic_produced_records", &[topic], totals.produced_records);
        page.add("topic_fetched_bytes", &[topic], totals.fetched_bytes);
    }
    for (bytes, topic) in store.largest_topics.iter().take(limit) {
        page.add("topic_size_bytes", &[topic], bytes);
    }
    page.add("left_out", &[&"topics"], active.len().saturating_sub(limit));
}

/// The led partitions that are not idle, the most urgent first. Followers of the others lack nothing.
fn write_partitions(
    node: &Node,
    census: &Census,
    store: &StoreMetrics,
    limit: usize,
    page: &mut Page,
) {
    let mut open = Vec::from_iter(&store.open_transactions);
    open.sort_by_key(|(_, written_at)| **written_at);
    let unhealthy = [&census.under_min_isr, &census.under_replicated, &census.reassigning];
    let ids = unhealthy.into_iter().flatten().chain(open.into_iter().map(|(id, _)| id));
    let (mut seen, mut max_lag) = (BTreeSet::new(), 0);
    for id in ids.chain(&store.active) {
        if let Some(partition) = census.image.partition(*id)
            && partition.leader == Some(node.id)
            && let Some(replica) = node.broker().replicas.get(*id)
            && seen.insert(*id)
        {
            let state = replica.state();
            max_lag = lags(&state).map(|(_, lag)| lag).fold(max_lag, i64::max);
            if seen.len() <= limit {
                write_partition(census, partition, &replica, &state, page);
            }
        }
    }
    page.set("max_follower_lag_records", max_lag);
    page.add("left_out", &[&"partitions"], seen.len().saturating_sub(limit));
}

/// A follower's lag is unknown until it has answered this leader.
fn lags(state: &ReplicaState) -> impl Iterator<Item = (i32, i64)> {
    let known = state.followers.iter().filter(|follower| follower.durable_end.is_some());
    known.map(|follower| (follower.broker.get(), follower.lag.max(0)))
}

fn write_partition(
    census: &Census,
    partition: &Partition,
    replica: &Replica,
    state: &ReplicaState,
    page: &mut Page,
) {
    let (topic, index) = (replica.topic(), replica.id().index);
    let labels: &[&dyn Display] = &[topic, &index];
    page.add("partition_replicas", labels, Census::replication_factor(partition));
    page.add("partition_in_sync_replicas", labels, census.in_sync(partition));
    page.add("partition_min_in_sync_replicas", labels, census.image.min_insync(topic, partition));
    for (follower, lag) in lags(state) {
        page.add("partition_follower_lag_records", &[topic, &index, &follower], lag);
    }
    let Some(log) = replica.open_log() else { return };
    let (size, bounds) = (log.size(), log.bounds());
    let unstable = state.high_watermark.get() - state.last_stable.get();
    page.add("partition_last_stable_lag_records", labels, unstable);
    page.add("partition_start_offset", labels, bounds.log_start.get());
    page.add("partition_end_offset", labels, bounds.log_end.get());
    page.add("partition_size_bytes", labels, size.bytes);
    page.add("partition_segments", labels, size.segments);
}
