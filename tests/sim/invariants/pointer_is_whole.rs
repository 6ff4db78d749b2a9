//! All that a pointer's manifest names is in the bucket. A pointer's start and end never go back, and
//! only the current leader gives it a manifest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use millrace_model::{LeaderEpoch, Tier, TierId};

use super::{Invariant, View};
use crate::bucket::Named;
use crate::workload::tiers::Tiers;

/// Between two searches for the objects of a manifest that stays.
const SEARCH: Duration = Duration::from_millis(100);

/// The check.
pub struct Check {
    tiers: Arc<Tiers>,
    seen: BTreeMap<TierId, Seen>,
    searched: Duration,
}

/// A pointer at the last look.
struct Seen {
    tier: Tier,
    leader_epoch: LeaderEpoch,
    keys: Vec<String>,
}

impl Check {
    /// Nothing is seen yet.
    pub fn new(tiers: Arc<Tiers>) -> Check {
        Check { tiers, seen: BTreeMap::new(), searched: Duration::ZERO }
    }
}

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        let mut ledger = self.tiers.ledger();
        let Some(image) = ledger.image.clone() else { return findings };
        let is_due = view.now >= self.searched + SEARCH;
        if is_due {
            self.searched = view.now;
        }
        for (topic, id, tier) in ledger.pointers(&self.tiers.plan) {
            let mut report = |what: String| findings.push(format!("{what}; {}", topic.name));
            let leader_epoch = image.partition(id).expect("it has a pointer").leader_epoch;
            let first = Seen { tier: Tier::new(tier.id), leader_epoch, keys: Vec::new() };
            let is_first = !self.seen.contains_key(&tier.id);
            let seen = self.seen.entry(tier.id).or_insert(first);
            if tier.start < seen.tier.start || tier.end < seen.tier.end || tier.end < tier.start {
                report(format!("a pointer went back: from {:?} to {tier:?}", seen.tier));
            }
            if let Some(name) = tier.manifest.filter(|_| tier.manifest != seen.tier.manifest) {
                ledger.count("manifests");
                if name.epoch < seen.leader_epoch && !is_first {
                    report(format!("a deposed leader committed {name} in epoch {leader_epoch}"));
                }
                match Named::of(&self.tiers, &image, id, tier) {
                    Ok(named) => seen.keys = named.iter().flat_map(Named::keys).collect(),
                    Err(what) => report(what),
                }
            }
            let is_due = is_due || tier.manifest != seen.tier.manifest;
            let mut keys = seen.keys.iter().filter(|_| is_due);
            if let Some(key) = keys.find(|key| self.tiers.bucket.object(key).is_none()) {
                report(format!("{key} is missing"));
            }
            seen.tier = tier;
            seen.leader_epoch = leader_epoch;
        }
        findings
    }
}
