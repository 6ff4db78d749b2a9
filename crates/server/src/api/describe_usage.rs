//! DescribeUsage (key 10009), version 0; Millrace's own. Each broker answers for itself, and the client adds them up.
//!
//! - `Brokers` are all brokers that have replicas. The sums are incomplete unless each of them has answered.
//! - `Topics` are those with bytes on this broker, the largest first, and `OmittedTopics` counts the ones that did not
//!   fit. Tiered bytes are reported by the partition's leader.
//! - `Users` have the bytes of batches since `CountedSinceMs`, which is the start of this broker.

use millrace_data_path::telemetry::sizes::Sizes;
use millrace_metadata::Refusal;
use millrace_model::limits::MAX_ARRAY_ELEMENTS;
use millrace_protocol::messages::describe_usage_request::DescribeUsageRequest;
use millrace_protocol::messages::describe_usage_response::{
    DescribeUsageResponse, PolicyUsage, TopicUsage, UserUsage,
};

use super::{Context, broker_numbers};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Reports what topics, policies and users use of this broker. It wakes no replica.
pub async fn handle(context: &Context, _request: DescribeUsageRequest) -> DescribeUsageResponse {
    let node = context.node.clone();
    // Each request visits all replicas, so requests and scrapes take turns.
    let turn = node.metrics.scrape_turn.clone().lock_owned().await;
    let describe = move || {
        let _turn = turn;
        let image = node.image();
        let sizes =
            Sizes::measure(node.id, &node.broker().partitions, &image, MAX_ARRAY_ELEMENTS as usize);
        let topics = sizes.topics.into_iter().map(|(name, size)| TopicUsage {
            name,
            local_bytes: size.local_bytes as i64,
            tiered_bytes: size.tiered_bytes as i64,
            ..Default::default()
        });
        let policies = sizes.policies.into_iter().map(|(name, size)| PolicyUsage {
            name,
            local_bytes: size.local_bytes as i64,
            tiered_bytes: size.tiered_bytes as i64,
            ..Default::default()
        });
        let users = node.metrics.users.totals().into_iter().map(|user| UserUsage {
            name: user.name,
            written_bytes: user.written_bytes as i64,
            read_bytes: user.read_bytes as i64,
            ..Default::default()
        });
        DescribeUsageResponse {
            error_message: None,
            brokers: broker_numbers(&Vec::from_iter(image.hosts())),
            omitted_topics: sizes.omitted_topics as i32,
            topics: topics.collect(),
            policies: policies.collect(),
            counted_since_ms: node.started_at.get(),
            users: users.collect(),
            ..Default::default()
        }
    };
    context.node.host.service.blocking(describe).await
}

/// The response to a request that failed.
pub fn refuse(_request: &DescribeUsageRequest, why: Refusal) -> DescribeUsageResponse {
    let error_code = why.code.code();
    DescribeUsageResponse { error_code, error_message: why.message, ..Default::default() }
}
