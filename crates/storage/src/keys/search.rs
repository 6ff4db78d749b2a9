//! One look-up in one partition: which offsets are left, and what it has found. It is given batches,
//! from a log or from the tier.

use std::collections::VecDeque;
use std::ops::Range;

use bytes::Bytes;
use millrace_model::limits::{MAX_LOOK_UP_ANSWER_BYTES, MAX_LOOK_UP_READ_BYTES};
use millrace_model::{Offset, Timestamp};
use millrace_protocol::batch::{BatchError, Record, RecordSet, TimestampType};

use super::STEP_UNPACKED_BYTES;
use crate::batch::{self, Header};
use crate::error::{ReadError, StorageError};
use crate::txn_index::AbortedTransaction;

/// What a record takes in an answer beside its own bytes, and each of its headers.
const FIELD_BYTES: usize = 64;

/// A record with the key that was looked up.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeyRecord {
    /// The record's offset.
    pub offset: Offset,
    /// The record's timestamp.
    pub timestamp: Timestamp,
    /// Who set the timestamp.
    pub timestamp_type: TimestampType,
    /// The value; `None` in a tombstone.
    pub value: Option<Bytes>,
    /// The name and the value of each header.
    pub headers: Vec<(Bytes, Option<Bytes>)>,
}

/// What the look-ups of one request may still use. The last step may take more.
#[derive(Clone, Copy, Debug)]
pub struct LookUpBudget {
    /// Bytes of batches and indexes to read. Batches count as they are after decompression.
    pub read_bytes: u64,
    /// Bytes of records to find.
    pub answer_bytes: usize,
}

impl Default for LookUpBudget {
    fn default() -> LookUpBudget {
        LookUpBudget { read_bytes: MAX_LOOK_UP_READ_BYTES, answer_bytes: MAX_LOOK_UP_ANSWER_BYTES }
    }
}

/// A look-up in one partition. It sees what a `read_committed` consumer sees.
#[derive(Clone, Debug)]
pub struct KeySearch {
    /// The key.
    pub key: Bytes,
    /// Whether the search goes forward. Otherwise it begins at the newest record.
    pub oldest_first: bool,
    /// The offsets that are not searched yet. They must end at the last stable offset or before.
    pub offsets: Range<Offset>,
    /// The search pauses when it has found so many records.
    pub max_records: usize,
    /// The records, in the order of the search.
    pub found: Vec<KeyRecord>,
    /// Bytes of batches and indexes that were read.
    pub read_bytes: u64,
}

impl KeySearch {
    /// A search that has not begun.
    pub fn new(key: Bytes, oldest_first: bool, offsets: Range<Offset>, max_records: usize) -> Self {
        KeySearch { key, oldest_first, offsets, max_records, found: Vec::new(), read_bytes: 0 }
    }

    /// The offset at which the search goes on; `None` if it is complete or must pause.
    pub fn next_offset(&self, budget: &LookUpBudget) -> Option<Offset> {
        let goes_on = !self.offsets.is_empty() && budget.read_bytes > 0 && self.takes_more(budget);
        goes_on
            .then(|| if self.oldest_first { self.offsets.start } else { self.offsets.end.plus(-1) })
    }

    /// Counts bytes that were read for the search.
    pub fn count_read(&mut self, bytes: u64, budget: &mut LookUpBudget) {
        self.read_bytes += bytes;
        budget.read_bytes = budget.read_bytes.saturating_sub(bytes);
    }

    /// Goes on behind these offsets, which do not hold the key. No other offsets may lie before them in
    /// the order of the search.
    pub fn pass(&mut self, offsets: &Range<Offset>) {
        if self.oldest_first {
            self.offsets.start = self.offsets.start.max(offsets.end);
        } else {
            self.offsets.end = self.offsets.end.min(offsets.start);
        }
    }

    /// Searches whole batches, which are all that can hold the key among the offsets `covered`. These
    /// must be next in the order of the search. It may decompress, so it must not run on a thread that
    /// serves sockets. It stops early only if the search must pause.
    ///
    /// # Errors
    /// If a batch is malformed.
    pub fn search_batches(
        &mut self,
        parts: &[Bytes],
        covered: &Range<Offset>,
        aborted: &[AbortedTransaction],
        budget: &mut LookUpBudget,
    ) -> Result<(), ReadError> {
        self.search_with(parts, covered, budget, |header| Ok(is_aborted(header, aborted))).map(drop)
    }

