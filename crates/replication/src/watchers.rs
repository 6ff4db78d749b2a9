//! Tells readers of many partitions which of them have moved.
//!
//! A partition *moves* when its high watermark, log start, role or leader epoch changes here. Watches
//! are kept by partition, so they outlive a [`crate::Replica`] and keep none in memory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_host::{Mutex, RwLock};
use millrace_model::PartitionId;
use tokio::sync::Notify;

use crate::shards::{SHARDS, shard};

/// The watches of some partitions, by partition and number of the watcher.
type Watches = BTreeMap<(PartitionId, u64), Arc<ReadyList>>;

/// All watches of a broker.
pub struct Watchers {
    shards: Vec<RwLock<Watches>>,
    next_number: AtomicU64,
}

/// Collects the partitions that move, of those that it watches. Dropping it ends its watches.
pub struct PartitionWatcher {
    watchers: Arc<Watchers>,
    number: u64,
    watched: Mutex<BTreeSet<PartitionId>>,
    ready: Arc<ReadyList>,
}

/// The partitions of one watcher that have moved.
#[derive(Default)]
struct ReadyList {
    partitions: Mutex<BTreeSet<PartitionId>>,
    not_empty: Notify,
}

impl ReadyList {
    fn add(&self, id: PartitionId) {
        let mut partitions = self.partitions.lock();
        let was_empty = partitions.is_empty();
        partitions.insert(id);
        drop(partitions);
        if was_empty {
            self.not_empty.notify_waiters();
        }
    }
}

impl Default for Watchers {
    fn default() -> Watchers {
        let shards = (0..SHARDS).map(|_| RwLock::default()).collect();
        Watchers { shards, next_number: AtomicU64::new(0) }
    }
}

impl Watchers {
    /// A watcher without partitions.
    pub fn watcher(self: &Arc<Self>) -> PartitionWatcher {
        PartitionWatcher {
            watchers: self.clone(),
            number: self.next_number.fetch_add(1, Ordering::Relaxed),
            watched: Mutex::default(),
            ready: Arc::default(),
        }
    }

    /// Tells the watchers of a partition that it has moved. Readers must see the change by now.
    pub fn moved(&self, id: PartitionId) {
        for (_, ready) in self.shards[shard(id)].read().range((id, 0)..=(id, u64::MAX)) {
            ready.add(id);
        }
    }

    /// Like [`Watchers::moved`] for each watched partition that `has_moved` selects. The cost
    /// follows the number of watches. `has_moved` must not use the watchers.
    pub fn moved_where(&self, has_moved: &dyn Fn(PartitionId) -> bool) {
        for watches in &self.shards {
            for ((id, _), ready) in watches.read().iter().filter(|((id, _), _)| has_moved(*id)) {
                ready.add(*id);
            }
        }
    }

    fn remove(&self, id: PartitionId, number: u64) {
        self.shards[shard(id)].write().remove(&(id, number));
    }
}

impl PartitionWatcher {
    /// Collects the later moves of a partition. A read after this call finds the earlier ones.
    pub fn watch(&self, id: PartitionId) {
        let mut watched = self.watched.lock();
        if watched.insert(id) {
            self.watchers.shards[shard(id)].write().insert((id, self.number), self.ready.clone());
        }
    }

    /// Ends the watch of a partition.
    pub fn unwatch(&self, id: PartitionId) {
        let mut watched = self.watched.lock();
        if watched.remove(&id) {
            self.watchers.remove(id, self.number);
        }
    }

    /// The partitions that have moved since the last call.
    pub fn take_moved(&self) -> BTreeSet<PartitionId> {
        std::mem::take(&mut self.ready.partitions.lock())
    }

    /// Waits until [`PartitionWatcher::take_moved`] has a partition. Cancelling loses nothing.
    pub async fn moved(&self) {
        loop {
            let not_empty = self.ready.not_empty.notified();
            if !self.ready.partitions.lock().is_empty() {
                return;
            }
            not_empty.await;
        }
    }
}

impl Drop for PartitionWatcher {
    fn drop(&mut self) {
        for id in &*self.watched.get_mut() {
            self.watchers.remove(*id, self.number);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use millrace_model::{TopicId, Uuid};

    use super::*;

    fn id(index: i32) -> PartitionId {
        PartitionId { topic: TopicId(Uuid([1; 16])), index }
    }

    #[test]
    fn a_watcher_learns_of_its_own_partitions_once() {
        let watchers = Arc::<Watchers>::default();
        let watcher = watchers.watcher();
        let other = watchers.watcher();
        (0..3).for_each(|index| watcher.watch(id(index)));
        other.watch(id(1));
        watcher.unwatch(id(2));
        let mut waiting = Box::pin(watcher.moved());
        assert_eq!((&mut waiting).now_or_never(), None);
        [1, 1, 2, 3].into_iter().for_each(|index| watchers.moved(id(index)));
        assert_eq!(waiting.now_or_never(), Some(()));
        assert_eq!(watcher.take_moved(), [id(1)].into());
        assert_eq!(watcher.moved().now_or_never(), None);
        assert_eq!(other.take_moved(), [id(1)].into());
        watchers.moved_where(&|id| id.index != 1);
        assert_eq!(watcher.take_moved(), [id(0)].into());
        assert!(other.take_moved().is_empty());
    }

    #[test]
    fn a_dropped_watcher_leaves_no_watch() {
        let watchers = Arc::<Watchers>::default();
        let watcher = watchers.watcher();
        (0..100).for_each(|index| watcher.watch(id(index)));
        drop(watcher);
        assert!(watchers.shards.iter().all(|watches| watches.read().is_empty()));
    }
}
