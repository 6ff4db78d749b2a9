//! The memory for all that is downloaded, and which downloads run or have failed (TIER-15).
//!
//! A download reserves its bytes first. To make room, the entry that was used longest ago goes, but
//! neither a block that waits for its first reader nor an index or manifest in use: evicting those
//! would make a reader download for ever without getting a record.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_model::{ObjectName, PartitionId, TierId};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::error::TierError;
use crate::index::SegmentIndex;
use crate::limits::{ENTRY_BYTES, FAILURE_MEMORY, UNREAD_HOLD};
use crate::manifest::Manifest;
use crate::names::{ObjectKind, TierRef};

/// What one entry holds. A block or a piece goes by the name of its segment's index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Item {
    id: PartitionId,
    name: ObjectName,
    kind: ObjectKind,
    pub(crate) number: usize,
    tier: TierId,
}

impl Item {
    pub(crate) fn of(tier: &TierRef, name: ObjectName, kind: ObjectKind, number: usize) -> Item {
        Item { id: tier.id, name, kind, number, tier: tier.pointer.id }
    }
}

#[derive(Clone)]
pub(crate) enum Value {
    Manifest(Arc<Manifest>),
    Index(Arc<SegmentIndex>),
    Bytes(Bytes),
}

/// A download that has failed each time so far.
#[derive(Clone, Debug)]
pub struct Failure {
    /// The latest error.
    pub error: TierError,
    /// When it first failed in this way.
    pub since: Instant,
    /// It is not repeated before this time.
    pub retry_at: Instant,
}

#[derive(Clone)]
pub(crate) enum State {
    /// `done` closes when the download has ended. `earlier` is the failure that it repeats.
    Loading {
        done: watch::Receiver<()>,
        earlier: Option<Failure>,
    },
    Ready(Value),
    Failed(Failure),
}

/// Why something is downloaded.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Miss,
    Prefetch,
}

/// The entries that are not loading, in the order of their last use.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Queue {
    Read,
    Unread,
    /// Manifests, indexes and failures.
    Descriptions,
}

struct Entry {
    state: State,
    bytes: usize,
    /// Whether it was read ahead, and has had no reader yet.
    is_ahead: bool,
    queue: Option<Queue>,
    /// Its place in the queue.
    turn: u64,
    used_at: Instant,
}

pub(crate) struct Cache {
    capacity: usize,
    entries: BTreeMap<Item, Entry>,
    queues: [BTreeMap<u64, Item>; 3],
    turns: u64,
    used_bytes: usize,
    ahead_bytes: usize,
    description_bytes: usize,
}

impl Cache {
    pub(crate) fn new(capacity: usize) -> Cache {
        Cache {
            capacity,
            entries: BTreeMap::new(),
            queues: Default::default(),
            turns: 0,
            used_bytes: 0,
            ahead_bytes: 0,
            description_bytes: 0,
        }
    }

    pub(crate) fn used_bytes(&self) -> usize {
        self.used_bytes
    }

    /// `None` if a download should begin.
    pub(crate) fn state(&self, item: &Item, now: Instant) -> Option<&State> {
        let state = &self.entries.get(item)?.state;
        (!matches!(state, State::Failed(failure) if failure.retry_at <= now)).then_some(state)
    }

    /// Notes that a reader has got the item.
    pub(crate) fn touch(&mut self, item: &Item, now: Instant) {
        if matches!(self.state(item, now), Some(State::Ready(_)))
            && let Some(entry) = self.remove(item)
        {
            let queue = entry.queue.map(|was| if was == Queue::Unread { Queue::Read } else { was });
            self.insert(*item, Entry { is_ahead: false, queue, used_at: now, ..entry });
        }
    }

    /// Reserves the memory for one download of `items` of these sizes; `None` if there is none. The
    /// download holds the result until it has called [`Cache::fill`] for each item.
    pub(crate) fn reserve(
        &mut self,
        items: &[(Item, usize)],
        purpose: Purpose,
        now: Instant,
    ) -> Option<watch::Sender<()>> {
        let bytes = items.iter().map(|(_, bytes)| bytes + ENTRY_BYTES).sum();
        let is_ahead = purpose == Purpose::Prefetch;
        if (is_ahead && !self.make_room_ahead(bytes, now)) || !self.make_room(bytes, now) {
            return None;
        }
        let (running, done) = watch::channel(());
        for (item, bytes) in items {
            let earlier = match self.remove(item).map(|entry| entry.state) {
                Some(State::Failed(last)) if now < last.retry_at + FAILURE_MEMORY => Some(last),
                _ => None,
            };
            let state = State::Loading { done: done.clone(), earlier };
            let bytes = bytes + ENTRY_BYTES;
            self.insert(
                *item,
                Entry { state, bytes, is_ahead, queue: None, turn: 0, used_at: now },
            );
        }
        Some(running)
    }

