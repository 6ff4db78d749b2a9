//! Puts replicas to sleep that were not used for the idle time, or that exceed the limit (REPL-17).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::future::join_all;
use millrace_model::{PartitionEpoch, PartitionId};
use millrace_storage::Log;

use super::early_sleep::{self, EarlySleep};
use crate::core::ActiveTime;
use crate::replica::{Actions, Replica};
use crate::shared::ReplicationContext;

/// The bounds of the time between two looks at the awake replicas.
const SHORTEST_PAUSE: Duration = Duration::from_millis(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(1);

/// Most logs that close at once. They share their syncs.
const MAX_CLOSING: usize = 512;

/// The delay before the store is asked again for a log that has work left, such as compaction.
const RETRY: Duration = Duration::from_secs(5);

/// Runs until replication stops.
pub(crate) async fn run(shared: Arc<ReplicationContext>) {
    let pause = shared.settings.idle.map_or(LONGEST_PAUSE, |idle| idle / 4);
    let mut early = EarlySleep::default();
    loop {
        tokio::time::sleep(pause.clamp(SHORTEST_PAUSE, LONGEST_PAUSE)).await;
        shared.forget_settled_additions();
        if let Some(idle) = shared.settings.idle.filter(|_| shared.dormancy.is_allowed()) {
            put_to_sleep(&shared, idle, &mut early).await;
        }
    }
}

async fn put_to_sleep(shared: &Arc<ReplicationContext>, idle: Duration, early: &mut EarlySleep) {
    let now = shared.uptime();
    early.forget_dormant(now, |id| shared.shard(id).read().awake.contains_key(&id));
    let most = shared.settings.max_awake;
    let under_replicated =
        shared.dormancy.placement().map_or(0, |all| all.under_replicated_count());
    let many = early_sleep::threshold(most, under_replicated);
    let is_due = |early: &EarlySleep, awake: usize, id, until: ActiveTime| {
        until <= now || awake > most || (awake > many && early.allows(id, until - now, idle))
    };
    let mut awake = shared.working_awake();
    let mut unused = unused(shared, now, idle, |id, until| is_due(early, awake, id, until));
    unused.sort_unstable();
    let mut closing = Vec::new();
    for (until, id) in unused {
        if is_due(early, awake, id, until)
            && let Some(log) = idle_log(shared, id)
        {
            if until > now && awake <= most {
                early.note(id, until);
            }
            awake = awake.saturating_sub(1);
            closing.push(close(shared, log, idle));
        }
        if closing.len() == MAX_CLOSING {
            join_all(std::mem::take(&mut closing)).await;
        }
        tokio::task::coop::consume_budget().await;
    }
    join_all(closing).await;
}

/// The due replicas that were not used since the last look, each with the end of its idle time.
fn unused(
    shared: &ReplicationContext,
    now: ActiveTime,
    idle: Duration,
    is_due: impl Fn(PartitionId, ActiveTime) -> bool,
) -> Vec<(ActiveTime, PartitionId)> {
    let mut unused = Vec::new();
    for shard in &shared.shards {
        unused.extend(shard.read().awake.iter().filter_map(|(id, replica)| {
            let until = replica.usage.awake_until(now, idle)?;
            is_due(*id, until).then_some((until, *id))
        }));
    }
    unused
}

/// The log of a replica that may fall asleep.
fn idle_log(shared: &ReplicationContext, id: PartitionId) -> Option<Arc<Log>> {
    let shard = shared.shard(id).read();
    let replica = shard.awake.get(&id)?;
    let newest = newest_epoch(shared, replica)?;
    replica.idle_log(&replica.lock(), newest).cloned()
}

/// The partition epoch in the newest image, if that lets the replica sleep.
fn newest_epoch(shared: &ReplicationContext, replica: &Replica) -> Option<PartitionEpoch> {
    let placement = shared.dormancy.placement()?;
    let placed = placement.placed(replica.id())?;
    // If its directory fails, only the controller's record tells that a dormant replica is lost.
    let is_recorded = placed.directory == Some(replica.open_log()?.directory_id());
    (is_recorded && !placed.stays_awake).then_some(placed.partition_epoch)
}

/// Syncs a log, which stays usable meanwhile. Then its replica falls asleep, unless it was used.
async fn close(shared: &Arc<ReplicationContext>, log: Arc<Log>, idle: Duration) {
    let id = log.id();
    match shared.store.prepare_sleep(&log).await {
        Ok(()) => _ = fall_asleep(shared, id),
        Err(refusal) => {
            tracing::trace!(partition = %id, %refusal, "a replica stays awake");
            if let Some(replica) = shared.replica(id) {
                replica.usage.postpone(shared.uptime() + idle.min(RETRY));
            }
        }
    }
}

fn fall_asleep(shared: &Arc<ReplicationContext>, id: PartitionId) -> Option<()> {
    let mut actions = Actions::default();
    let mut shard = shared.shard(id).write();
    let replica = shard.awake.get(&id)?;
    let rounds = replica.fall_asleep(newest_epoch(shared, replica)?, &mut actions)?;
    shared.dormancy.rounds.fetch_max(rounds, Ordering::Relaxed);
    shared.dormancy.awake.fetch_sub(1, Ordering::Relaxed);
    shard.awake.remove(&id);
    drop(shard);
    shared.traffic.lock().replica_sleeps(id.topic, shared.host.clock.now());
    actions.run(shared);
    Some(())
}
