//! A tier has each batch from its start to its end, as clients know it. No replica's log begins behind the
//! tier's end.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::{ObjectName, PartitionId, Tier, TierId};
use millrace_tier::RemoteSegment;

use super::{Invariant, View};
use crate::bucket::Named;
use crate::workload::tiers::{Batch, Ledger, Log, Tiers, Topic};

/// The check.
pub struct Check {
    tiers: Arc<Tiers>,
    /// The pointers at the last look.
    pointers: BTreeMap<TierId, Tier>,
    /// The remote segments that have been read, by their indexes.
    read: BTreeSet<(TierId, ObjectName)>,
}

impl Check {
    /// Nothing is read yet.
    pub fn new(tiers: Arc<Tiers>) -> Check {
        Check { tiers, pointers: BTreeMap::new(), read: BTreeSet::new() }
    }

    fn check_tier(
        &mut self,
        ledger: &mut Ledger,
        topic: Topic,
        id: PartitionId,
        tier: Tier,
    ) -> Result<(), String> {
        if self.pointers.insert(tier.id, tier) == Some(tier) || tier.is_empty() {
            return Ok(());
        }
        let image = ledger.image.clone().expect("a pointer is from an image");
        let named = Named::of(&self.tiers, &image, id, tier)?.ok_or("a tier has no manifest")?;
        let mut next = tier.start;
        for segment in named.manifest.segments.iter().filter(|segment| segment.end > tier.start) {
            if segment.base > next || (segment.base < next && next > tier.start) {
                return Err(format!("a remote segment begins at {}, not {next}", segment.base));
            }
            next = segment.end;
            if self.read.insert((tier.id, segment.index)) {
                let batches = named.batches(&self.tiers, segment)?;
                check_segment(ledger.log(id.topic, &topic), segment, &batches)?;
                ledger.count("uploads");
            }
        }
        if next == tier.end { Ok(()) } else { Err(format!("the segments end at {next}: {tier:?}")) }
    }
}

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        let tiers = self.tiers.clone();
        let mut ledger = tiers.ledger();
        for (topic, id, tier) in ledger.pointers(&tiers.plan) {
            let checked = self.check_tier(&mut ledger, topic, id, tier);
            findings.extend(checked.err().map(|what| format!("{what}; {}", topic.name)));
        }
        for broker in &view.brokers {
            for (id, state) in &broker.replicas {
                let Some(log) = ledger.logs.get_mut(&id.topic) else { continue };
                let local_start = state.log_start.get();
                if local_start > log.tier_end {
                    findings.push(format!(
                        "a log begins at {local_start}, and its tier ends at {}; {} on broker {}",
                        log.tier_end, log.topic.name, broker.id
                    ));
                }
                log.log_end = log.log_end.max(state.log_end.get());
                let before = log.local_starts.insert(broker.id, local_start);
                if before.is_some_and(|before| before < local_start) {
                    ledger.count("trims");
                }
            }
        }
        findings
    }
}

fn check_segment(log: &mut Log, segment: &RemoteSegment, batches: &[Batch]) -> Result<(), String> {
    let offsets = batches.first().zip(batches.last()).map(|(first, last)| (first.base, last.end));
    // A start within a batch leaves that batch whole.
    if offsets.is_none_or(|(base, end)| base > segment.base.get() || end != segment.end.get()) {
        return Err(format!("a remote segment holds {offsets:?}: {segment:?}"));
    }
    let newest = batches.iter().map(|batch| batch.timestamp).max();
    if newest != Some(segment.max_timestamp.get()) {
        return Err(format!("a remote segment's largest timestamp is {newest:?}: {segment:?}"));
    }
    for batch in batches {
        log.note(batch, segment.index.epoch.get())?;
        log.uploaded.insert(batch.base, (*batch, segment.index.epoch.get()));
    }
    Ok(())
}