    /// Ends the download of an item, unless its partition was forgotten meanwhile. After an error
    /// the next download waits for `pause`.
    pub(crate) fn fill(
        &mut self,
        running: &watch::Sender<()>,
        item: Item,
        result: Result<Value, TierError>,
        pause: Duration,
        now: Instant,
    ) {
        let (earlier, is_ahead) = match self.entries.get(&item) {
            Some(Entry { state: State::Loading { done, earlier }, is_ahead, .. })
                if done.same_channel(&running.subscribe()) =>
            {
                (earlier.clone(), *is_ahead)
            }
            _ => return,
        };
        let state = result.map(State::Ready).unwrap_or_else(|error| {
            let same = earlier.filter(|last| last.error.is_of_object() == error.is_of_object());
            let since = same.map_or(now, |last| last.since);
            State::Failed(Failure { error, since, retry_at: now + pause })
        });
        self.put(item, state, is_ahead, now);
    }

    /// Adds a manifest that this broker has written, if there is room.
    pub(crate) fn offer(&mut self, item: Item, manifest: Arc<Manifest>, now: Instant) {
        if self.make_room(manifest.memory_bytes() + ENTRY_BYTES, now) {
            self.put(item, State::Ready(Value::Manifest(manifest)), false, now);
        }
    }

    /// Drops all entries of a partition.
    pub(crate) fn forget(&mut self, id: PartitionId) {
        for item in Vec::from_iter(self.entries.keys().filter(|item| item.id == id).copied()) {
            self.remove(&item);
        }
    }

    pub(crate) fn remove_item(&mut self, item: &Item) {
        self.remove(item);
    }

    fn put(&mut self, item: Item, state: State, is_ahead: bool, now: Instant) {
        let (queue, bytes) = match &state {
            State::Ready(Value::Bytes(bytes)) => (Queue::Unread, bytes.len()),
            State::Ready(Value::Manifest(manifest)) => {
                (Queue::Descriptions, manifest.memory_bytes())
            }
            State::Ready(Value::Index(index)) => (
                Queue::Descriptions,
                size_of_val(&index.blocks[..]) + size_of_val(&index.aborted[..]),
            ),
            State::Failed(_) | State::Loading { .. } => (Queue::Descriptions, ENTRY_BYTES),
        };
        let is_ahead = is_ahead && queue == Queue::Unread;
        // Counted whole, a huge manifest or index would leave no room for the blocks that it names.
        let most = if queue == Queue::Descriptions { self.capacity / 4 } else { usize::MAX };
        let bytes = (bytes + ENTRY_BYTES).min(most);
        self.remove(&item);
        self.insert(
            item,
            Entry { state, bytes, is_ahead, queue: Some(queue), turn: 0, used_at: now },
        );
    }

    /// Something larger than a quarter of the cache overruns it, or it would never find room.
    fn make_room(&mut self, bytes: usize, now: Instant) -> bool {
        while self.used_bytes + bytes.min(self.capacity / 4) > self.capacity {
            let Some(victim) = self.victim(now) else { return false };
            self.remove(&victim);
        }
        true
    }

    /// What is read ahead gets half of the cache. Blocks whose reader has not come make way.
    fn make_room_ahead(&mut self, bytes: usize, now: Instant) -> bool {
        if bytes > self.capacity / 2 {
            return false;
        }
        while self.ahead_bytes + bytes > self.capacity / 2 {
            let Some((_, victim)) = self.oldest(Queue::Unread, UNREAD_HOLD, now) else {
                return false;
            };
            self.remove(&victim);
        }
        true
    }

    fn victim(&self, now: Instant) -> Option<Item> {
        // Many descriptions must not keep out the blocks. The last two are those of one reader.
        let is_crowded = self.description_bytes > self.capacity / 4
            && self.queues[Queue::Descriptions as usize].len() > 2;
        let oldest = [
            self.oldest(Queue::Read, Duration::ZERO, now),
            self.oldest(Queue::Unread, UNREAD_HOLD, now),
            self.oldest(
                Queue::Descriptions,
                if is_crowded { Duration::ZERO } else { UNREAD_HOLD },
                now,
            ),
        ];
        oldest.into_iter().flatten().min().map(|(_, item)| item)
    }

    /// The first entry of a queue with its turn, if it has not been used for `hold`.
    fn oldest(&self, queue: Queue, hold: Duration, now: Instant) -> Option<(u64, Item)> {
        let (turn, item) = self.queues[queue as usize].first_key_value()?;
        (now - self.entries[item].used_at >= hold).then_some((*turn, *item))
    }

    fn insert(&mut self, item: Item, mut entry: Entry) {
        self.turns += 1;
        entry.turn = self.turns;
        if let Some(queue) = entry.queue {
            self.queues[queue as usize].insert(entry.turn, item);
        }
        self.count(&entry, |total, bytes| *total += bytes);
        self.entries.insert(item, entry);
    }

    fn remove(&mut self, item: &Item) -> Option<Entry> {
        let entry = self.entries.remove(item)?;
        if let Some(queue) = entry.queue {
            self.queues[queue as usize].remove(&entry.turn);
        }
        self.count(&entry, |total, bytes| *total -= bytes);
        Some(entry)
    }

    fn count(&mut self, entry: &Entry, change: fn(&mut usize, usize)) {
        change(&mut self.used_bytes, entry.bytes);
        if entry.is_ahead {
            change(&mut self.ahead_bytes, entry.bytes);
        }
        if entry.queue == Some(Queue::Descriptions) {
            change(&mut self.description_bytes, entry.bytes);
        }
    }
}
