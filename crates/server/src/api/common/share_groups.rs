//! Shared by the APIs of share groups: the wait for a group's order.

use std::time::Duration;

use millrace_coordinator::group::share::ListSharePartitions;
use millrace_model::ErrorCode;

use super::groups::ask;
use crate::api::Context;

/// Waits until a group of this broker has no order for its state shard.
///
/// # Errors
/// Those of the coordinator; COORDINATOR_NOT_AVAILABLE after `limit`. The order stays then.
pub async fn wait_for_order(
    context: &Context,
    group: &str,
    limit: Duration,
) -> Result<(), ErrorCode> {
    let queues = &context.node.broker().coordinators.queues;
    let deadline = context.node.host.clock.now() + limit;
    loop {
        let completed = queues.order_completed.notified();
        if ask(context, ListSharePartitions(group.to_owned())).await?.ordered.is_empty() {
            return Ok(());
        }
        let waited = tokio::time::timeout_at(deadline, completed).await;
        waited.map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    }
}

/// Waits until the state shard has committed what an administrator has asked for.
///
/// # Errors
/// Those of [`wait_for_order`], after `share.coordinator.write.timeout.ms`.
pub async fn wait_until_done(context: &Context, group: &str) -> Result<(), ErrorCode> {
    let limit = context.node.broker().coordinators.queues.write_timeout();
    wait_for_order(context, group, limit).await
}
