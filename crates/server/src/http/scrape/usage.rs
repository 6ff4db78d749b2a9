//! Metrics of what each topic, topic policy and user uses.

use millrace_config::broker;
use millrace_metadata::Image;

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::{Page, catalog};
use millrace_data_path::telemetry::sizes::Sizes;

pub(super) fn write(node: &Node, image: &Image, page: &mut Page) {
    let Some(broker) = node.broker.get() else { return };
    let settings = &node.config().settings;
    let max_topics = settings.get(broker::MILLRACE_METRICS_TOPICS);
    let measure = || Sizes::measure(node.id, &broker.partitions, image, max_topics);
    let sizes = node.metrics.sizes.get(&node.host.clock, image.load(node.id).replicas, measure);
    let has_store = broker.partitions.tiers().is_some();
    for (topic, size) in &sizes.topics {
        page.add(catalog::TOPIC_SIZE_BYTES, &[topic], size.local_bytes);
        if has_store {
            page.add(catalog::TOPIC_TIERED_BYTES, &[topic], size.tiered_bytes);
        }
    }
    page.add(catalog::LEFT_OUT, &[&"topic_sizes"], sizes.omitted_topics);
    for (policy, size) in &sizes.policies {
        page.add(catalog::POLICY_SIZE_BYTES, &[policy], size.local_bytes);
        page.add(catalog::POLICY_TIERED_BYTES, &[policy], size.tiered_bytes);
    }
    let users = node.metrics.users.totals();
    let limit: usize = settings.get(broker::MILLRACE_METRICS_USERS);
    for user in users.iter().take(limit) {
        page.add(catalog::USER_WRITTEN_BYTES, &[&user.name], user.written_bytes);
        page.add(catalog::USER_READ_BYTES, &[&user.name], user.read_bytes);
    }
    page.add(catalog::LEFT_OUT, &[&"users"], users.len().saturating_sub(limit));
}
