//! Compares the records of one fetch with a filter. It decompresses and decodes, so it runs on a
//! blocking thread.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use millrace_host::Clock;
use millrace_protocol::batch::{self, BatchError, RawBatch, Record, RecordSet};
use serde_json::Value;

use super::Order;
use super::render::{Filter, Notes};
use crate::limits::{MATCH_BYTES, MAX_BATCH_BYTES, MAX_SCANNED_RECORDS, SCAN_TIME};

/// The batches of a fetch, and what is wanted of them.
pub struct Scan {
    pub partition: i32,
    pub runs: Vec<Bytes>,
    /// The scan ignores records outside of these offsets.
    pub offsets: Range<i64>,
    pub order: Order,
    /// The scan ends at this many matches.
    pub wanted: usize,
}

/// A record that passes the filter.
pub struct Match {
    pub offset: i64,
    pub time: i64,
    pub shown: Value,
}

/// The outcome of a scan, which always gets past at least one offset.
#[derive(Default)]
pub struct Scanned {
    pub matches: VecDeque<Match>,
    /// Where the search goes on.
    pub next_offset: i64,
    /// The timestamp of the last record that was compared.
    pub last_time: Option<i64>,
    /// How many records were compared.
    pub records: usize,
    pub notes: Notes,
}

impl Scan {
    /// Scans until it has enough matches, or a limit is reached.
    pub fn run(&self, filter: &Filter, clock: &Clock) -> Scanned {
        let deadline = clock.now() + SCAN_TIME;
        let mut scanned = Scanned::default();
        for batch in self.batches() {
            let set = batch.records(MAX_BATCH_BYTES);
            let records = set.as_ref().map_err(BatchError::clone).and_then(|set| self.records(set));
            let records = records.unwrap_or_else(|why| {
                let offset = batch.base_offset();
                let partition = self.partition;
                scanned.notes.warn(format!(
                    "The batch at offset {offset} of partition {partition} is left out: {why}."
                ));
                VecDeque::new()
            });
            for (record, count) in records.iter().zip(1..) {
                let offset = record.offset.get();
                let time = record.timestamp.get();
                if filter.passes(record, &mut scanned.notes) {
                    let shown = filter.show(self.partition, record, &mut scanned.notes);
                    scanned.matches.push_back(Match { offset, time, shown });
                }
                scanned.records += 1;
                scanned.last_time = Some(time);
                if scanned.matches.len() >= self.wanted
                    || scanned.notes.shown_bytes >= MATCH_BYTES
                    || count == MAX_SCANNED_RECORDS
                    || clock.now() >= deadline
                {
                    return Scanned {
                        next_offset: self.order.after(&(offset..offset + 1)),
                        ..scanned
                    };
                }
            }
            if clock.now() >= deadline {
                return Scanned { next_offset: self.order.after(&offsets_of(&batch)), ..scanned };
            }
        }
        Scanned { next_offset: self.order.after(&self.offsets), ..scanned }
    }

    /// The batches with wanted offsets, in the order of the search.
    fn batches(&self) -> Vec<RawBatch<'_>> {
        let batches = self.runs.iter().flat_map(|run| batch::batches(run).map_while(Result::ok));
        let mut batches = Vec::from_iter(batches.filter(|batch| {
            let held = offsets_of(batch);
            held.start < self.offsets.end && held.end > self.offsets.start
        }));
        if self.order == Order::Newest {
            batches.reverse();
        }
        batches
    }

    /// The first records of a batch in the order of the search.
    fn records<'a>(&self, set: &'a RecordSet<'_>) -> Result<VecDeque<Record<'a>>, BatchError> {
        let mut records = VecDeque::new();
        for record in set.iter() {
            let record = record?;
            match self.order {
                _ if !self.offsets.contains(&record.offset.get()) => {}
                Order::Newest => records.push_front(record),
                Order::Oldest => records.push_back(record),
            }
            records.truncate(MAX_SCANNED_RECORDS);
        }
        Ok(records)
    }
}

fn offsets_of(batch: &RawBatch<'_>) -> Range<i64> {
    let first = batch.base_offset();
    first.get()..batch.last_offset().unwrap_or(first).get() + 1
}
