//! Makes the index of aborted transactions from batches.

use millrace_host::disk;
use millrace_model::Offset;

use super::{MAX_SNAPSHOT_BYTES, ProducerStates, decode};
use crate::batch::{self, BatchPlace, Header};
use crate::error::{IfExists, IoContext, StorageError};
use crate::files::Folder;
use crate::names::{self, FileKind};
use crate::scan::{Scanner, Step};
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

    /// Makes the index of the last of `segments`, which are the bases and sizes from the log's first
    /// segment on. Reading begins at the newest segment with an intact producer snapshot.
    pub(crate) fn rebuild(
        folder: &Folder,
        segments: &[(Offset, u64)],
    ) -> Result<Result<TxnIndex, DamagedSegment>, StorageError> {
        let (mut builder, mut first) = (TxnIndexBuilder::default(), 0);
        for (place, (base, _)) in segments.iter().enumerate().rev() {
            let path = folder.path.join(names::file(*base, FileKind::Snapshot));
            let content = disk::read_file(&*folder.disk, &path, MAX_SNAPSHOT_BYTES);
            let content = content.doing("reading", &path).if_exists()?;
            if let Some(producers) = content.and_then(|content| decode(&content).ok()) {
                (builder.producers, first) = (producers, place);
                break;
            }
        }
        let mut index = TxnIndex::default();
        for (base, size) in &segments[first..] {
            if *size > 0 && !builder.add_segment(folder, *base, *size)? {
                return Ok(Err(DamagedSegment(*base)));
            }
            index = builder.end_segment();
        }
        Ok(Ok(index))
    }

    /// Adds the batches of a segment. False if they are damaged.
    fn add_segment(
        &mut self,
        folder: &Folder,
        base: Offset,
        size: u64,
    ) -> Result<bool, StorageError> {
        folder.reader(base, FileKind::Log)?.read(|file| {
            let (mut scanner, mut place) = (Scanner::whole(file, 0, size), BatchPlace::at(base));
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
