//! The offsets that a search has still to read, and which of them it fetches next.

use std::ops::Range;

use millrace_client::{CommittedBatches, TopicPartition};
use millrace_model::TopicId;
use millrace_model::special_timestamps::{EARLIEST, LATEST, MAX_TIMESTAMP};

use super::Search;
use crate::limits::{LOOKUPS_AT_ONCE, MAX_FETCH_BYTES, MIN_FETCH_BYTES};

/// How many offsets the first backward fetch covers.
const FIRST_WINDOW: i64 = 16;

/// Which records come first.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Order {
    Newest,
    Oldest,
}

/// The first record of a search.
#[derive(Clone, Copy)]
pub enum Start {
    /// The newest or the oldest record, by the order of the search.
    Edge,
    Offset(i64),
    /// Milliseconds since 1970; not negative.
    Time(i64),
}

/// Where a search stands. Records that arrive after its start are not part of it.
#[derive(Clone)]
pub struct Position {
    pub topic: TopicId,
    pub order: Order,
    start: Start,
    /// Partitions with their offsets, until [`Search::look_up`] moves them to `partitions`.
    pub(super) logs: Vec<(i32, Range<i64>)>,
    pub(super) partitions: Vec<Unread>,
}

/// The rest of one partition.
#[derive(Clone)]
pub(super) struct Unread {
    pub partition: i32,
    pub offsets: Range<i64>,
    /// The timestamp of the next record, or one that comes before it in the order of the search.
    pub time: i64,
    /// How many offsets the next backward fetch covers.
    window: i64,
    fetch_bytes: usize,
}

impl Order {
    /// A number that is larger for the timestamp that comes first.
    pub(super) fn rank(self, time: i64) -> i64 {
        if self == Order::Newest { time } else { time.saturating_neg() }
    }

    /// The offset that is read after `offsets`.
    pub(super) fn after(self, offsets: &Range<i64>) -> i64 {
        if self == Order::Newest { offsets.start - 1 } else { offsets.end }
    }
}

impl Position {
    /// How many offsets are left.
    pub fn remaining(&self) -> i128 {
        let logs = self.logs.iter().map(|(_, log)| log);
        let all = logs.chain(self.partitions.iter().map(|unread| &unread.offsets));
        all.map(|offsets| i128::from(offsets.end - offsets.start)).sum()
    }

    /// For how many partitions the position holds memory.
    pub(super) fn size(&self) -> usize {
        self.logs.capacity() + self.partitions.capacity()
    }
}

impl Search<'_> {
    /// The position at which a search of these partitions begins.
    pub async fn begin(
        &mut self,
        topic: TopicId,
        partitions: &[TopicPartition],
        order: Order,
        start: Start,
    ) -> Position {
        let client = self.client;
        let written = client.list_offsets(partitions, LATEST, false).await;
        let led = Vec::from_iter(written.keys().cloned());
        let starts = client.list_offsets(&led, EARLIEST, true).await;
        let ends = client.list_offsets(&led, LATEST, true).await;
        let mut logs = Vec::new();
        for key @ (_, partition) in partitions {
            let Some(((first, _), (end, _))) = starts.get(key).zip(ends.get(key)) else {
                self.found.warn(no_leader(*partition));
                continue;
            };
            if written[key].0 > *end {
                self.found.warn(format!(
                    "An open transaction hides partition {partition} from offset {end} on."
                ));
            }
            logs.extend((first < end).then_some((*partition, first.get()..end.get())));
        }
        Position { topic, order, start, logs, partitions: Vec::new() }
    }

    /// Finds the first record of the search in some more partitions. A broker reads a batch for
    /// each, so a wide topic may need several calls.
    pub(super) async fn look_up(&mut self, position: &mut Position) {
        let Position { start, order, .. } = *position;
        let timestamp = match (start, order) {
            (Start::Time(time), Order::Newest) => time.saturating_add(1),
            (Start::Time(time), Order::Oldest) => time,
            (_, Order::Newest) => MAX_TIMESTAMP,
            (_, Order::Oldest) => 0,
        };
        let logs = position.logs.split_off(position.logs.len().saturating_sub(LOOKUPS_AT_ONCE));
        let keys = Vec::from_iter(logs.iter().map(|(index, _)| (self.topic.to_owned(), *index)));
        let found = self.client.list_offsets(&keys, timestamp, true).await;
        for ((partition, log), key) in logs.into_iter().zip(&keys) {
            let record = found.get(key).map(|(offset, time)| (offset.get(), time.get()));
            if record.is_none() && matches!(start, Start::Time(_)) {
                self.found.warn(no_leader(partition));
                continue;
            }
            let record = record.filter(|(offset, _)| *offset >= 0);
            let unread = Unread::new(partition, log, order, start, record);
            position.partitions.extend((!unread.offsets.is_empty()).then_some(unread));
        }
    }
}

fn no_leader(partition: i32) -> String {
    format!("Partition {partition} is left out: no leader responds.")
}

impl Unread {
    /// `record` is the offset and timestamp that the lookup by time has found.
    fn new(
        partition: i32,
        log: Range<i64>,
        order: Order,
        start: Start,
        record: Option<(i64, i64)>,
    ) -> Unread {
        let unknown_time = if order == Order::Newest { i64::MAX } else { i64::MIN };
        let (found, time) = record.unwrap_or((log.end, unknown_time));
        let (from, to, time) = match (start, order) {
            (Start::Edge, _) => (log.start, log.end, time),
            (Start::Offset(offset), Order::Newest) => (log.start, offset.saturating_add(1), time),
            (Start::Offset(offset), Order::Oldest) => (offset, log.end, time),
            (Start::Time(asked), Order::Newest) => (log.start, found, asked),
            (Start::Time(_), Order::Oldest) => (found, log.end, time),
        };
        let offsets = from.max(log.start)..to.min(log.end);
        Unread { partition, offsets, time, window: FIRST_WINDOW, fetch_bytes: MIN_FETCH_BYTES }
    }

    /// The offset and the size of the next fetch.
    pub fn next_fetch(&self, order: Order) -> (i64, usize) {
        let Range { start, end } = self.offsets;
        let from = if order == Order::Newest { start.max(end - self.window) } else { start };
        (from, self.fetch_bytes)
    }

    /// The offsets of a fetch that can be scanned now.
    ///
    /// A log is only fetched forwards, so a backward search guesses how many offsets fit in a fetch.
    /// If the fetch ends too early, it is dropped and the guess shrinks. One offset always fits.
    pub fn accept(&mut self, order: Order, fetched: &CommittedBatches) -> Option<Range<i64>> {
        let first = fetched.offsets.start.get();
        let next = fetched.offsets.end.get();
        let offsets = first.max(self.offsets.start)..next.min(self.offsets.end);
        self.fetch_bytes = (2 * self.fetch_bytes).min(MAX_FETCH_BYTES);
        let offsets_per_byte = (next - first) as f64 / fetched.size.max(1) as f64;
        let fitting = (offsets_per_byte * 0.75 * self.fetch_bytes as f64) as i64;
        let is_short = order == Order::Newest && next < self.offsets.end;
        let most = if is_short {
            (self.window / 2).min(self.offsets.end - next)
        } else {
            self.window.saturating_mul(4)
        };
        self.window = fitting.min(most).max(1);
        (!is_short).then_some(offsets)
    }

    /// Makes `offset` the next one to read.
    pub fn resume_at(&mut self, order: Order, offset: i64) {
        match order {
            Order::Newest => self.offsets.end = offset + 1,
            Order::Oldest => self.offsets.start = offset,
        }
    }
}
