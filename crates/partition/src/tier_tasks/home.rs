//! The cluster's `HOME` in the store (TIER-5).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_metadata::Image;
use millrace_metadata::decide::TierChange;
use millrace_model::set_of;
use millrace_tier::home_for;
use millrace_tier::limits::MAX_PROPOSED_HOMES;

use super::is_first_broker;
use crate::broker::LocalBroker;
use crate::tiers::Tiers;

/// Proposes a `HOME` once a topic has a tier, and again after an operator has had the cluster forget it.
pub(super) async fn establish(node: Arc<LocalBroker>, tiers: Arc<Tiers>) {
    let mut images = node.quorum.images();
    while let Some((home, strays)) = propose(&node, &tiers).await {
        let forgotten = async {
            let _ = images.wait_for(|image| image.tier_home() != Some(&home)).await;
        };
        tokio::select! {
            biased;
            () = forgotten => {}
            () = withdraw(&tiers, &strays) => {}
        }
    }
}

/// Returns the cluster's `HOME`, and the proposals of this broker that have lost, also those before a restart.
async fn propose(node: &LocalBroker, tiers: &Tiers) -> Option<(String, BTreeSet<String>)> {
    let mut images = node.quorum.images();
    let mut proposed = None;
    let mut attempts: u32 = 0;
    let image = loop {
        let is_due = |image: &Arc<Image>| {
            image.tier_home().is_some() || image.tiered_topics().next().is_some()
        };
        let image = images.wait_for(is_due).await.map(|image| Arc::clone(&image)).ok()?;
        if image.tier_home().is_some() {
            break image;
        }
        // The others step in only if the first broker does not succeed.
        let is_turn = is_first_broker(node) || attempts >= 3;
        if is_turn && let Some(own) = own_homes(node, &image).into_iter().next() {
            let home: &String = proposed.get_or_insert(own);
            if tiers.remote.store().write_identity(home).await.is_ok() {
                // The next image shows the outcome, also if the answer is lost.
                let _ = node.quorum.change_tier(TierChange::Home(home.clone())).await;
            }
        }
        let recorded = images.wait_for(|image| image.tier_home().is_some());
        let _ = tokio::time::timeout(tiers.times.pause(attempts), recorded).await;
        attempts = attempts.saturating_add(1);
    };
    let mut strays = set_of(own_homes(node, &image));
    strays.extend(proposed);
    let home = image.tier_home()?.to_owned();
    strays.remove(&home);
    Some((home, strays))
}

/// Deletes the `identity` of each lost proposal, and never returns. It looks for them as often as leaders look for
/// orphans, since a store may carry out the write of a killed broker at any later time.
async fn withdraw(tiers: &Tiers, strays: &BTreeSet<String>) {
    let mut wait = tiers.times.delete_delay;
    while !strays.is_empty() {
        tokio::time::sleep(wait).await;
        for stray in strays {
            while tiers.remote.store().withdraw_identity(stray).await.is_err() {
                tokio::time::sleep(tiers.times.interval).await;
            }
        }
        wait = tiers.times.listing_interval;
    }
    std::future::pending().await
}

/// What this broker would propose, the first for choice.
fn own_homes(node: &LocalBroker, image: &Image) -> Vec<String> {
    let tiered = image.tiered_topics().filter_map(|(topic, _)| image.tier_prefix(topic));
    let prefixes = tiered.chain(image.removed_tiers().map(str::to_owned)).take(MAX_PROPOSED_HOMES);
    prefixes.map(|prefix| home_for(&node.cluster_id, &prefix, node.id)).collect()
}
