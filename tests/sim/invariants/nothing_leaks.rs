//! Once the faults have ended, the bucket comes to hold only what pointers name. A wrong bucket gets nothing.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::Invariant;
use crate::book::Book;
use crate::bucket::Named;
use crate::cluster::Cluster;
use crate::workload::tiers::Tiers;

/// The check.
pub struct Check(pub Arc<Tiers>);

impl Invariant for Check {
    fn judge(&mut self, _: &Cluster, _: &Book) -> Vec<String> {
        let mut findings = leftovers(&self.0);
        let misplaced = self.0.wrong_bucket.content().into_keys();
        findings.extend(misplaced.map(|key| format!("{key} is in the wrong bucket")));
        findings
    }
}

/// A sentence for each object that no pointer names, and for each removed tier that is not forgotten.
pub fn leftovers(tiers: &Tiers) -> Vec<String> {
    let ledger = tiers.ledger();
    let Some(image) = &ledger.image else { return Vec::new() };
    let mut named = BTreeSet::from_iter(image.tier_home().map(|home| format!("{home}/identity")));
    for (_, id, tier) in ledger.pointers(&tiers.plan) {
        named.extend(Named::of(tiers, image, id, tier).ok().flatten().iter().flat_map(Named::keys));
    }
    let claims = tiers.bucket.content().into_keys().filter(|key| key.contains("/owner/"));
    // The newest claim and its predecessor stay, and a renewal may be under way.
    let generation = |key: &String| key.rsplit(['/', '-']).nth(1)?.parse::<u64>().ok();
    let newest = image.store_owner().map_or(0, |owner| owner.claim.generation);
    let is_recent = |key: &String| generation(key).is_some_and(|own| own + 2 >= newest);
    // A mark stays for as long as the last claim of its hundred generations would.
    let is_recent_mark = |key: &String| {
        let number = key.split_once("/owner/marks/").and_then(|(_, name)| name.parse::<u64>().ok());
        number.is_some_and(|number| (u64::MAX - number) * 100 + 99 + 2 >= newest)
    };
    let stays =
        |key: &String| is_recent(key) || is_recent_mark(key) || key.contains("/owner/broker-");
    named.extend(claims.filter(stays));
    let orphans = tiers.bucket.content().into_keys().filter(|key| !named.contains(key));
    let removed = image.removed_tiers().map(|prefix| format!("{prefix} is still to be emptied"));
    orphans.map(|key| format!("no pointer names {key}")).chain(removed).collect()
}
