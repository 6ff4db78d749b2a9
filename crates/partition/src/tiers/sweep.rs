//! Finds and deletes the objects that no manifest names (TIER-11).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use millrace_config::broker;
use millrace_host::log_limited;
use millrace_model::{LeaderEpoch, PartitionId, set_of};
use millrace_objects::Listing;
use millrace_tier::core::garbage::{self, Findings};
use millrace_tier::limits::{MAX_DELETIONS_OF_A_ROUND, MAX_GARBAGE};
use millrace_tier::{
    Object, ObjectKind, TierError, TierRef, object_key, parse_key, parse_unfinished,
};

use super::{Change, Tiers, led_epoch, name_of, tier_of};
use crate::broker::LocalBroker;

/// A listing, compared with one image.
struct Judged {
    findings: Findings,
    /// The tier and the epoch, if this broker leads the partition.
    led: Option<(TierRef, LeaderEpoch)>,
}

/// The objects that lie directly below `prefix`, and have names that brokers write.
pub(super) fn objects_in(listing: &Listing, prefix: &str) -> BTreeSet<Object> {
    let names = listing.keys().filter_map(|key| key.strip_prefix(prefix));
    set_of(names.filter(|name| !name.contains('/')).filter_map(parse_key))
}

/// How many whole segments were uploaded after the manifest of `tier`. A new leadership would delete them.
pub(super) fn unlisted_segments(listed: &BTreeSet<Object>, tier: &TierRef) -> usize {
    let newer = listed.iter().filter(|(name, _)| Some(*name) > tier.pointer.manifest);
    newer.filter(|(_, kind)| *kind == ObjectKind::Index).count()
}

impl Tiers {
    /// Has these objects deleted once their readers have had their time.
    pub(crate) fn discard(&self, prefix: &Arc<str>, objects: Vec<Object>) {
        let due = self.clock.now() + self.times.delete_delay;
        let mut garbage = self.garbage.lock();
        let room = MAX_GARBAGE.saturating_sub(garbage.len());
        objects
            .into_iter()
            .take(room)
            .for_each(|object| garbage.add((prefix.clone(), object), due));
    }

    /// Has a tier's prefix listed once late uploads have had their time.
    pub(crate) fn sweep_soon(&self, tier: &TierRef) {
        let due = self.clock.now() + self.times.delete_delay;
        self.sweeps.lock().add((tier.id, tier.prefix.clone()), due);
    }

    /// Lists a prefix, discards its orphans, and reports its missing objects. A manifest that has lost one of its
    /// copies is written anew. Returns false if a running change has left some objects undecided.
    /// The caller has checked the store's identity.
    pub(crate) async fn sweep(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        prefix: &Arc<str>,
    ) -> Result<bool, TierError> {
        let before = node.image().tier(id).and_then(|tier| tier.manifest);
        let listed = self.list(node, id, prefix).await?;
        let Judged { findings, led } = self.judge(node, id, prefix, &listed).await?;
        self.discard(prefix, findings.garbage);
        let Some((tier, epoch)) = led else { return Ok(true) };
        let (lost_copies, missing): (Vec<_>, Vec<_>) =
            findings.missing.into_iter().partition(|(_, kind)| kind.is_manifest());
        let is_listed_manifest = tier.pointer.manifest == before;
        // A later leader may have deleted the objects of an old pointer.
        let is_current = async || {
            node.fresh_image().await.is_some_and(|image| image.tier(id) == Some(tier.pointer))
        };
        if is_listed_manifest && (missing.is_empty() || is_current().await) {
            self.report_missing(node, &tier, &listed, &missing);
        }
        let lacks_copy = is_listed_manifest && !lost_copies.is_empty();
        if findings.undecided.is_empty() && !lacks_copy {
            return Ok(true);
        }
        let Some(_turn) = self.try_turn(id) else { return Ok(false) };
        if lacks_copy && node.image().tier(id) == Some(tier.pointer) {
            Change::begin(node, self, &tier, epoch).await?.commit(node).await?;
        }
        let orphans = self.all_orphans(node, id, prefix, &listed).await?;
        self.discard(prefix, orphans);
        Ok(true)
    }

    /// Waits for this broker's running change of a tier, and deletes the tier's garbage at once. A
    /// former leader may have uploaded records after its successor has erased them.
    pub async fn delete_late_uploads(
        self: &Arc<Self>,
        node: &Arc<LocalBroker>,
        id: PartitionId,
    ) -> Result<(), TierError> {
        let tiers = self.clone();
        let node = node.clone();
        let deleting = Box::pin(async move {
            drop(tiers.turn(id).await);
            let Some(TierRef { prefix, .. }) = tier_of(&node.image(), id) else { return Ok(()) };
            tiers.remote.store().check_identity(&prefix).await?;
            let listed = tiers.list(&node, id, &prefix).await?;
            let garbage = tiers.judge(&node, id, &prefix, &listed).await?.findings.garbage;
            let keys = garbage.into_iter().map(|(name, kind)| object_key(&prefix, name, kind));
            let keys = Vec::from_iter(keys);
            tiers.delete_all(&node, keys).await
        });
        self.tasks.run(deleting).await
    }

