//! Fetched records that the caller has not got yet. They are decoded only when they are asked for.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use millrace_host::{Budget, Reservation};
use millrace_protocol::batch::{self, BatchHeader, Record, RecordCursor, Step, TimestampType};

use super::{ConsumerRecord, FetchedBatches, malformed_batch};
use crate::ClientError;
use crate::memory::{COPIES_OF_RECORD, MAX_WINDOW_BYTES, OWN_BYTES};

/// A batch is decompressed from its start for each window. So a window is at least this part of what
/// lies before it, and the work stays in proportion to the batch.
const LEAST_WINDOW_PART: usize = 16;

/// Runs of batches in the order of their arrival. The `from` of each is its next offset to return.
pub(super) struct Unread {
    runs: VecDeque<FetchedBatches>,
    /// A batch that was taken off the first run, and has records left.
    open: Option<RecordCursor>,
    memory: Option<DecodedMemory>,
}

struct DecodedMemory {
    /// What `open` has decompressed.
    window: Reservation,
    /// A large record that the last call has returned.
    lent: Reservation,
}

/// Why a record cannot be decoded now.
enum Halt {
    /// It comes with a later call.
    Later,
    /// It needs more than this limit.
    TooLarge(usize),
    Broken(batch::BatchError),
}

impl From<batch::BatchError> for Halt {
    fn from(error: batch::BatchError) -> Halt {
        Halt::Broken(error)
    }
}

impl Unread {
    pub(super) fn new(budget: Option<&Arc<Budget>>) -> Unread {
        let memory = budget.map(|budget| DecodedMemory {
            window: Reservation::empty(budget),
            lent: Reservation::empty(budget),
        });
        Unread { runs: VecDeque::new(), open: None, memory }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.runs.is_empty()
    }

    pub(super) fn runs(&self) -> impl Iterator<Item = &FetchedBatches> {
        self.runs.iter()
    }

    pub(super) fn push(&mut self, run: FetchedBatches) {
        self.runs.push_back(run);
    }

    /// All runs, for a caller that takes no single records.
    pub(super) fn take_runs(&mut self) -> Vec<FetchedBatches> {
        self.close_batch();
        self.runs.drain(..).collect()
    }

    /// Keeps the runs of the partitions for which `stays` is true.
    pub(super) fn retain(&mut self, stays: impl Fn(&str, i32) -> bool) {
        if self.runs.front().is_some_and(|run| !stays(&run.topic, run.partition)) {
            self.close_batch();
        }
        self.runs.retain(|run| stays(&run.topic, run.partition));
    }

    /// Notes that the caller has done with the records that it got.
    pub(super) fn end_loan(&mut self) {
        if let Some(memory) = &mut self.memory {
            memory.lent.shrink_to(0);
        }
    }

    /// At most `most` records. With a budget they are few bytes, or one record, or none while it is used up.
    ///
    /// # Errors
    /// If the next record is broken or too large. It stays the next one.
    pub(super) fn take(&mut self, most: usize) -> Result<Vec<ConsumerRecord>, ClientError> {
        let mut records = Vec::new();
        let mut bytes = 0;
        while records.len() < most && !self.runs.is_empty() {
            let Err(halt) = self.step(&mut records, &mut bytes) else { continue };
            let FetchedBatches { topic, partition, from, .. } = &self.runs[0];
            match halt {
                Halt::TooLarge(limit) if records.is_empty() => {
                    let place = format!("offset {from} of {topic}-{partition}");
                    return Err(ClientError::RecordTooLarge {
                        place,
                        partition: *partition,
                        limit,
                    });
                }
                Halt::Broken(error) if records.is_empty() => {
                    return Err(malformed_batch(topic, *partition, &error));
                }
                _ => break,
            }
        }
        Ok(records)
    }

    /// Opens a batch of the first run, decompresses a part of it, or passes a record.
    fn step(&mut self, records: &mut Vec<ConsumerRecord>, bytes: &mut usize) -> Result<(), Halt> {
        let run = &mut self.runs[0];
        match &mut self.open {
            None => {
                let cursor = RecordCursor::new(&run.batches)?;
                run.batches = run.batches.slice(cursor.header().size..);
                self.open = Some(cursor);
            }
            Some(cursor) => match cursor.peek()? {
                Step::Lacks(least) => match &mut self.memory {
                    Some(memory) => memory.unpack(cursor, least)?,
                    None => _ = cursor.unpack(usize::MAX)?,
                },
                Step::Record(record) => {
                    if record.offset >= run.from {
                        if let Some(memory) = &mut self.memory {
                            *bytes += memory.lend(&record, *bytes)?;
                        }
                        records.push(consumer_record(
                            &run.topic,
                            run.partition,
                            cursor.header(),
                            &record,
                        ));
                        run.from = record.offset.next();
                    }
                    cursor.pass(record.size);
                }
            },
        }
        if self.open.as_ref().is_some_and(|cursor| cursor.header().record_count == 0) {
            self.close_batch();
            self.runs.pop_front_if(|run| run.batches.is_empty());
        }
        Ok(())
    }

