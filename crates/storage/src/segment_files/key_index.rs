//! The key index of one segment: its file, and the headers of its runs in memory.
//!
//! No error of this file is an error of the log. An index that cannot be used counts as empty.

use std::ops::Range;
use std::sync::Arc;

use millrace_model::Offset;

use super::SegmentFiles;
use crate::key_format::entries::Mark;
use crate::key_format::run::Run;
use crate::names::FileKind;

/// One `.keyindex` file. It has a number of its own, since a segment's index may be made anew.
pub(crate) struct IndexFile(pub(crate) Arc<SegmentFiles>);

/// A segment's index at one moment.
#[derive(Clone, Default)]
pub(crate) struct KeyIndex {
    /// `None` without runs.
    pub(crate) file: Option<Arc<IndexFile>>,
    /// The runs cover the segment from its beginning on, without a gap.
    pub(crate) runs: Vec<Run>,
    /// The indexer has given up, since the batches are damaged or the file cannot be written.
    pub(crate) is_abandoned: bool,
}

impl IndexFile {
    /// The file of this name beside a segment.
    pub(crate) fn of(segment: &SegmentFiles) -> Arc<IndexFile> {
        Arc::new(IndexFile(segment.sibling(segment.base)))
    }

    /// Reads bytes that lie within a run, whose size was compared with the file's.
    pub(crate) fn read(&self, range: Range<u64>) -> Option<Vec<u8>> {
        let mut bytes = vec![0; usize::try_from(range.end - range.start).ok()?];
        let read = self.0.read(FileKind::KeyIndex, |file| file.read_at(&mut bytes, range.start));
        (read.ok()? == bytes.len()).then_some(bytes)
    }

    /// Whether the file ends at `position`, and can be appended to. An encrypted file cannot after a
    /// restart.
    pub(crate) fn takes_run_at(&self, position: u64) -> bool {
        let appends = self.0.read(FileKind::KeyIndex, |file| file.takes_appends());
        self.size() == Some(position) && appends.unwrap_or(false)
    }

    pub(crate) fn size(&self) -> Option<u64> {
        self.0.read(FileKind::KeyIndex, |file| file.len()).ok()
    }
}

impl Drop for IndexFile {
    fn drop(&mut self) {
        self.0.retire();
        self.0.close();
    }
}

impl KeyIndex {
    /// Where the runs end in the segment with this base.
    pub(crate) fn end(&self, base: Offset) -> Mark {
        self.runs.last().map_or_else(|| Mark::start(base), |run| run.end)
    }
}

impl SegmentFiles {
    /// Replaces what memory knows of the index, unless the segment has left its log.
    pub(crate) fn set_key_index(&self, index: KeyIndex) {
        let mut known = self.key_index.lock();
        let before = self.check().ok().and_then(|()| known.replace(Arc::new(index)));
        // Closing its file may wait for the disk.
        drop(known);
        drop(before);
    }

    /// Stops using an index in which damage was found, unless another file has taken its place.
    pub(crate) fn distrust_key_index(&self, damaged: &KeyIndex) {
        let number = |index: &KeyIndex| index.file.as_ref().map(|file| file.0.number);
        let mut known = self.key_index.lock();
        if known.as_deref().is_some_and(|known| number(known) == number(damaged)) {
            *known = Some(Arc::default());
        }
    }
}
