//! Reads tiers through the cache. A fetch only looks into it (`read`); other readers wait (`wait`).

mod adoption;
mod by_key;
mod download;
mod gate;
mod read;
mod search;
mod wait;

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::{Host, Mutex};
use millrace_model::{LeaderEpoch, ObjectName, PartitionId, Planted};
use millrace_objects::Objects;

use crate::cache::{Cache, Item, State, Value};
use crate::core::prefetch::Readers;
use crate::manifest::Manifest;
use crate::names::{ObjectKind, TierRef};
use crate::store::Store;
pub use by_key::ReadFilter;
pub use download::Pending;
use gate::Gate;
pub use read::{ColdRead, ColdRequest};

/// The settings that do not change while a broker runs.
#[derive(Clone, Copy, Debug)]
pub struct Options {
    /// The size of the cache.
    pub cache_bytes: usize,
    /// A part ends with the block that takes it to this size.
    pub part_bytes: usize,
    /// A block has at most so many bytes, or one batch.
    pub block_bytes: usize,
    /// The pause before a failed download is repeated.
    pub retry_pause: Duration,
    /// For how long a download may fail before a fetch is told.
    pub patience: Duration,
}

/// A broker's store and its cache; cheap to clone.
#[derive(Clone)]
pub struct Remote(pub(crate) Arc<Shared>);

pub(crate) struct Shared {
    pub(crate) host: Host,
    pub(crate) options: Options,
    pub(crate) store: Store,
    cache: Mutex<Cache>,
    readers: Mutex<Readers>,
    misses: Gate,
    prefetches: Gate,
    /// The `N` of the next object. One counter serves all partitions, so an idle one needs no state.
    next_number: AtomicU64,
}

impl Remote {
    /// Downloads run on `host.tasks`, one at a time until [`Remote::set_limits`] is called.
    pub fn new(host: Host, objects: Arc<dyn Objects>, options: Options) -> Remote {
        Remote(Arc::new(Shared {
            store: Store::new(objects, &host.clock),
            host,
            options,
            cache: Mutex::new(Cache::new(options.cache_bytes)),
            readers: Mutex::default(),
            misses: Gate::default(),
            prefetches: Gate::default(),
            next_number: AtomicU64::new(1),
        }))
    }

    /// The store, past the cache.
    pub fn store(&self) -> &Store {
        &self.0.store
    }

    /// Sets how many downloads run at a time, and the bytes a second in each direction.
    pub fn set_limits(&self, downloads: usize, copy_rate: u64, fetch_rate: u64) {
        self.0.misses.set_limit(downloads);
        self.0.prefetches.set_limit(downloads);
        self.0.store.copy_rate.set(copy_rate);
        self.0.store.fetch_rate.set(fetch_rate);
    }

    /// The memory that the cache uses or has reserved.
    pub fn cached_bytes(&self) -> usize {
        self.0.cache.lock().used_bytes()
    }

    /// The tier's manifest, if it is in the cache. It starts no download.
    pub fn cached_manifest(&self, tier: &TierRef) -> Option<Arc<Manifest>> {
        let item = Item::of(tier, tier.pointer.manifest?, ObjectKind::Manifest, 0);
        match self.0.cache.lock().state(&item, self.0.host.clock.now())? {
            State::Ready(Value::Manifest(manifest)) => Some(manifest.clone()),
            _ => None,
        }
    }

    /// Drops all that is cached of a partition, and what its running downloads will bring.
    pub fn forget(&self, id: PartitionId) {
        self.0.cache.lock().forget(id);
    }

    /// Caches the `manifest` that the controller has accepted in place of that of `before`.
    pub fn committed(&self, before: &TierRef, manifest: Arc<Manifest>) {
        self.0.store.health.note_manifest(before.id, &manifest);
        let item = |name| Item::of(before, name, ObjectKind::Manifest, 0);
        let mut cache = self.0.cache.lock();
        if let Some(replaced) = before.pointer.manifest {
            cache.remove_item(&item(replaced));
        }
        cache.offer(item(manifest.id), manifest, self.0.host.clock.now());
    }

    /// Makes all later names of that epoch greater than `name`.
    pub fn skip_names_to(&self, name: ObjectName) {
        // A foreign object must not use up the numbers.
        let number = name.number.min(u64::MAX / 2);
        self.0.next_number.fetch_max(number + 1, Ordering::Relaxed);
    }

    /// A name that no object of this leadership has had, and that lies above the tier's manifest.
    pub(crate) fn next_name(&self, tier: &TierRef, epoch: LeaderEpoch) -> ObjectName {
        let mut manifest = tier.pointer.manifest.filter(|manifest| manifest.epoch == epoch);
        if Planted::NamesRepeat.is_here() {
            manifest = None;
        }
        if let Some(manifest) = manifest {
            self.0.next_number.fetch_max(manifest.number + 1, Ordering::Relaxed);
        }
        ObjectName { epoch, number: self.0.next_number.fetch_add(1, Ordering::Relaxed) }
    }
}
