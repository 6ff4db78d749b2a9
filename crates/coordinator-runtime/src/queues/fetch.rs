//! What a ShareFetch does with a window (QUEUE-12 to QUEUE-16). It asks where to read, reads without a
//! lock, and then acquires what is still available.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::{ErrorCode, LeaderEpoch, Offset};
use millrace_queue::{Demand, Selection, Span};
use millrace_replication::Replica;
use tokio::sync::Notify;

use super::partition::{Loaded, SharePartition};
use super::{QueueSettings, ShareSession};

/// A smaller read saves nothing, and would hardly reach past a record that is delivered again.
const MIN_READ_BYTES: usize = 16 << 10;

/// A session's use of a share partition. The window lives at least as long.
pub struct SessionPartition {
    pub(super) partition: Arc<SharePartition>,
    /// The session gets records once the state shard has confirmed the window for this arrival.
    pub(super) arrival: u64,
}

/// Where a fetch should read.
pub struct NextRead {
    /// The partition's replica.
    pub replica: Arc<Replica>,
    /// The leader epoch of the window.
    pub epoch: LeaderEpoch,
    /// The lowest available offset.
    pub from: Offset,
    /// The bytes that are likely to hold the wanted records.
    pub bytes: usize,
}

/// The sizes in the last read of a window. A fetch wants a number of records, and a log is read by
/// bytes; to read and verify all that the client's MaxBytes allows would mostly be wasted.
#[derive(Clone, Copy)]
pub(super) struct ReadSizes {
    record_bytes: usize,
    batch_bytes: usize,
}

impl Default for ReadSizes {
    fn default() -> ReadSizes {
        ReadSizes { record_bytes: 1 << 10, batch_bytes: MIN_READ_BYTES }
    }
}

impl SessionPartition {
    pub(super) fn is_live(&self) -> bool {
        self.partition.if_live(|_| ()).is_some()
    }

    /// Where to read for `demand`; `None` if the window has nothing to give now.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER; UNKNOWN_TOPIC_OR_PARTITION if the group has no state there.
    pub fn next_read(
        &self,
        settings: &QueueSettings,
        demand: Demand,
    ) -> Result<Option<NextRead>, ErrorCode> {
        let partition = &self.partition;
        let next = partition.with(|live| {
            let Some(offsets) = live.offsets()? else { return Ok(Ok(None)) };
            let epoch = live.epoch;
            if live.replica.is_cut_off() {
                return Ok(Err(ErrorCode::NotLeaderOrFollower));
            }
            let is_confirmed = live.confirmed_arrivals >= self.arrival;
            let Some(Loaded { window, .. }) = live.loaded.as_mut().filter(|_| is_confirmed) else {
                return Ok(Ok(None));
            };
            if let expired @ 1.. = window.follow_log_start(offsets.log_start) {
                partition.queues.counters.expired.fetch_add(expired, Ordering::Relaxed);
                partition.wakeup.notify_one();
            }
            let from =
                window.next_available(&settings.rules).filter(|from| *from < offsets.end(settings));
            let Some(from) = from else { return Ok(Ok(None)) };
            let ReadSizes { record_bytes, batch_bytes } = live.read_sizes;
            let max_records = demand.max_records.min(settings.rules.max_locks);
            let reach = window.reach(from, Demand { max_records, ..demand }, &settings.rules);
            let records = usize::try_from(reach).unwrap_or(0);
            let bytes = records
                .saturating_mul(record_bytes)
                .saturating_add(batch_bytes)
                .max(MIN_READ_BYTES);
            Ok(Ok(Some(NextRead { replica: live.replica.clone(), epoch, from, bytes })))
        });
        next?
    }

    /// Whether the replica leads, but is cut off from the cluster.
    pub fn is_cut_off(&self) -> bool {
        self.partition.if_live(|live| live.replica.is_cut_off()) == Some(true)
    }

    /// Notes the size of a read, for the size of the next.
    pub fn note_read(&self, bytes: usize, batches: usize, records: usize) {
        if let (Some(record_bytes), Some(batch_bytes)) =
            (bytes.checked_div(records), bytes.checked_div(batches))
        {
            self.partition
                .if_live(|live| live.read_sizes = ReadSizes { record_bytes, batch_bytes });
        }
    }

    /// Chooses among the records of a read, and locks them for the session's member if `admit` agrees.
    /// Returns `None` if it does not, or if the session has ended.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn acquire(
        &self,
        session: &ShareSession,
        read: &Range<Offset>,
        spans: &[Span],
        demand: Demand,
        settings: &QueueSettings,
        admit: &mut dyn FnMut(&Selection) -> bool,
    ) -> Result<Option<Selection>, ErrorCode> {
        let partition = &self.partition;
        partition.with(|live| {
            let Some(Loaded { window, .. }) = &mut live.loaded else { return Ok(None) };
            let selection = window.select(read, spans, demand, &settings.rules);
            // A session that ends later releases these locks, since it needs the partition's lock too.
            if !session.is_open() || !admit(&selection) {
                return Ok(None);
            }
            let version = window.version();
            window.acquire(&selection, &session.member, &settings.rules, partition.queues.now());
            let delivered = selection.records.unsigned_abs();
            partition.queues.counters.delivered.fetch_add(delivered, Ordering::Relaxed);
            if window.version() != version {
                partition.wakeup.notify_one();
            }
            partition.follow_deadline(live);
            Ok(Some(selection))
        })
    }
}

impl Drop for SessionPartition {
    fn drop(&mut self) {
        self.partition.if_live(|live| live.sessions -= 1);
        self.partition.wakeup.notify_one();
    }
}

/// A waiting fetch's place in the queues of its partitions. Dropping it passes the turn on.
pub struct Turn {
    wakeup: Arc<Notify>,
    partitions: Vec<Arc<SharePartition>>,
}

impl Turn {
    /// Queues behind the fetches that wait already. Records that came earlier do not wake this one.
    pub fn wait_for<'a>(partitions: impl Iterator<Item = &'a SessionPartition>) -> Turn {
        let wakeup = Arc::new(Notify::new());
        let partitions = Vec::from_iter(partitions.map(|used| used.partition.clone()));
        for partition in &partitions {
            partition.if_live(|live| live.waiting.push_back(wakeup.clone()));
        }
        Turn { wakeup, partitions }
    }

    /// Returns when one of the partitions may have records or an error for this fetch.
    pub async fn comes(&self) {
        self.wakeup.notified().await;
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let Some(first) = self.partitions.first() else { return };
        let settings = first.queues.settings_of(&first.group);
        for partition in &self.partitions {
            partition.if_live(|live| {
                live.waiting.retain(|fetch| !Arc::ptr_eq(fetch, &self.wakeup));
                partition.offer(live, &settings);
            });
        }
    }
}