    fn close_batch(&mut self) {
        self.open = None;
        if let Some(memory) = &mut self.memory {
            memory.window.shrink_to(0);
        }
    }
}

impl DecodedMemory {
    /// The largest record, which leaves room for its window and its copies.
    fn max_record_bytes(&self) -> usize {
        (self.window.budget().limit() / (COPIES_OF_RECORD + 1)).max(OWN_BYTES)
    }

    /// Decompresses at least `least` bytes, and more if the budget has much room.
    fn unpack(&mut self, cursor: &mut RecordCursor, least: usize) -> Result<(), Halt> {
        let limit = self.max_record_bytes();
        if least > limit {
            return Err(Halt::TooLarge(limit));
        }
        cursor.drop_window();
        self.window.shrink_to(0);
        let ahead =
            (cursor.passed_bytes() / LEAST_WINDOW_PART).max(self.window.budget().free() / 4);
        let size = ahead.min(MAX_WINDOW_BYTES).min(limit).max(least).max(OWN_BYTES);
        if !self.window.try_grow_to(size - OWN_BYTES) {
            return Err(Halt::Later);
        }
        let unpacked = cursor.unpack(size)?;
        self.window.shrink_to(unpacked.saturating_sub(OWN_BYTES));
        Ok(())
    }

    /// The memory of a record that is returned after others of `before` bytes.
    fn lend(&mut self, record: &Record<'_>, before: usize) -> Result<usize, Halt> {
        let headers = record.headers().count() * size_of::<(String, Option<Bytes>)>();
        let bytes = size_of::<ConsumerRecord>() + record.size + headers;
        let limit = self.max_record_bytes();
        if before + bytes <= OWN_BYTES {
            return Ok(bytes);
        }
        if before > 0 {
            return Err(Halt::Later);
        }
        if bytes > limit {
            return Err(Halt::TooLarge(limit));
        }
        // One reader at a time may overrun the budget, since windows alone may fill it.
        if self.lent.budget().is_overrun() {
            return Err(Halt::Later);
        }
        self.lent.grow_to(bytes * COPIES_OF_RECORD);
        Ok(bytes)
    }
}

pub(crate) fn consumer_record(
    topic: &str,
    partition: i32,
    header: &BatchHeader,
    record: &Record<'_>,
) -> ConsumerRecord {
    let owned = |bytes: &[u8]| Bytes::copy_from_slice(bytes);
    let headers = record
        .headers()
        .map(|header| (String::from_utf8_lossy(header.key).into_owned(), header.value.map(owned)));
    ConsumerRecord {
        topic: topic.to_owned(),
        partition,
        offset: record.offset,
        timestamp: record.timestamp,
        is_append_time: header.timestamp_type() == TimestampType::LogAppendTime,
        leader_epoch: header.leader_epoch,
        delivery_count: None,
        key: record.key.map(owned),
        value: record.value.map(owned),
        headers: headers.collect(),
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{Offset, Timestamp};
    use millrace_protocol::batch::BatchBuilder;
    use millrace_protocol::compression::Compression;

    use super::*;

    fn unread(budget: &Arc<Budget>, records: usize, value_bytes: usize) -> Unread {
        let mut builder = BatchBuilder::compressed(Compression::Zstd);
        (0..records)
            .for_each(|_| builder.push(Timestamp(1), None, Some(&vec![7; value_bytes]), &[]));
        let batches = builder.build().unwrap().freeze();
        let mut unread = Unread::new(Some(budget));
        unread.push(FetchedBatches { topic: "t".into(), partition: 0, from: Offset(1), batches });
        unread
    }

    #[test]
    fn many_readers_of_dense_batches_stay_near_their_budget_and_get_every_record() {
        for (records, value_bytes) in [(5_000, 500), (8, 300_000)] {
            let budget = Budget::new(2 << 20);
            let mut readers =
                Vec::from_iter((0..12).map(|_| (unread(&budget, records, value_bytes), 1)));
            for _round in 0..10_000 {
                for (reader, next) in &mut readers {
                    reader.end_loan();
                    for record in reader.take(usize::MAX).unwrap() {
                        assert_eq!(record.offset, Offset(*next));
                        *next += 1;
                    }
                    assert!(budget.used() <= 2 * budget.limit());
                }
            }
            assert!(readers.iter().all(|(_, next)| *next == records as i64), "{value_bytes}");
            assert_eq!(budget.used(), 0);
        }
    }

    #[test]
    fn a_record_beyond_the_budget_is_named_and_not_skipped() {
        let mut reader = unread(&Budget::new(1 << 20), 2, 1 << 20);
        for _ in 0..2 {
            let error = reader.take(1).unwrap_err().to_string();
            assert!(error.contains("offset 1 of t-0 needs more"), "{error}");
        }
    }
}
