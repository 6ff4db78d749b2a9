//! Makes the index of aborted transactions from batches.

use millrace_model::{Offset, PartitionId};

use super::{ProducerStates, snapshot_files};
use crate::batch::{self, BatchPlace, Header};
use crate::error::StorageError;
use crate::names::FileKind;
use crate::scan::{Scanner, Step};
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
        self.producers.by_id.retain(|_, producer| producer.transaction_start.is_some());
        let first_open = self.producers.unstable.first_open();
        let is_used = self.index.is_used || first_open.is_some();
        TxnIndex { first_open, is_used, ..std::mem::take(&mut self.index) }
    }

    /// Makes the index of the last of `segments`, which begin with the log's first segment. Reading
    /// begins at the newest segment with an intact producer snapshot.
    pub(crate) fn rebuild(
        id: PartitionId,
        segments: &[Extent],
    ) -> Result<Result<TxnIndex, DamagedSegment>, StorageError> {
        let mut builder = TxnIndexBuilder::default();
        let mut first = 0;
        for (place, (segment, _)) in segments.iter().enumerate().rev() {
            if let Some(producers) = snapshot_files::before(id, segment)? {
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
                    Step::Batch(at, header) if place.advance(&header, true).is_ok() => {
                        self.add(&header, scanner.batch(at, &header)?);
                    }
                    step => return Ok(matches!(step, Step::End)),
                }
            }
        })
    }
}
