//! What a pointer names in the simulated bucket, read past all faults.

use millrace_metadata::Image;
use millrace_model::{PartitionId, Tier};
use millrace_tier::{Manifest, ObjectKind, RemoteSegment, object_key, read_segment};

use crate::workload::tiers::{Batch, Tiers};

/// The manifest of one pointer.
pub struct Named {
    prefix: String,
    /// The manifest's content.
    pub manifest: Manifest,
}

impl Named {
    /// Reads the manifest of a pointer of this image, if it has one.
    ///
    /// # Errors
    /// If the manifest is missing or damaged.
    pub fn of(
        tiers: &Tiers,
        image: &Image,
        id: PartitionId,
        tier: Tier,
    ) -> Result<Option<Named>, String> {
        let Some(name) = tier.manifest else { return Ok(None) };
        let home = image.tier_home().ok_or("a pointer names a manifest without a home")?;
        let topic = image.tier_prefix(id.topic).ok_or("a pointer's topic has no prefix")?;
        let prefix = format!("{home}/{topic}/{}/", id.index);
        let key = object_key(&prefix, name, ObjectKind::Manifest);
        let content = tiers.bucket.object(&key).ok_or_else(|| format!("{key} is missing"))?;
        let manifest = Manifest::decode(&content, &key, tiers.keys.as_ref());
        Ok(Some(Named { prefix, manifest: manifest.map_err(|error| error.to_string())? }))
    }

    /// The keys of the manifest and of all that it names.
    pub fn keys(&self) -> Vec<String> {
        let objects = self.manifest.objects().into_iter();
        objects.map(|(name, kind)| object_key(&self.prefix, name, kind)).collect()
    }

    /// The batches of one of its segments.
    ///
    /// # Errors
    /// If an object is missing or damaged.
    pub fn batches(&self, tiers: &Tiers, segment: &RemoteSegment) -> Result<Vec<Batch>, String> {
        let read = read_segment(&self.prefix, segment, &|key| tiers.bucket.object(key));
        Batch::parse(&read.map_err(|error| error.to_string())?.1.concat())
    }
}
