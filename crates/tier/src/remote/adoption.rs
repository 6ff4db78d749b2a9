//! Finds the manifest with which a store has gone on beyond a pointer (TIER-19).

use std::collections::BTreeSet;
use std::sync::Arc;

use millrace_model::limits::MAX_TIER_TOPIC_BYTES;
use millrace_model::{LeaderEpoch, Offset, Tier};
use millrace_protocol::batch::{BatchHeader, batches};

use super::Remote;
use crate::codec;
use crate::core::epochs::epoch_at;
use crate::error::TierError;
use crate::limits::MAX_DESCRIPTION_BYTES;
use crate::manifest::Manifest;
use crate::names::{Object, TierRef, key_tag, object_key};

impl Remote {
    /// The tier as the newest manifest among the `listed` objects describes it, if that is newer than the one of
    /// `known`. If that manifest lacks objects, an older one with all its objects and the same end comes first. The log start does not lie before the known one.
    ///
    /// # Errors
    /// If the store fails, or this node lacks a master key.
    pub async fn newer_tier(
        &self,
        known: &TierRef,
        listed: &BTreeSet<Object>,
    ) -> Result<Option<(TierRef, Arc<Manifest>)>, TierError> {
        let is_newer =
            |(name, kind): &&Object| kind.is_manifest() && Some(*name) > known.pointer.manifest;
        let mut newest: Option<(TierRef, Arc<Manifest>)> = None;
        for (name, kind) in listed.iter().rev().filter(is_newer) {
            let key = object_key(&known.prefix, *name, *kind);
            let content = self.0.store.read(&key, 0..MAX_DESCRIPTION_BYTES as u64).await;
            let read = content.and_then(|content| {
                let manifest = Manifest::decode(&content, &key, self.0.host.keys.as_ref())?;
                Ok((codec::checksum_of(&content).unwrap_or_default(), manifest))
            });
            let (checksum, manifest) = match read {
                Err(error) if error.is_of_object() => continue,
                read => read?,
            };
            if manifest.id != *name
                || !lies_below(&manifest, &known.prefix)
                || !continues(&manifest, known.pointer)
            {
                continue;
            }
            if newest.as_ref().is_some_and(|(_, newest)| manifest.end < newest.end) {
                break;
            }
            let is_whole = manifest.missing_among(listed) == 0;
            if is_whole || newest.is_none() {
                let pointer = pointer_to(&manifest, checksum, known.pointer);
                newest = Some((TierRef { pointer, ..known.clone() }, Arc::new(manifest)));
            }
            if is_whole {
                break;
            }
        }
        Ok(newest)
    }

    /// The header of the first batch of the tier that ends behind `offset`. `None` if `manifest` lacks that offset.
    pub async fn header_at(
        &self,
        tier: &TierRef,
        manifest: &Manifest,
        offset: Offset,
    ) -> Result<Option<BatchHeader>, TierError> {
        let segment = manifest.segments_from(offset).first().filter(|one| one.base <= offset);
        let Some(segment) = segment else { return Ok(None) };
        let index = self.index(tier, segment).await?;
        let block = index.blocks.partition_point(|block| block.end <= offset);
        let block = self.block(tier, segment, block).await?;
        let mut headers = batches(&block).filter_map(|batch| batch.ok()?.header().ok());
        Ok(headers.find(|header| header.next_offset() > offset))
    }
}

/// Whether `manifest` is of the topic and the partition that `prefix` names.
fn lies_below(manifest: &Manifest, prefix: &str) -> bool {
    prefix.contains(&format!("/{:.MAX_TIER_TOPIC_BYTES$}-", manifest.topic))
        && prefix.ends_with(&format!("/{}/", manifest.partition))
}

/// Whether `manifest` reaches the end of the `known` pointer, and has no record of another leader there.
fn continues(manifest: &Manifest, known: Tier) -> bool {
    let epoch = epoch_at(&manifest.epochs, known.end.plus(-1));
    let is_comparable = !known.is_empty() && ![epoch, known.end_epoch].contains(&LeaderEpoch::NONE);
    manifest.end >= known.end && (!is_comparable || epoch == known.end_epoch)
}

/// A pointer that names `manifest`. A draft that begins with it works out the fields that stay as `known` has them.
fn pointer_to(manifest: &Manifest, checksum: u32, known: Tier) -> Tier {
    let first = manifest.segments.first().map_or(manifest.end, |first| first.base);
    let last_epoch = manifest.epochs.last().map(|(epoch, _)| *epoch);
    let same_epoch = (manifest.end == known.end).then_some(known.end_epoch);
    Tier {
        manifest: Some(manifest.id),
        checksum,
        start: known.start.max(first),
        end: manifest.end,
        end_epoch: same_epoch.or(last_epoch).unwrap_or(LeaderEpoch::NONE),
        key: manifest.master_key.as_deref().map_or(0, key_tag),
        ..known
    }
}
