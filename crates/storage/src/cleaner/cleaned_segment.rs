//! Writes a compacted segment. Its files end in `.cleaned` until it replaces the old segments.

use bytes::{Bytes, BytesMut};
use millrace_model::Offset;

use crate::batch::{self, Header};
use crate::error::StorageError;
use crate::files::NamedFile;
use crate::index;
use crate::log::Log;
use crate::names::{self, CLEANED_SUFFIX, FileKind};
use crate::producers::TxnIndexBuilder;
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;

/// Bytes of one write. Small, since the task does not yield during a write.
const WRITE_BYTES: usize = 128 << 10;

/// Bytes between two syncs, so that the last sync does not occupy the disk for long.
const SYNC_BYTES: u64 = 16 << 20;

/// The disk is asked to begin writing after so many bytes, so that a sync has little to wait for.
const WRITE_BEHIND_BYTES: u64 = 2 << 20;

/// A compacted segment while it is written.
pub(crate) struct CleanedSegment {
    file: NamedFile,
    interval_bytes: u64,
    pub(crate) segment: Segment,
    buffer: BytesMut,
    unsynced: u64,
    /// The disk was asked to write the file up to this position.
    handed_over: u64,

    /// The last batch that was removed completely.
    dropped: Option<Header>,
    /// Whether a transaction marker was removed.
    pub(crate) dropped_marker: bool,
    /// The end of the last batch that has lost a tombstone or a marker; 0 if none has.
    pub(crate) dropped_end: Offset,
}

impl CleanedSegment {
    /// An empty segment that will take the name of `first`.
    pub(crate) fn create(log: &Log, first: &SegmentFiles) -> Result<Self, StorageError> {
        let name = names::suffixed(first.base, FileKind::Log, CLEANED_SUFFIX);
        Ok(CleanedSegment {
            file: first.folder.write(&name, Bytes::new())?,
            interval_bytes: log.settings().index_interval_bytes,
            segment: Segment::new(first.sibling(first.base), log.context.host.clock.wall(), 0),
            buffer: BytesMut::new(),
            unsynced: 0,
            handed_over: 0,
            dropped: None,
            dropped_marker: false,
            dropped_end: Offset::ZERO,
        })
    }

    /// Adds a whole batch. Returns the number of written bytes.
    pub(crate) fn add(
        &mut self,
        bytes: &[u8],
        aborted: &mut TxnIndexBuilder,
    ) -> Result<u64, StorageError> {
        let corrupt = |why: &str| StorageError::corrupt(&self.file.path, why);
        let header = batch::parse(bytes).map_err(|why| corrupt(&why))?;
        if self.segment.size + bytes.len() as u64 > i32::MAX as u64 {
            return Err(corrupt("a compacted segment grows beyond two gigabytes"));
        }
        self.segment.add(&header, self.interval_bytes);
        aborted.add(&header, bytes);
        self.buffer.extend_from_slice(bytes);
        self.dropped = None;
        if self.buffer.len() >= WRITE_BYTES { self.write() } else { Ok(0) }
    }

    /// Notes a batch that was removed completely.
    pub(crate) fn note_dropped(&mut self, header: &Header) {
        self.dropped = Some(*header);
        self.dropped_marker |= header.is_control();
    }

    fn write(&mut self) -> Result<u64, StorageError> {
        let bytes = self.buffer.split().freeze();
        let written = bytes.len() as u64;
        self.file.write_at(bytes, self.segment.size - written)?;
        let end = self.segment.size - self.segment.size % WRITE_BEHIND_BYTES;
        if end > self.handed_over {
            // This is only a hint. The next sync reports a failed write.
            let _ = self.file.handle.drop_cache_range(self.handed_over, end - self.handed_over);
            self.handed_over = end;
        }
        self.unsynced += written;
        if self.unsynced >= SYNC_BYTES {
            self.file.sync()?;
            self.unsynced = 0;
        }
        Ok(written)
    }

    /// Completes and syncs the files. The last batch is kept, at least empty: it shows where the
    /// segment ends, so a gap behind it is a loss.
    pub(crate) fn finish(mut self, aborted: &mut TxnIndexBuilder) -> Result<Segment, StorageError> {
        if let Some(header) = self.dropped.take() {
            self.add(&millrace_protocol::batch::emptied(&header), aborted)?;
        }
        self.write()?;
        self.segment.txn_index = aborted.end_segment();
        self.segment.add_time();
        self.segment.written = self.segment.size;
        let Segment { files, index, .. } = &mut self.segment;
        let mut handles = Vec::new();
        let contents = [
            (FileKind::Index, index::encode(&index.offsets)),
            (FileKind::TimeIndex, index::encode(&index.times)),
        ];
        for (kind, content) in contents {
            let name = names::suffixed(files.base, kind, CLEANED_SUFFIX);
            let file = files.folder.write(&name, content)?;
            file.sync()?;
            handles.push((kind, file.handle));
        }
        self.file.sync()?;
        handles.push((FileKind::Log, self.file.handle));
        files.hold_unnamed(handles);
        index.mark_written(index.offsets.len(), index.times.len());
        Ok(self.segment)
    }
}
