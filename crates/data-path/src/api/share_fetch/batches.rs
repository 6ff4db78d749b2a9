//! The batches of one read as a window sees them: which offsets have a record for a member.

use std::ops::Range;

use bytes::Bytes;
use millrace_model::{Offset, Planted};
use millrace_protocol::batch::{BatchHeader, HEADER_BYTES, RawBatch, batches};
use millrace_protocol::compression::output_limit;
use millrace_queue::Span;
use millrace_storage::AbortedTransaction;

use crate::api::common::partition_reader::Selection;

/// The batches of one read.
pub(super) struct ReadBatches {
    /// The offsets that the read has covered.
    pub offsets: Range<Offset>,
    /// The records for members: no markers, no aborted ones, and none that compaction removed.
    pub spans: Vec<Span>,
    parts: Vec<Bytes>,
    places: Vec<Place>,
}

/// Where a batch lies.
struct Place {
    part: usize,
    in_part: Range<usize>,
    /// Its position in the log, counted from the first batch.
    in_log: usize,
}

impl ReadBatches {
    /// The batches of a read that began at `from`.
    pub fn new(from: Offset, read: &Selection, aborted: &[AbortedTransaction]) -> ReadBatches {
        let mut found = ReadBatches {
            offsets: from..from,
            spans: Vec::new(),
            parts: read.parts.clone(),
            places: Vec::new(),
        };
        let mut omitted = read.omitted.iter().peekable();
        let mut in_log = 0;
        for (part, bytes) in read.parts.iter().enumerate() {
            let mut position = 0;
            for batch in batches(bytes).map_while(Result::ok) {
                let Ok(header) = batch.header() else { return found };
                in_log = omitted.next_if(|gap| gap.start == in_log).map_or(in_log, |gap| gap.end);
                if !header.is_control() && !batch.is_empty() && !is_aborted(&header, aborted) {
                    found.add_spans(&batch, &header);
                }
                found.places.push(Place {
                    part,
                    in_part: position..position + header.size,
                    in_log,
                });
                found.offsets.end = header.next_offset();
                position += header.size;
                in_log += header.size;
            }
        }
        found
    }

    /// The number of batches.
    pub fn len(&self) -> usize {
        self.places.len()
    }

    /// The size of some of the batches.
    pub fn bytes_of(&self, chosen: &[usize]) -> usize {
        chosen.iter().map(|batch| self.places[*batch].in_part.len()).sum()
    }

    /// The bytes of some of the batches, and the bytes that lie between these in the log, counted
    /// from the first of them.
    pub fn take(&self, chosen: &[usize]) -> (Vec<Bytes>, Vec<Range<usize>>) {
        let origin = chosen.first().map_or(0, |first| self.places[*first].in_log);
        let are_adjacent = |one: &usize, next: &usize| {
            one + 1 == *next && self.places[*one].part == self.places[*next].part
        };
        let mut parts = Vec::new();
        let mut omitted = Vec::new();
        let mut extent = 0;
        for run in chosen.chunk_by(are_adjacent) {
            let first = &self.places[run[0]];
            let last = &self.places[run[run.len() - 1]];
            let bytes = self.parts[first.part].slice(first.in_part.start..last.in_part.end);
            let position = first.in_log - origin;
            omitted.extend(Some(extent..position).filter(|gap| !gap.is_empty()));
            extent = position + bytes.len();
            parts.push(bytes);
        }
        (parts, omitted)
    }

    /// Adds the records of the next batch. Only a batch that compaction has thinned is unpacked.
    fn add_spans(&mut self, raw: &RawBatch<'_>, header: &BatchHeader) {
        let batch = self.places.len();
        let is_whole = i64::from(header.record_count) > i64::from(header.last_offset_delta);
        let limit = output_limit(header.size.saturating_sub(HEADER_BYTES));
        let records = if is_whole { None } else { raw.records(limit).ok() };
        let offsets = records.and_then(|records| {
            let offsets = records.iter().map(|record| record.ok().map(|record| record.offset));
            offsets.collect::<Option<Vec<Offset>>>()
        });
        let Some(offsets) = offsets else {
            return self
                .spans
                .push(Span { offsets: header.base_offset..header.next_offset(), batch });
        };
        for run in offsets.chunk_by(|one, next| one.next() == *next) {
            self.spans.push(Span { offsets: run[0]..run[run.len() - 1].next(), batch });
        }
    }
}

fn is_aborted(header: &BatchHeader, aborted: &[AbortedTransaction]) -> bool {
    let covers = |transaction: &AbortedTransaction| {
        transaction.producer == header.producer_id
            && (transaction.first..=transaction.last).contains(&header.last_offset())
    };
    if Planted::AcquiresAborted.is_here() {
        return false;
    }
    header.is_transactional() && aborted.iter().any(covers)
}
