//! PushTelemetry (key 72), version 0 (KIP-714).
//!
//! Any broker takes a client's push, and shows its gauges and sums on `/metrics`. Histograms are left
//! out. UNKNOWN_SUBSCRIPTION_ID tells the client that the subscriptions have changed.

use millrace_model::{ErrorCode, Uuid};
use millrace_protocol::messages::push_telemetry_request::PushTelemetryRequest;
use millrace_protocol::messages::push_telemetry_response::PushTelemetryResponse;

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Keeps the client's latest metrics.
pub async fn handle(context: &Context, request: PushTelemetryRequest) -> PushTelemetryResponse {
    let error = push(context, request).await.err().unwrap_or(ErrorCode::None);
    PushTelemetryResponse { error_code: error.code(), ..Default::default() }
}

async fn push(context: &Context, request: PushTelemetryRequest) -> Result<(), ErrorCode> {
    if [Uuid::ZERO, Uuid::ONE].contains(&request.client_instance_id) {
        return Err(ErrorCode::InvalidRequest);
    }
    let node = &context.node;
    let client = context.caller.client(request.client_instance_id);
    let requested = node.client_metrics.requested(&node.image(), &client);
    node.client_metrics.push(client, requested, request).await
}
