//! Leaves batches without records out of the answers to consumers.
//!
//! Compaction and restores write such batches. Several clients move on only by the records that they
//! decode, and stop, loop or crash at an empty batch. A gap in the offsets is harmless to all of them.
//!
//! An empty batch stays if it is the last one that the consumer may read. Only that batch takes the
//! consumer's position to the end, as in Kafka.

use std::ops::Range;

use bytes::Bytes;
use millrace_model::Offset;
use millrace_model::limits::{MAX_DECOMPRESSED_BATCH_BYTES, MAX_SKIPPED_BYTES, MIN_SKIPPED_BYTES};
use millrace_protocol::batch::{BatchHeader, RecordSet, batches};
use millrace_protocol::compression::Compression;

/// How much of one read an answer may take.
#[derive(Clone, Copy)]
pub struct Bounds {
    /// The high watermark, or with `read_committed` the last stable offset.
    pub end: Offset,
    /// Most bytes of batches.
    pub max_bytes: usize,
    /// Whether the first batch is taken even if it is larger.
    pub at_least_one: bool,
}

/// The batches of one read that a consumer gets.
#[derive(Default)]
pub struct Selection {
    /// Runs of whole batches.
    pub parts: Vec<Bytes>,
    /// The bytes between the runs, counted in the log from the beginning of the first run.
    pub omitted: Vec<Range<usize>>,
    /// Whether one of the batches has a record.
    pub has_records: bool,
    /// The records for a consumer in the batches, without the markers of transactions.
    pub record_count: u64,
    /// If the read had only empty batches and more batches follow: the last of them.
    pub skipped: Option<Skipped>,
}

/// The empty batch behind which a read goes on.
pub struct Skipped {
    /// The bytes of the empty batch.
    pub batch: Bytes,
    /// The offset after the empty batch.
    pub next: Offset,
    /// The size of the whole read.
    pub read_bytes: usize,
}

impl Selection {
    /// All of `parts`.
    pub fn of_all(parts: Vec<Bytes>) -> Selection {
        Selection { has_records: !parts.is_empty(), parts, ..Selection::default() }
    }

    /// The batches of `parts` that have records and fit `bounds`.
    pub fn for_consumer(parts: Vec<Bytes>, bounds: Bounds) -> Selection {
        let read_bytes = parts.iter().map(Bytes::len).sum();
        let fits = read_bytes <= bounds.max_bytes;
        if fits && let Some(record_count) = count_unless_one_is_empty(&parts) {
            return Selection { record_count, ..Selection::of_all(parts) };
        }
        let mut selection = Selection::default();
        // Bytes that were taken, and their extent in the log.
        let mut taken = 0;
        let mut extent = 0;
        for part in &parts {
            let mut run = 0..0;
            let mut position = 0;
            for batch in batches(part).flatten() {
                let Ok(header) = batch.header() else { break };
                let place = position..position + header.size;
                position = place.end;
                if batch.is_empty() && header.next_offset() < bounds.end {
                    selection.push(part, std::mem::replace(&mut run, position..position));
                    if taken == 0 {
                        let next = header.next_offset();
                        selection.skipped =
                            Some(Skipped { batch: part.slice(place), next, read_bytes });
                    } else {
                        selection.omit(extent..extent + header.size);
                        extent += header.size;
                    }
                    continue;
                }
                selection.skipped = None;
                if taken + header.size > bounds.max_bytes && !(bounds.at_least_one && taken == 0) {
                    selection.push(part, run);
                    return selection;
                }
                taken += header.size;
                extent += header.size;
                run.end = position;
                selection.has_records |= !batch.is_empty();
                selection.record_count += data_records(&header);
            }
            selection.push(part, run);
        }
        selection
    }

    /// Copies the batches, so that they do not keep the whole read in memory.
    pub fn detach(&mut self) {
        let skipped = self.skipped.as_mut().map(|skipped| &mut skipped.batch);
        for bytes in self.parts.iter_mut().chain(skipped) {
            *bytes = Bytes::copy_from_slice(bytes);
        }
    }

    fn push(&mut self, part: &Bytes, run: Range<usize>) {
        if !run.is_empty() {
            self.parts.push(part.slice(run));
        }
    }

    fn omit(&mut self, bytes: Range<usize>) {
        match self.omitted.last_mut() {
            Some(last) if last.end == bytes.start => last.end = bytes.end,
            _ => self.omitted.push(bytes),
        }
    }
}

/// Whether a batch is empty, or is compressed and has no record from this offset on. Only a batch with
/// a gap that a consumer has read in part is decompressed.
pub fn needs_stand_in(header: &BatchHeader, batch: &[u8], from: Offset) -> bool {
    let may_end_early = from > header.base_offset
        && header.record_count <= header.last_offset_delta
        && header.compression().is_ok_and(|codec| codec != Compression::None);
    let ends_early = |records: RecordSet<'_>| {
        records.iter().all(|record| record.is_ok_and(|record| record.offset < from))
    };
    header.record_count == 0
        || (may_end_early
            && RecordSet::of_batch(batch, MAX_DECOMPRESSED_BATCH_BYTES).is_ok_and(ends_early))
}

