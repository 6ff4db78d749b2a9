//! Metrics of the cluster and its quorum, as this node sees them.

use std::sync::atomic::Ordering::Relaxed;

use millrace_metadata::Image;
use millrace_model::BrokerId;
use millrace_quorum::Quorum;

use crate::node::Node;
use crate::telemetry::metrics::{Census, Page};

pub(super) fn write(node: &Node, census: &Census, page: &mut Page) {
    let image = &census.image;
    let active = image.brokers().filter(|of| !of.fenced && !census.unreachable.contains(&of.id));
    let imbalanced: usize = image.brokers().map(|of| image.load(of.id).missed).sum();
    page.set("active_brokers", active.count());
    page.set("fenced_brokers", image.brokers().filter(|broker| broker.fenced).count());
    page.set("topics", image.topic_count());
    page.set("partitions", image.partition_count());
    page.set("offline_partitions", census.offline.len());
    page.set("imbalanced_partitions", imbalanced);
    page.set("image_version", image.version().get());
    for (feature, level) in image.features() {
        page.add("feature_level", &[&feature], level);
    }
    if let Some(session) = node.session() {
        let age = node.host.clock.now() - session.metadata_fresh_at();
        page.set("metadata_age_seconds", age.as_secs_f64());
        page.set("broker_state", broker_state(node, image));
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
    page.set("active_controller", u8::from(quorum.is_active()));
    page.set("controller_silence_seconds", quorum.time_since_controller().as_secs());
    page.histogram("controller_queue_seconds", &[], &metrics.decisions.queued);
    page.histogram("controller_decision_seconds", &[], &metrics.decisions.deciding);
    page.histogram("controller_commit_seconds", &[], &metrics.decisions.committing);
    page.set("controller_timeouts", metrics.decisions.timed_out.load(Relaxed));
    page.set("controller_errors", metrics.decisions.invalid.load(Relaxed));
    page.add("quorum_state", &[&metrics.state], 1);
    page.set("quorum_leader", quorum.leader().map_or(-1, BrokerId::get));
    page.set("quorum_vote", metrics.vote.get());
    page.set("quorum_epoch", metrics.epoch);
    page.set("quorum_voters", metrics.voters);
    page.set("quorum_observers", metrics.observers);
    page.set("quorum_log_end_offset", metrics.log_end);
    page.set("quorum_high_watermark", metrics.high_watermark);
    page.set("quorum_applied_offset", metrics.applied);
    page.set("quorum_checkpoint_offset", metrics.checkpoint_end);
    page.set("quorum_checkpoint_bytes", metrics.checkpoint_bytes);
    page.set("quorum_checkpoints_loaded", metrics.checkpoints_loaded);
}