    /// Like [`KeySearch::search_batches`]. `is_aborted` is asked only about transactional batches with
    /// the key. After its error the search can go on from where it is. Returns whether it has passed
    /// all of `covered`.
    pub(crate) fn search_with<E: From<ReadError>>(
        &mut self,
        parts: &[Bytes],
        covered: &Range<Offset>,
        budget: &mut LookUpBudget,
        mut is_aborted: impl FnMut(&Header) -> Result<bool, E>,
    ) -> Result<bool, E> {
        let mut batches = Vec::new();
        for part in parts {
            self.count_read(part.len() as u64, budget);
            let whole = batch::whole_batches(part);
            batches.extend(whole.map(|(at, header)| (header, &part[at..at + header.size])));
        }
        if !self.oldest_first {
            batches.reverse();
        }
        let wanted = self.offsets.start.max(covered.start)..self.offsets.end.min(covered.end);
        let mut unpacked = 0;
        for (header, whole) in batches {
            let is_wanted = header.base_offset < wanted.end && header.next_offset() > wanted.start;
            if !is_wanted || header.is_control() {
                continue;
            }
            let records = batch::records(whole).map_err(|why| malformed(&header, why))?;
            let (matching, bytes) = self
                .matching(&records, &wanted)
                .map_err(|error| malformed(&header, error.to_string()))?;
            let added = bytes.saturating_sub(whole.len()) as u64;
            self.count_read(added, budget);
            unpacked += added;
            let is_skipped =
                matching.is_empty() || header.is_transactional() && is_aborted(&header)?;
            if !is_skipped {
                for record in matching {
                    self.keep(&header, &record, budget);
                    if !self.takes_more(budget) {
                        return Ok(false);
                    }
                }
            }
            if unpacked >= STEP_UNPACKED_BYTES && budget.read_bytes == 0 {
                let start = header.base_offset.max(wanted.start);
                self.pass(&(start..header.next_offset().min(wanted.end)));
                return Ok(false);
            }
        }
        self.pass(covered);
        Ok(true)
    }

    /// As many records with the key as the search still takes, in its order, and the bytes of all
    /// records.
    fn matching<'a>(
        &self,
        records: &'a RecordSet<'_>,
        wanted: &Range<Offset>,
    ) -> Result<(VecDeque<Record<'a>>, usize), BatchError> {
        let room = self.max_records.saturating_sub(self.found.len()).max(1);
        let mut matching = VecDeque::new();
        let mut bytes = 0;
        for record in records.iter() {
            let record = record?;
            bytes += record.size;
            if record.key == Some(&self.key[..]) && wanted.contains(&record.offset) {
                if self.oldest_first {
                    matching.push_back(record);
                } else {
                    matching.push_front(record);
                }
                matching.truncate(room);
            }
        }
        Ok((matching, bytes))
    }

    fn takes_more(&self, budget: &LookUpBudget) -> bool {
        self.found.len() < self.max_records && budget.answer_bytes > 0
    }

    fn keep(&mut self, header: &Header, record: &Record<'_>, budget: &mut LookUpBudget) {
        let copy = Bytes::copy_from_slice;
        let headers = record.headers().map(|header| (copy(header.key), header.value.map(copy)));
        let headers: Vec<_> = headers.collect();
        let bytes = record.size + FIELD_BYTES * (1 + headers.len());
        budget.answer_bytes = budget.answer_bytes.saturating_sub(bytes);
        self.found.push(KeyRecord {
            offset: record.offset,
            timestamp: record.timestamp,
            timestamp_type: header.timestamp_type(),
            value: record.value.map(copy),
            headers,
        });
        self.pass(&(record.offset..record.offset.next()));
    }
}

/// Whether a transactional batch belongs to one of these transactions.
pub(crate) fn is_aborted(header: &Header, aborted: &[AbortedTransaction]) -> bool {
    aborted.iter().any(|transaction| {
        transaction.producer == header.producer_id
            && transaction.first <= header.last_offset()
            && header.base_offset <= transaction.last
    })
}

fn malformed(header: &Header, why: String) -> ReadError {
    let what = format!("the batch at offset {}", header.base_offset);
    StorageError::Corrupt { what, why }.into()
}