/// The records of all batches; `None` if a batch is empty.
fn count_unless_one_is_empty(parts: &[Bytes]) -> Option<u64> {
    let all = parts.iter().flat_map(|part| batches(part).flatten());
    let counts = all.map(|batch| {
        (!batch.is_empty()).then(|| batch.header().map_or(0, |header| data_records(&header)))
    });
    counts.sum()
}

fn data_records(header: &BatchHeader) -> u64 {
    if header.is_control() { 0 } else { header.record_count.try_into().unwrap_or(0) }
}

/// Bounds the reads that find only empty batches, for all partitions of a request together.
#[derive(Default)]
pub struct SkipBudget {
    spent: usize,
    spent_on_partition: usize,
}

impl SkipBudget {
    /// Begins the count for the next partition.
    pub fn begin_partition(&mut self) {
        self.spent_on_partition = 0;
    }

    /// Counts a read of so many bytes. Returns whether another read may follow.
    pub fn spend(&mut self, bytes: usize) -> bool {
        self.spent += bytes.max(MIN_SKIPPED_BYTES);
        self.spent_on_partition += bytes.max(MIN_SKIPPED_BYTES);
        self.spent < MAX_SKIPPED_BYTES
    }

    /// Whether this partition took most of the budget. The next request would get no further then.
    pub fn is_spent_on_partition(&self) -> bool {
        self.spent_on_partition > MAX_SKIPPED_BYTES / 2
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;
    use millrace_protocol::batch::restored::filler;
    use millrace_protocol::batch::{BatchBuilder, BatchOptions, HEADER_BYTES};

    use super::*;

    fn batch(offset: i64, has_record: bool) -> Vec<u8> {
        if !has_record {
            return filler(Offset(offset), Offset(offset + 1)).to_vec();
        }
        let options = BatchOptions { base_offset: Offset(offset), ..BatchOptions::default() };
        let mut builder = BatchBuilder::new(options);
        builder.push(Timestamp(1), None, Some(b"value"), &[]);
        builder.build().unwrap().to_vec()
    }

    fn check(log: &[Vec<u8>], per_part: usize, bounds: Bounds) {
        let parts = log.chunks(per_part).map(|part| part.concat().into()).collect();
        let found = Selection::for_consumer(parts, bounds);

        let is_last = |at: usize| at as i64 + 1 == bounds.end.get();
        let stays = |at: &usize| log[*at].len() > HEADER_BYTES || is_last(*at);
        let staying = Vec::from_iter((0..log.len()).filter(stays));
        let mut expected = Vec::new();
        for batch in staying.iter().map(|at| &log[*at]) {
            let is_forced = bounds.at_least_one && expected.is_empty();
            if expected.len() + batch.len() > bounds.max_bytes && !is_forced {
                break;
            }
            expected.extend_from_slice(batch);
        }
        assert_eq!(found.parts.concat(), expected);
        assert_eq!(found.has_records, expected.len() > HEADER_BYTES);
        let next = staying.is_empty().then_some(Offset(log.len() as i64));
        assert_eq!(found.skipped.map(|skipped| skipped.next), next);

        let mut stored = log[staying.first().copied().unwrap_or(0)..].concat();
        found.omitted.into_iter().rev().for_each(|bytes| drop(stored.drain(bytes)));
        assert!(stored.starts_with(&expected));
    }

    #[test]
    fn of_any_six_batches_only_empty_ones_before_the_end_are_left_out() {
        for pattern in 0..1 << 6 {
            let log = Vec::from_iter((0..6).map(|at| batch(at, pattern & (1 << at) != 0)));
            for (per_part, end) in [(1, 6), (1, 7), (4, 6), (4, 7), (6, 6), (6, 7)] {
                for (max_bytes, at_least_one) in [(1, true), (1, false), (150, true), (999, false)]
                {
                    check(&log, per_part, Bounds { end: Offset(end), max_bytes, at_least_one });
                }
            }
        }
    }

    #[test]
    fn only_a_partition_that_took_most_of_the_budget_is_given_up() {
        let mut budget = SkipBudget::default();
        let reads = (1..).find(|_| !budget.spend(HEADER_BYTES));
        assert_eq!(reads, Some(MAX_SKIPPED_BYTES / MIN_SKIPPED_BYTES));
        assert!(budget.is_spent_on_partition());
        budget.begin_partition();
        assert!(!budget.spend(HEADER_BYTES) && !budget.is_spent_on_partition());
    }
}
