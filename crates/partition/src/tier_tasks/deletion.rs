//! Deletes garbage, lists prefixes for orphans (TIER-11), and empties removed tiers (TIER-12). The
//! store's health keeps the failures, and the next round repeats what has failed.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use millrace_config::broker;
use millrace_metadata::decide::TierChange;
use millrace_model::{PartitionId, set_of};
use millrace_tier::limits::MAX_DELETIONS_OF_A_ROUND;
use millrace_tier::{TierError, object_key};
use tokio::time::Instant;

use super::is_first_broker;
use crate::broker::LocalBroker;
use crate::tiers::{Tiers, led_epoch, tier_of};

/// Works in rounds of bounded size, so that neither many listings nor many deletions hold up the other.
pub(super) async fn collect_garbage(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    loop {
        let now = node.host.clock.now();
        let garbage = tiers.garbage.lock().next_due();
        let sweep = tiers.sweeps.lock().next_due();
        let is_due = garbage.into_iter().chain(sweep).any(|due| due <= now);
        if !is_due || round(&node, &tiers, now).await.is_err() {
            tokio::time::sleep(tiers.times.interval).await;
        }
    }
}

async fn round(node: &LocalBroker, tiers: &Tiers, now: Instant) -> Result<(), TierError> {
    let home = node.image().tier_home().map(str::to_owned).ok_or(TierError::Changed)?;
    tiers.remote.store().check_identity(&home).await?;
    tiers.check_owner(node).await?;
    let limit: usize =
        node.config().settings.get(broker::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE);
    let due = tiers.sweeps.lock().take(now, limit);
    let sweeps = Vec::from_iter(due.into_iter().map(|(id, prefix)| sweep(node, tiers, id, prefix)));
    join_all(sweeps).await;
    let garbage = tiers.garbage.lock().take(now, MAX_DELETIONS_OF_A_ROUND);
    let keys = garbage.iter().map(|(prefix, (name, kind))| object_key(prefix, *name, *kind));
    let keys = Vec::from_iter(keys);
    let refused = tiers.delete_each(node, keys.clone()).await;
    // An object that the store refuses to delete must not hold up the others.
    let later = now + tiers.times.delete_delay.max(tiers.times.interval);
    let mut waiting = tiers.garbage.lock();
    for (object, key) in garbage.into_iter().zip(&keys) {
        match &refused {
            Ok(refused) if refused.contains_key(key) => waiting.add(object, later),
            Ok(_) => {}
            Err(_) => waiting.add(object, now),
        }
    }
    refused.map(drop)
}

/// Sweeps a prefix, and lists it for its next sweep.
async fn sweep(node: &LocalBroker, tiers: &Tiers, id: PartitionId, prefix: Arc<str>) {
    let is_done = tiers.sweep(node, id, &prefix).await == Ok(true);
    let image = node.image();
    let leads = led_epoch(&image, id, node.id).is_some()
        && tier_of(&image, id).is_some_and(|tier| tier.prefix == prefix);
    let times = &tiers.times;
    let wait = match (is_done, leads) {
        (true, false) => return,
        (true, true) => times.listing_interval,
        (false, _) => times.delete_delay.min(times.listing_interval).max(times.interval),
    };
    tiers.sweeps.lock().add((id, prefix), node.host.clock.now() + wait);
}

/// What this broker has done about a removed tier.
#[derive(Clone, Copy)]
enum Removal {
    Seen(Instant),
    Emptied(Instant),
}

/// The first broker empties a prefix twice. If it does not get done, the others step in.
pub(super) async fn empty_removed_tiers(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let times = tiers.times;
    let clock = &node.host.clock;
    let mut removals: BTreeMap<String, Removal> = BTreeMap::new();
    loop {
        let image = node.image();
        let removed = set_of(image.removed_tiers().map(str::to_owned));
        let home = image.tier_home().unwrap_or_default().to_owned();
        removals.retain(|prefix, _| removed.contains(prefix));
        drop(image);
        for prefix in removed {
            let now = clock.now();
            let removal = *removals.entry(prefix.clone()).or_insert(Removal::Seen(now));
            let is_due = match removal {
                Removal::Seen(at) => {
                    is_first_broker(&node)
                        || now - at >= (times.removal_repeat + times.interval) * 4
                }
                Removal::Emptied(at) => now - at >= times.removal_repeat,
            };
            if !is_due || empty(&node, &tiers, &format!("{home}/{prefix}/")).await.is_err() {
                continue;
            }
            match removal {
                Removal::Seen(_) => _ = removals.insert(prefix, Removal::Emptied(clock.now())),
                // Without an answer the record may stay. The next round then asks again.
                Removal::Emptied(_) => {
                    _ = node.quorum.change_tier(TierChange::Forget(prefix)).await
                }
            }
        }
        tokio::time::sleep(times.interval).await;
    }
}

async fn empty(node: &LocalBroker, tiers: &Tiers, prefix: &str) -> Result<(), TierError> {
    let store = tiers.remote.store();
    store.check_identity(prefix).await?;
    let keys = Vec::from_iter(store.list(prefix).await?.into_keys());
    let objects = keys.len();
    tiers.delete_all(node, keys).await?;
    if objects > 0 {
        tracing::info!(prefix, objects, "deleted the objects of a removed tier");
    }
    Ok(())
}
