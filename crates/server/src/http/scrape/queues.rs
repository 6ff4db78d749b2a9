//! Metrics of share groups: the windows that this broker leads, and the states that it stores.
//!
//! The lag comes from the stored state, so that it is shown while a group has no members.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering::Relaxed;

use millrace_coordinator_runtime::ShareStateMetrics;
use millrace_model::{Offset, PartitionId};
use millrace_queue::Verdict;
use tokio::time::timeout;

use super::coordinators::{ANSWER_TIMEOUT, high_watermarks};
use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Page, catalog};

/// What this broker's state shards have reported for one scrape.
#[derive(Default)]
pub(super) struct Queues {
    all: ShareStateMetrics,
    ends: BTreeMap<PartitionId, Option<Offset>>,
}

impl Queues {
    pub(super) async fn ask(node: &Node, with_names: bool) -> Queues {
        let Some(broker) = node.broker.get() else { return Queues::default() };
        let shards = broker.coordinators.queues.coordinator.collect_metrics();
        let mut all = ShareStateMetrics::default();
        for (_, shard) in timeout(ANSWER_TIMEOUT, shards).await.unwrap_or_default() {
            all.states += shard.states;
            all.archiving = all.archiving.saturating_add(shard.archiving);
            all.progress.extend(shard.progress);
        }
        all.progress.truncate(if with_names { node.config().shown_group_lags } else { 0 });
        let ends =
            high_watermarks(node, all.progress.iter().map(|(_, id, ..)| *id).collect()).await;
        Queues { all, ends }
    }

    pub(super) fn write(&self, node: &Node, page: &mut Page) {
        let Some(broker) = node.broker.get() else { return };
        let queues = &broker.coordinators.queues;
        let counters = &queues.counters;
        page.set(catalog::SHARE_SESSIONS, queues.session_count());
        page.set(catalog::SHARE_PARTITIONS, queues.window_count());
        page.set(catalog::SHARE_DELIVERED_RECORDS, counters.delivered.load(Relaxed));
        for (verdict, count) in Verdict::ALL.iter().zip(&counters.acknowledged) {
            page.add(catalog::SHARE_ACKNOWLEDGED_RECORDS, &[&verdict.name()], count.load(Relaxed));
        }
        page.set(catalog::SHARE_TIMED_OUT_RECORDS, counters.timed_out.load(Relaxed));
        page.set(catalog::SHARE_EXPIRED_RECORDS, counters.expired.load(Relaxed));
        page.set(catalog::SHARE_DEAD_LETTERS, counters.dead_letters.load(Relaxed));
        page.set(catalog::SHARE_PENDING_DEAD_LETTERS, self.all.archiving);
        page.add(catalog::LEFT_OUT, &[&"share_lags"], self.all.states - self.all.progress.len());
        let image = node.image();
        for (group, id, start, finished) in &self.all.progress {
            if let (Some(topic), Some(Some(end))) = (image.topic(id.topic), self.ends.get(id)) {
                let lag = end.get().saturating_sub(start.get()).saturating_sub(*finished).max(0);
                page.add(catalog::SHARE_LAG_RECORDS, &[group, &topic.name, &id.index], lag);
            }
        }
    }
}
