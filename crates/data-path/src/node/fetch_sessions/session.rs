//! The partitions of one fetch session, and which of them must be read.
//!
//! A partition is *due* until an answer shows that the client has all of it. It becomes due again
//! when the client names it, when it moves, or when the session's [`ReadBasis`] changes. Only an
//! answer ends that state, so a request that is cancelled or throttled loses nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::PartitionId;
use millrace_model::limits::SESSION_PARTITION_BYTES;
use millrace_protocol::messages::fetch_response::PartitionData;
use millrace_replication::PartitionWatcher;

use super::{FetchPartition, ReadBasis, SessionView, TopicRef};

/// The partitions of a session.
pub(super) struct SessionPartitions {
    /// By their place in the order of reading. Partitions that had records go to the end, so that
    /// each gets its turn.
    partitions: BTreeMap<u64, CachedPartition>,
    places: BTreeMap<(TopicRef, i32), u64>,
    next_place: u64,
    /// The memory of all partitions.
    bytes: usize,
    /// The places of the partitions that are due.
    due: BTreeSet<u64>,
    /// The basis on which the partitions that are not due were read.
    basis: Option<ReadBasis>,
    pub(super) watcher: Arc<PartitionWatcher>,
    /// The topic of each watched partition, as the client names it.
    watched: BTreeMap<PartitionId, TopicRef>,
}

struct CachedPartition {
    requested: FetchPartition,
    /// The id under which the partition is watched.
    id: Option<PartitionId>,
    /// Whether only a move or another basis can change the result of a read.
    is_announced: bool,
    last_sent_high_watermark: i64,
    last_sent_log_start: i64,
}

/// The memory of a partition of this topic in a session. Each partition may have come with its own copy of the name.
pub(super) fn bytes_of(topic: &TopicRef) -> usize {
    match topic {
        TopicRef::Name(name) => SESSION_PARTITION_BYTES + name.len(),
        TopicRef::Id(_) => SESSION_PARTITION_BYTES,
    }
}

impl SessionPartitions {
    pub(super) fn new(watcher: PartitionWatcher) -> SessionPartitions {
        SessionPartitions {
            partitions: BTreeMap::new(),
            places: BTreeMap::new(),
            next_place: 0,
            bytes: 0,
            due: BTreeSet::new(),
            basis: None,
            watcher: Arc::new(watcher),
            watched: BTreeMap::new(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.partitions.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a partition, or changes what is asked of it.
    pub(super) fn add(&mut self, requested: FetchPartition) {
        let key = (requested.topic.clone(), requested.index);
        let place = *self.places.entry(key).or_insert(self.next_place);
        self.due.insert(place);
        if let Some(cached) = self.partitions.get_mut(&place) {
            cached.requested = requested;
            return;
        }
        self.bytes += bytes_of(&requested.topic);
        let cached = CachedPartition {
            requested,
            id: None,
            is_announced: false,
            last_sent_high_watermark: -1,
            last_sent_log_start: -1,
        };
        self.partitions.insert(place, cached);
        self.next_place += 1;
    }

    pub(super) fn forget(&mut self, forgotten: &[(TopicRef, i32)]) {
        for key in forgotten {
            let Some(place) = self.places.remove(key) else { continue };
            self.bytes -= bytes_of(&key.0);
            self.due.remove(&place);
            if let Some(id) = self.partitions.remove(&place).and_then(|cached| cached.id) {
                self.watcher.unwatch(id);
                self.watched.remove(&id);
            }
        }
    }

    /// Takes over the view of a new request, and watches the partitions that are due.
    pub(super) fn look_through(&mut self, view: &SessionView<'_>) {
        if view.basis.is_none() || view.basis != self.basis {
            self.basis.clone_from(&view.basis);
            self.due = self.partitions.keys().copied().collect();
        }
        for place in &self.due {
            let Some(cached) = self.partitions.get_mut(place) else { continue };
            let located = (view.locate)(&cached.requested);
            cached.is_announced = located.is_some_and(|located| located.is_in_sync);
            let id = located.map(|located| located.id);
            if id == cached.id {
                continue;
            }
            // A name has another id once its topic was deleted and created again.
            if let Some(former) = std::mem::replace(&mut cached.id, id) {
                self.watcher.unwatch(former);
                self.watched.remove(&former);
            }
            if let Some(id) = id {
                self.watcher.watch(id);
                self.watched.insert(id, cached.requested.topic.clone());
            }
        }
    }

    /// The partitions that are due, with those that have moved, in the order of reading.
    pub(super) fn due(&mut self) -> Vec<FetchPartition> {
        for id in self.watcher.take_moved() {
            let key = self.watched.get(&id).map(|topic| (topic.clone(), id.index));
            self.due.extend(key.and_then(|key| self.places.get(&key)));
        }
        let due = self.due.iter().filter_map(|place| self.partitions.get(place));
        due.map(|cached| cached.requested.clone()).collect()
    }

    /// Remembers what is sent to the client. Returns false if it is nothing new. The partition must
    /// have been read after the last call of [`SessionPartitions::due`].
    pub(super) fn record_response(
        &mut self,
        requested: &FetchPartition,
        data: &PartitionData,
    ) -> bool {
        let key = (requested.topic.clone(), requested.index);
        let Some(place) = self.places.get_mut(&key) else {
            return true;
        };
        let Some(mut cached) = self.partitions.remove(place) else {
            return true;
        };
        self.due.remove(place);
        let has_records = data.records.as_ref().is_some_and(|records| !records.is_empty());
        let failed = data.error_code != 0;
        let needs_action = has_records
            || failed
            || data.preferred_read_replica >= 0
            || data.diverging_epoch.epoch >= 0;
        let has_changed = needs_action
            || cached.last_sent_high_watermark != data.high_watermark
            || cached.last_sent_log_start != data.log_start_offset;
        // After an error, the next response must include the partition, to clear the error.
        cached.last_sent_high_watermark = if failed { -1 } else { data.high_watermark };
        cached.last_sent_log_start = data.log_start_offset;
        if has_records {
            *place = self.next_place;
            self.next_place += 1;
        }
        // Below the high watermark, a read may have lacked room, or ended at an open transaction.
        if needs_action || !cached.is_announced || requested.offset != data.high_watermark {
            self.due.insert(*place);
        }
        self.partitions.insert(*place, cached);
        has_changed
    }
}
