//! Reads producers, and the index of aborted transactions, from batches.

use std::io;
use std::ops::Range;

use millrace_host::DiskFile;
use millrace_model::{Offset, ProducerId};

use super::{ProducerStates, snapshot_files};
use crate::batch::{self, BatchPlace, Header};
use crate::error::StorageError;
use crate::log_identity::LogIdentity;
use crate::names::FileKind;
use crate::scan::{Scanned, Scanner};
use crate::segment::Extent;
use crate::segment_files::SegmentFiles;
use crate::txn_index::TxnIndex;

/// Follows the transactions of a log from segment to segment.
#[derive(Default)]
pub(crate) struct TxnIndexBuilder {
    producers: ProducerStates,
    index: TxnIndex,
}

/// The base of a segment whose batches are damaged.
pub(crate) struct DamagedSegment(pub(crate) Offset);

/// Which batches of producers a replay compares with their checksums. A flipped producer id would open a
/// transaction that no marker ends.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Checks {
    All,
    /// Those that do not just continue what their producer did. Of the others it reads only the header,
    /// since a failover may wait for it.
    Surprises,
}

impl ProducerStates {
    /// Records the batches between these `positions` of a segment's file that overlap `offsets`. False if
    /// one of them is damaged; it is left out, and so are all behind a damaged header.
    pub(crate) fn replay(
        &mut self,
        file: &dyn DiskFile,
        positions: Range<u64>,
        offsets: Range<Offset>,
        checks: Checks,
    ) -> io::Result<bool> {
        let mut scanner = Scanner::headers(file, positions.start, positions.end);
        let mut is_intact = true;
        loop {
            let (position, header) = match scanner.next_header()? {
                Scanned::Batch(position, header) if header.base_offset < offsets.end => {
                    (position, header)
                }
                step => return Ok(is_intact && !matches!(step, Scanned::Torn(_))),
            };
            let is_anonymous = header.producer_id == ProducerId::NONE && !header.is_transactional();
            if header.next_offset() <= offsets.start || is_anonymous {
                continue;
            }
            let mut marker = None;
            if checks == Checks::All || !self.is_continued_by(&header) {
                let bytes = scanner.batch(position, &header)?;
                if !batch::crc_matches(bytes) {
                    is_intact = false;
                    continue;
                }
                marker = header.is_control().then_some(bytes).and_then(batch::control_marker);
            }
            self.note(&header, marker, None);
        }
    }

    /// Whether a batch has the next sequence of a known producer, and neither begins nor ends a transaction.
    fn is_continued_by(&self, header: &Header) -> bool {
        self.get(header.producer_id).is_some_and(|producer| {
            producer.epoch == header.producer_epoch
                && producer.last_sequence().get().checked_add(1) == Some(header.base_sequence.get())
                && producer.transaction_start.is_some() == header.is_transactional()
                && !header.is_control()
        })
    }
}

impl TxnIndexBuilder {
    /// Adds the next batch.
    pub(crate) fn add(&mut self, header: &Header, bytes: &[u8]) {
        if header.is_transactional() {
            let marker = header.is_control().then_some(bytes).and_then(batch::control_marker);
            self.producers.unstable.note_high_watermark(header.next_offset());
            self.index.aborted.extend(self.producers.note(header, marker, None));
            self.index.is_used = true;
        }
    }

    /// Ends a segment, and returns its index.
    pub(crate) fn end_segment(&mut self) -> TxnIndex {
        self.producers.retain(|producer| producer.transaction_start.is_some());
        let first_open = self.producers.unstable.first_open();
        let is_used = self.index.is_used || first_open.is_some();
        TxnIndex { first_open, is_used, ..std::mem::take(&mut self.index) }
    }

    /// Makes the index of the last of `segments`, which begin with the log's first segment. Reading
    /// begins at the newest segment with an intact producer snapshot.
    pub(crate) fn rebuild(
        log: &LogIdentity,
        segments: &[Extent],
    ) -> Result<Result<TxnIndex, DamagedSegment>, StorageError> {
        let mut builder = TxnIndexBuilder::default();
        let mut first = 0;
        for (place, (segment, _)) in segments.iter().enumerate().rev() {
            if let Some(producers) = snapshot_files::before(log, segment)? {
                builder.producers = producers;
                first = place;
                break;
            }
        }
        let mut index = TxnIndex::default();
        for (segment, size) in &segments[first..] {
            if *size > 0 && !builder.add_segment(segment, *size)? {
                return Ok(Err(DamagedSegment(segment.base)));
            }
            index = builder.end_segment();
        }
        Ok(Ok(index))
    }

    /// Adds the batches of a segment. False if they are damaged.
    fn add_segment(&mut self, segment: &SegmentFiles, size: u64) -> Result<bool, StorageError> {
        segment.read_uncached(FileKind::Log, |file| {
            let mut scanner = Scanner::whole(file, 0, size);
            let mut place = BatchPlace::at(segment.base);
            loop {
                match scanner.next_verified()? {
                    Scanned::Batch(at, header) if place.advance(&header, true).is_ok() => {
                        self.add(&header, scanner.batch(at, &header)?);
                    }
                    step => return Ok(matches!(step, Scanned::End)),
                }
            }
        })
    }
}
