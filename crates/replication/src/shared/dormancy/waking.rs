//! Wakes the replicas for which no client waits: those with due maintenance, and those whose
//! followers have another log. A bounded number of them is at work at a time.

use std::sync::Arc;
use std::time::Duration;

use millrace_model::PartitionId;
use tokio::time::Instant;

use super::WakeReason;
use crate::shared::ReplicationContext;

/// Most replicas at work at once, and the same while more replicas are awake than the limit.
const MAX_AT_WORK: usize = 500;
const MAX_AT_WORK_OVER_LIMIT: usize = 50;

/// After this time a replica gives its turn to the next, so that long copies do not stop all others.
const LONGEST_TURN: Duration = Duration::from_secs(10);

/// The time between two looks at the replicas at work.
const PAUSE: Duration = Duration::from_millis(10);

/// Runs until replication stops.
pub(crate) async fn run(shared: Arc<ReplicationContext>) {
    let mut at_work: Vec<(PartitionId, Instant)> = Vec::new();
    let mut last = None;
    loop {
        while shared.dormancy.queue.lock().is_empty() {
            shared.dormancy.queued.notified().await;
        }
        let now = shared.host.clock.now();
        let awake = shared.working_awake();
        let is_over_limit = awake >= shared.settings.max_awake;
        at_work.retain(|(id, since)| {
            let replica = shared.replica(*id).filter(|_| now < *since + LONGEST_TURN);
            replica.is_some_and(|replica| is_over_limit || !replica.is_at_rest())
        });
        let most = if is_over_limit { MAX_AT_WORK_OVER_LIMIT } else { MAX_AT_WORK };
        while at_work.len() < most
            && let Some(id) = take_next(&shared, last)
        {
            last = Some(id);
            if shared.replica(id).is_none() && shared.wake(id, WakeReason::Upkeep).is_some() {
                at_work.push((id, now));
            }
            tokio::task::coop::consume_budget().await;
        }
        tokio::time::sleep(PAUSE).await;
    }
}

/// Takes the queued replica behind `last`. So those that are queued again and again delay no others.
fn take_next(shared: &ReplicationContext, last: Option<PartitionId>) -> Option<PartitionId> {
    let mut queue = shared.dormancy.queue.lock();
    let behind = last.and_then(|last| queue.range(last..).find(|id| **id != last));
    let next = *behind.or_else(|| queue.first())?;
    queue.take(&next)
}
