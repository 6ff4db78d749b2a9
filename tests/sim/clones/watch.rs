//! What must hold for the store at all times.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_metadata::Image;
use millrace_model::{Offset, Tier};

use super::clients::OF_CLONE;
use super::invariant::{KEEPS_RECORDS, ONE_OWNER, WRITTEN_ONCE};
use super::{LOOK, partition_in};
use crate::bucket::Named;
use crate::cluster::Cluster;
use crate::trace::event;
use crate::workload::tiers::Tiers;

/// What was seen of the store and of its owner.
pub struct Watch {
    /// Whether the metadata of the running cluster says what the store must have.
    pub follows_owner: bool,
    /// How often the pointer has got a new manifest.
    pub manifests: u64,
    /// The folder of the original in the store.
    pub home: Option<String>,
    tiers: Arc<Tiers>,
    /// The owner's newest metadata.
    image: Option<Arc<Image>>,
    /// The objects of its pointer.
    named: BTreeSet<String>,
    /// The manifest that the run has removed.
    lost: Option<String>,
    /// Each object that the store ever had.
    seen: BTreeMap<String, Bytes>,
    looked: Duration,
}

fn pointer_in(image: &Image) -> Option<Tier> {
    image.tier(partition_in(image)?)
}

impl Watch {
    /// Nothing is seen yet.
    pub fn new(tiers: &Arc<Tiers>) -> Watch {
        Watch {
            follows_owner: true,
            manifests: 0,
            home: None,
            tiers: tiers.clone(),
            image: None,
            named: BTreeSet::new(),
            lost: None,
            seen: BTreeMap::new(),
            looked: Duration::ZERO,
        }
    }

    /// The end of the owner's tier.
    pub fn tier_end(&self) -> i64 {
        self.image.as_deref().and_then(pointer_in).map_or(0, |tier| tier.end.get())
    }

    /// The generation of the claim in the owner's metadata.
    pub fn recorded_generation(&self) -> u64 {
        let owner = self.image.as_ref().and_then(|image| image.store_owner());
        owner.map_or(0, |owner| owner.claim.generation)
    }

    /// The generation of the newest claim in the store.
    pub fn generation(&self) -> u64 {
        let generation =
            |key: &String| key.split_once("/owner/")?.1.split('-').next()?.parse().ok();
        self.tiers.bucket.content().keys().filter_map(generation).max().unwrap_or(0)
    }

    /// Removes the current manifest from the store.
    pub fn lose_manifest(&mut self) {
        self.lost = self.named.iter().find(|key| key.ends_with(".manifest")).cloned();
        event!("the store loses {:?}", self.lost);
        self.lost.iter().for_each(|key| self.tiers.bucket.set_object(key, None));
    }

    /// An operator is about to give the store another owner.
    pub fn forget_owner(&mut self) {
        self.image = None;
        self.named.clear();
    }

    /// Follows each step of time.
    ///
    /// # Errors
    /// The invariant that does not hold.
    pub fn look(&mut self, owner: &Cluster) -> Result<(), String> {
        if self.follows_owner {
            owner.newest_image().map_or(Ok(()), |image| self.follow(image))?;
        }
        if owner.now < self.looked + LOOK {
            return Ok(());
        }
        self.looked = owner.now;
        let objects = self.tiers.bucket.content();
        let mut named = self.named.iter().filter(|key| Some(*key) != self.lost.as_ref());
        if let Some(key) = named.find(|key| !objects.contains_key(*key)) {
            return Err(format!("{ONE_OWNER}: {key} is missing"));
        }
        for (key, content) in objects.into_iter().filter(|(key, _)| !key.contains("/owner/")) {
            match self.seen.get(&key) {
                Some(known) if known.as_ptr() == content.as_ptr() || *known == content => {}
                _ if content.windows(OF_CLONE.len()).any(|bytes| bytes == OF_CLONE) => {
                    return Err(format!("{ONE_OWNER}: {key} has records of the clone"));
                }
                Some(_) => return Err(format!("{WRITTEN_ONCE}: {key}")),
                None => _ = self.seen.insert(key, content),
            }
        }
        self.check_misled_broker(owner)
    }

    fn follow(&mut self, image: Arc<Image>) -> Result<(), String> {
        if self.image.as_ref().is_some_and(|known| known.version() >= image.version()) {
            return Ok(());
        }
        self.home = image.tier_home().map(str::to_owned);
        let before = self.image.replace(image.clone());
        let before = before.as_deref().and_then(pointer_in).and_then(|tier| tier.manifest);
        let Some((id, tier)) = partition_in(&image).zip(pointer_in(&image)) else { return Ok(()) };
        if tier.manifest != before {
            self.manifests += 1;
            let named = Named::of(&self.tiers, &image, id, tier);
            let named = named.map_err(|why| format!("{ONE_OWNER}: {why}"))?;
            self.named = named.iter().flat_map(Named::keys).collect();
        }
        Ok(())
    }

    fn check_misled_broker(&self, owner: &Cluster) -> Result<(), String> {
        let Some(misled) = self.tiers.ledger().misled else { return Ok(()) };
        if !self.tiers.wrong_bucket.content().is_empty() {
            // The broker has a copy of the store, and dropped records while it had the right one.
            return Ok(());
        }
        let node = owner.nodes().into_iter().find(|(id, _)| *id == misled);
        let log = node.and_then(|(_, node)| node.broker().store.log(partition_in(&node.image())?));
        match log.map(|log| log.bounds().log_start).filter(|start| *start > Offset::ZERO) {
            Some(start) => Err(format!("{KEEPS_RECORDS}: broker {misled} begins at {start}")),
            None => Ok(()),
        }
    }
}