    /// The objects below a partition's prefix. Names that no broker writes are left alone.
    /// It deletes the unfinished files that ended changes have left in a folder; they have no readers.
    pub(super) async fn list(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        prefix: &str,
    ) -> Result<BTreeSet<Object>, TierError> {
        let listing = self.remote.store().list(prefix).await?;
        let image = node.image();
        let manifest = image.tier(id).and_then(|tier| tier.manifest);
        let leader_epoch = image.partition(id).map(|partition| partition.leader_epoch);
        let has_ended =
            |(name, _): Object| Some(name) < manifest || Some(name.epoch) < leader_epoch;
        let unfinished = listing.keys().filter(|key| parse_unfinished(key).is_some_and(has_ended));
        let unfinished = Vec::from_iter(unfinished.cloned());
        drop(image);
        self.delete_all(node, unfinished).await?;
        Ok(objects_in(&listing, prefix))
    }

    /// The garbage among the `listed` objects. If some are newer than the manifest, it first commits
    /// a manifest above them. The caller holds the partition's turn.
    pub(super) async fn all_orphans(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        prefix: &str,
        listed: &BTreeSet<Object>,
    ) -> Result<Vec<Object>, TierError> {
        let Judged { findings, led } = self.judge(node, id, prefix, listed).await?;
        let (tier, epoch) = led.ok_or(TierError::Changed)?;
        let Some((newest, _)) = findings.undecided.last() else { return Ok(findings.garbage) };
        self.remote.skip_names_to(*newest);
        Change::begin(node, self, &tier, epoch).await?.commit(node).await?;
        Ok(self.judge(node, id, prefix, listed).await?.findings.garbage)
    }

    async fn judge(
        &self,
        node: &LocalBroker,
        id: PartitionId,
        prefix: &str,
        listed: &BTreeSet<Object>,
    ) -> Result<Judged, TierError> {
        let image = node.image();
        let tier = tier_of(&image, id).filter(|tier| *tier.prefix == *prefix);
        let Some((tier, partition)) = tier.zip(image.partition(id)) else {
            // The prefix came from an earlier image, and the id of a removed tier never returns.
            let garbage = listed.iter().copied().collect();
            return Ok(Judged { findings: Findings { garbage, ..Findings::default() }, led: None });
        };
        let named = self.remote.manifest(&tier).await?.objects();
        let findings =
            garbage::judge(listed, &named, tier.pointer.manifest, partition.leader_epoch);
        Ok(Judged { findings, led: led_epoch(&image, id, node.id).map(|epoch| (tier, epoch)) })
    }

    fn report_missing(
        &self,
        node: &LocalBroker,
        tier: &TierRef,
        listed: &BTreeSet<Object>,
        missing: &[Object],
    ) {
        let health = &self.remote.store().health;
        health.note_listed(tier.id, &|object| listed.contains(object));
        let error =
            |object: &Object| TierError::missing(&object_key(&tier.prefix, object.0, object.1));
        for object in missing {
            health.note_object(tier, *object, Some(&error(object)));
        }
        if let Some(first) = missing.first() {
            let partition = name_of(&node.image(), tier.id);
            log_limited!(error, partition, partition, objects = missing.len(), error = %error(first),
                "the object store lacks objects of a tier");
        }
    }

    /// Like [`Tiers::delete_each`]. It fails if any object is left.
    pub(crate) async fn delete_all(
        &self,
        node: &LocalBroker,
        keys: Vec<String>,
    ) -> Result<(), TierError> {
        self.delete_each(node, keys).await?.into_values().next().map_or(Ok(()), Err)
    }

    /// Deletes objects, several at a time, and returns those that the store refuses to delete. No other function
    /// deletes objects of a tier. The caller has checked the store's identity.
    ///
    /// # Errors
    /// If the cluster does not own the store, or the store is unavailable.
    pub(crate) async fn delete_each(
        &self,
        node: &LocalBroker,
        keys: Vec<String>,
    ) -> Result<BTreeMap<String, TierError>, TierError> {
        let limit: usize =
            node.config().settings.get(broker::REMOTE_LOG_MANAGER_EXPIRATION_THREAD_POOL_SIZE);
        let store = self.remote.store();
        let mut refused = BTreeMap::new();
        for some in keys.chunks(MAX_DELETIONS_OF_A_ROUND) {
            self.check_owner(node).await?;
            let mut waiting = some.iter();
            let mut running = FuturesUnordered::new();
            loop {
                for key in waiting.by_ref().take(limit.max(1) - running.len()) {
                    running.push(async move { (key, store.delete(key).await) });
                }
                match running.next().await {
                    None => break,
                    Some((_, Ok(()))) => {}
                    Some((key, Err(error))) => {
                        // A store that still answers has a fault in this object alone.
                        if matches!(&error, TierError::Store(cause) if cause.is_retriable()) {
                            store.check_identity(key).await?;
                        }
                        refused.insert(key.clone(), error);
                    }
                }
            }
        }
        Ok(refused)
    }
}
