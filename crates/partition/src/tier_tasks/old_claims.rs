//! The work on claims that grows with their number. It has its own tasks, so that no renewal and no command waits
//! for it (TIER-24 and TIER-25).

use std::sync::Arc;

use crate::broker::LocalBroker;
use crate::tiers::Tiers;

/// Deletes some old claims after each claim that this broker writes.
pub(super) async fn delete(tiers: Arc<Tiers>) {
    let mut written = tiers.ownership.written.subscribe();
    while written.changed().await.is_ok() {
        let last = written.borrow_and_update().clone();
        if let Some((home, claim)) = last {
            tiers.remote.store().delete_old_claims(&home, claim).await;
        }
    }
}

/// Lists all claims when the broker starts or gets another `HOME`, and then as often as leaders look for orphans.
pub(super) async fn review(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let mut images = node.quorum.images();
    loop {
        let home = node.image().tier_home().map(str::to_owned);
        let mut pause = tiers.times.listing_interval;
        if let Some(home) = &home
            && tiers.remote.store().review_claims(home).await.is_err()
        {
            pause = tiers.times.renewal;
        }
        let moved = images.wait_for(|image| image.tier_home() != home.as_deref());
        if let Ok(Err(_)) = tokio::time::timeout(pause, moved).await {
            return;
        }
    }
}
