//! Metrics of the cluster and its quorum, as this node sees them.

use std::sync::atomic::Ordering::Relaxed;

use millrace_metadata::{Image, feature_names};
use millrace_model::BrokerId;
use millrace_quorum::Quorum;

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Page, PartitionHealth, catalog};

pub(super) fn write(node: &Node, health: &PartitionHealth, page: &mut Page) {
    let image = &health.image;
    let active =
        image.brokers().filter(|broker| !broker.fenced && !health.unreachable.contains(&broker.id));
    let imbalanced: usize = image.brokers().map(|broker| image.load(broker.id).missed).sum();
    page.set(catalog::ACTIVE_BROKERS, active.count());
    page.set(catalog::FENCED_BROKERS, image.brokers().filter(|broker| broker.fenced).count());
    page.set(catalog::TOPICS, image.topic_count());
    page.set(catalog::PARTITIONS, image.partition_count());
    page.set(catalog::OFFLINE_PARTITIONS, health.offline);
    page.set(catalog::IMBALANCED_PARTITIONS, imbalanced);
    let now = node.host.clock.wall().get();
    let oldest = image.open_erasures().first().map(|order| now - order.ordered_at.get());
    page.set(catalog::OPEN_ERASURES, image.open_erasures().len());
    page.set(catalog::OLDEST_OPEN_ERASURE_SECONDS, oldest.unwrap_or(0).max(0) / 1_000);
    page.set(catalog::IMAGE_VERSION, image.version().get());
    let records = (feature_names::RECORDS, image.feature(feature_names::RECORDS));
    for (feature, level) in image.features().chain([records]) {
        page.add(catalog::FEATURE_LEVEL, &[&feature], level);
    }
    if let Some(session) = node.session() {
        let age = node.host.clock.now() - session.metadata_fresh_at();
        page.set(catalog::METADATA_AGE_SECONDS, age.as_secs_f64());
        page.set(catalog::BROKER_STATE, broker_state(node, image));
    }
    write_quorum(&node.quorum, page);
}

/// The numbers of Kafka's enum `BrokerState`.
fn broker_state(node: &Node, image: &Image) -> u8 {
    match image.broker(node.id).filter(|own| own.incarnation == node.incarnation) {
        _ if node.lifecycle.closing.is_cancelled() => 7,
        None => 1,
        Some(own) if own.shutting_down => 6,
        Some(own) if own.fenced => 2,
        Some(_) => 3,
    }
}

fn write_quorum(quorum: &Quorum, page: &mut Page) {
    let metrics = quorum.metrics();
    page.set(catalog::ACTIVE_CONTROLLER, u8::from(quorum.is_active()));
    page.set(catalog::CONTROLLER_SILENCE_SECONDS, quorum.time_since_controller().as_secs());
    page.histogram(catalog::CONTROLLER_QUEUE_SECONDS, &[], &metrics.decisions.queued);
    page.histogram(catalog::CONTROLLER_DECISION_SECONDS, &[], &metrics.decisions.deciding);
    page.histogram(catalog::CONTROLLER_COMMIT_SECONDS, &[], &metrics.decisions.committing);
    page.set(catalog::CONTROLLER_TIMEOUTS, metrics.decisions.timed_out.load(Relaxed));
    page.set(catalog::CONTROLLER_ERRORS, metrics.decisions.invalid.load(Relaxed));
    page.add(catalog::QUORUM_STATE, &[&metrics.state], 1);
    page.set(catalog::QUORUM_LEADER, quorum.leader().map_or(-1, BrokerId::get));
    page.set(catalog::QUORUM_VOTE, metrics.vote.get());
    page.set(catalog::QUORUM_EPOCH, metrics.epoch);
    page.set(catalog::QUORUM_VOTERS, metrics.voters);
    page.set(catalog::QUORUM_OBSERVERS, metrics.observers);
    page.set(catalog::QUORUM_LOG_END_OFFSET, metrics.log_end);
    page.set(catalog::QUORUM_HIGH_WATERMARK, metrics.high_watermark);
    page.set(catalog::QUORUM_APPLIED_OFFSET, metrics.applied);
    page.set(catalog::QUORUM_CHECKPOINT_OFFSET, metrics.checkpoint_end);
    page.set(catalog::QUORUM_CHECKPOINT_BYTES, metrics.checkpoint_bytes);
    page.set(catalog::QUORUM_CHECKPOINTS_LOADED, metrics.checkpoints_loaded);
}
