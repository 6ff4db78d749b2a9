//! GetTelemetrySubscriptions (key 71), version 0 (KIP-714).
//!
//! The answer follows from the subscriptions alone, and the broker keeps nothing. So a client may
//! ask at any time, where Kafka throttles it. Unlike Kafka, the broker asks for totals.

use millrace_protocol::compression::Compression;
use millrace_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use millrace_protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// The codecs that a push may use, in the order of preference.
const CODECS: [Compression; 4] =
    [Compression::Zstd, Compression::Lz4, Compression::Gzip, Compression::Snappy];

/// Tells a client which metrics to push, and gives a new client its instance id.
pub async fn handle(
    context: &Context,
    request: GetTelemetrySubscriptionsRequest,
) -> GetTelemetrySubscriptionsResponse {
    let node = &context.node;
    let known = request.client_instance_id;
    let instance = if known.is_zero() { node.host.random.uuid() } else { known };
    let requested = node.client_metrics.requested(&node.image(), &context.caller.client(instance));
    GetTelemetrySubscriptionsResponse {
        client_instance_id: instance,
        subscription_id: requested.id,
        accepted_compression_types: CODECS.map(|codec| codec.id().cast_signed()).to_vec(),
        push_interval_ms: requested.interval_ms,
        telemetry_max_bytes: node.client_metrics.max_bytes,
        delta_temporality: false,
        requested_metrics: requested.prefixes,
        ..Default::default()
    }
}
