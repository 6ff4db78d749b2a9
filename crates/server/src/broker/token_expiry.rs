//! Removes expired delegation tokens from the metadata. A login checks the expiry by itself.

use std::sync::Arc;
use std::time::Duration;

use millrace_config::broker;
use millrace_metadata::decide::remove_expired_tokens;

use millrace_data_path::node::Node;

/// The time limit of one removal.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Checks the tokens every `delegation.token.expiry.check.interval.ms`, on the active controller.
pub(crate) async fn run(node: Arc<Node>) {
    let interval = node.config().settings.get(broker::DELEGATION_TOKEN_EXPIRY_CHECK_INTERVAL_MS);
    loop {
        tokio::time::sleep(interval).await;
        let now = node.quorum.confirmed_time();
        let has_expired = || node.image().delegation_tokens().any(|token| token.is_expired(now));
        while node.quorum.is_active() && has_expired() {
            let deadline = node.host.clock.now() + TIMEOUT;
            let removal =
                node.quorum.decide(deadline, move |image, _, _| remove_expired_tokens(image, now));
            // After a failure, the next check of the active controller finds the same tokens.
            let Ok((count, _)) = removal.await else { break };
            tracing::info!(count, "removed expired delegation tokens");
        }
    }
}
