//! When a broker asks clients for their metrics (KIP-714).

use millrace_protocol::messages::api_versions_request::ApiVersionsRequest;
use millrace_protocol::messages::api_versions_response::ApiVersionsResponse;
use millrace_protocol::messages::get_telemetry_subscriptions_request::GetTelemetrySubscriptionsRequest;
use millrace_protocol::messages::get_telemetry_subscriptions_response::GetTelemetrySubscriptionsResponse;

use crate::configs::alter;
use crate::support::node::TestNode;
use crate::support::wire::Wire;

const CLIENT_METRICS: i8 = 16;
const SET: i8 = 0;
const DELETE: i8 = 1;

async fn is_asked(wire: &mut Wire) -> bool {
    let versions: ApiVersionsResponse = wire.ask(0, &ApiVersionsRequest::default()).await;
    let listed = versions.api_keys.iter().filter(|api| [71, 72].contains(&api.api_key)).count();
    let asked: GetTelemetrySubscriptionsResponse =
        wire.ask(0, &GetTelemetrySubscriptionsRequest::default()).await;
    assert!(!asked.client_instance_id.is_zero());
    assert_eq!(listed, 2 * asked.requested_metrics.len());
    listed > 0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_with_a_subscription_and_a_place_to_show_them() {
    for properties in ["millrace.http.listener=127.0.0.1:0", ""] {
        let node = TestNode::start(properties).await;
        let mut wire = node.connect().await;
        for (setting, words, is_subscribed) in [
            (("match", SET, Some("rack=a")), "Illegal client matching pattern: rack=a", false),
            (("metrics", SET, Some("*")), "", true),
            (("metrics", DELETE, None), "", false),
        ] {
            let answer = alter(&mut wire, false, &[(CLIENT_METRICS, "all", &[setting])]).await;
            assert!(answer[0].contains(words), "{answer:?}");
            assert_eq!(is_asked(&mut wire).await, is_subscribed && !properties.is_empty());
        }
    }
}
