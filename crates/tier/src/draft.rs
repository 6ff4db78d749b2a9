//! One change of a tier, up to the request that moves its pointer (TIER-3).
//!
//! A draft begins with the committed manifest, less the segments before the log start. It only adds
//! objects. If it is dropped, or the controller refuses it, they are orphans for TIER-11.

mod rewrite;
mod upload;
mod writer;

use std::sync::Arc;

use millrace_host::encryption::Key;
use millrace_model::{LeaderEpoch, ObjectName, Tier, Timestamp};

use crate::core::epochs;
use crate::error::TierError;
use crate::limits::MAX_DESCRIPTION_BYTES;
use crate::manifest::{Manifest, PROGRESS};
use crate::names::{Object, ObjectKind, TierRef, key_tag, object_key};
use crate::remote::Remote;
use crate::seal::Seal;
pub use rewrite::{BatchFilter, Rewritten};
pub use upload::Source;

/// What a manifest says of its topic, so that the store alone describes it.
#[derive(Clone, Debug, Default)]
pub struct TopicFacts {
    /// The topic's name.
    pub name: String,
    /// How many partitions it has.
    pub partition_count: i32,
    /// Its own settings.
    pub settings: Vec<(String, String)>,
}

/// A change whose objects are being written.
pub struct Draft {
    remote: Remote,
    before: TierRef,
    replaced: Arc<Manifest>,
    epoch: LeaderEpoch,
    manifest: Manifest,
    pointer: Tier,
}

/// A change whose objects are all in the store.
pub struct Prepared {
    /// The pointer to ask the controller for.
    pub pointer: Tier,
    /// The manifest that it names.
    pub manifest: Arc<Manifest>,
    /// The objects that are garbage once the pointer has moved.
    pub replaced: Vec<Object>,
}

impl Draft {
    /// Begins a change by the leader of `epoch`.
    ///
    /// # Errors
    /// If the store is not the cluster's, or the current manifest cannot be read.
    pub async fn begin(
        remote: &Remote,
        tier: &TierRef,
        epoch: LeaderEpoch,
        topic: TopicFacts,
    ) -> Result<Draft, TierError> {
        remote.store().check_identity(&tier.prefix).await?;
        let replaced = match remote.manifest(tier).await {
            // An empty tier needs nothing of its manifest. So deleting its records gets past a loss.
            Err(error) if error.is_of_object() && tier.pointer.is_empty() => {
                Manifest::none().into()
            }
            read => read?,
        };
        let start = tier.pointer.start;
        let mut manifest = Manifest {
            topic: topic.name,
            partition: tier.id.index,
            partition_count: topic.partition_count,
            settings: topic.settings,
            end: tier.pointer.end,
            ..Manifest::none()
        };
        if !tier.pointer.is_empty() {
            manifest.segments = replaced.segments_from(start).to_vec();
            let progress = replaced.settings.iter().filter(|(name, _)| name.starts_with(PROGRESS));
            manifest.settings.extend(progress.cloned());
            manifest.epochs.clone_from(&replaced.epochs);
            manifest.snapshot.clone_from(&replaced.snapshot);
            epochs::trim(&mut manifest.epochs, start);
        }
        let pointer = Tier { cleaned: start, ..tier.pointer };
        Ok(Draft {
            remote: remote.clone(),
            before: tier.clone(),
            replaced,
            epoch,
            manifest,
            pointer,
        })
    }

    /// Drops the segments behind the end of the `earlier` pointer, since the leader's log has other records there.
    ///
    /// # Errors
    /// If no segment ends there, or the producers cannot be read or written.
    pub async fn cut_back_to(&mut self, earlier: Tier, log: &dyn Source) -> Result<(), TierError> {
        let end = earlier.end;
        let manifest = &mut self.manifest;
        let is_within = manifest.segments.iter().any(|one| one.base < end && end < one.end);
        if is_within && self.pointer.start < end {
            return Err(TierError::Local(format!("no segment of the tier ends at offset {end}")));
        }
        manifest.segments.retain(|segment| segment.end <= end);
        manifest.epochs.retain(|(_, first)| *first < end);
        manifest.end = end;
        manifest.snapshot = None;
        let start = self.pointer.start.min(end);
        self.pointer = Tier { start, cleaned: start, end_epoch: earlier.end_epoch, ..self.pointer };
        if self.manifest.segments.is_empty() { Ok(()) } else { self.upload_snapshot(log).await }
    }

    /// Writes both copies of the manifest, under the current master key.
    ///
    /// # Errors
    /// If the store fails, or has been exchanged since the draft began.
    pub async fn finish(mut self) -> Result<Prepared, TierError> {
        let name = self.next_name();
        self.manifest.id = name;
        self.manifest.hide_checksums();
        let (content, checksum) = self.manifest.encode(self.remote.0.host.keys.as_ref());
        self.put_description((name, ObjectKind::Spare), content.clone()).await?;
        self.put_description((name, ObjectKind::Manifest), content).await?;
        self.remote.store().check_identity(&self.before.prefix).await?;
        let Draft { manifest, replaced, pointer, .. } = self;
        let pointer = Tier {
            manifest: Some(name),
            checksum,
            end: manifest.end,
            bytes: manifest.segments.iter().map(|segment| segment.bytes).sum(),
            expires_from: manifest.segments.first().map_or(Timestamp::NONE, |one| one.expires_from),
            key: manifest.master_key.as_deref().map_or(0, key_tag),
            ..pointer
        };
        let replaced = replaced.objects().difference(&manifest.objects()).copied().collect();
        Ok(Prepared { pointer, manifest: Arc::new(manifest), replaced })
    }

    fn next_name(&self) -> ObjectName {
        self.remote.next_name(&self.before, self.epoch)
    }

    /// A new key, if the node has master keys.
    fn new_seal(&self) -> Seal {
        let host = &self.remote.0.host;
        if host.keys.is_some() { Seal::Sealed(Key::random(&host.random)) } else { Seal::Plain }
    }

    async fn put(&self, (name, kind): Object, content: Vec<u8>) -> Result<(), TierError> {
        self.remote.store().put(&object_key(&self.before.prefix, name, kind), content.into()).await
    }

    /// Writes an object that is read whole, and returns its size.
    async fn put_description(&self, object: Object, content: Vec<u8>) -> Result<u32, TierError> {
        let bytes = content.len();
        if bytes > MAX_DESCRIPTION_BYTES {
            let key = object_key(&self.before.prefix, object.0, object.1);
            return Err(TierError::Local(format!(
                "the object {key} would have {bytes} bytes, above the limit of \
                 {MAX_DESCRIPTION_BYTES}; raise the topic's segment.bytes, or lower its retention"
            )));
        }
        self.put(object, content).await.map(|()| bytes as u32)
    }
}
