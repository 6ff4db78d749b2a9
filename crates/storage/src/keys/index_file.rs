//! The key index of one segment: its file, and the headers of its runs in memory.
//!
//! No error of this file is an error of the log. An index that cannot be used counts as empty.

use std::ops::Range;
use std::sync::Arc;

use millrace_model::limits::KEY_RUN_LOG_BYTES;
use millrace_model::{Offset, Uuid};

use super::cache::{Item, KeyCache};
use super::entries::{Entries, Mark};
use super::run::{HEADER_BYTES, Run};
use super::short_hash;
use crate::batch;
use crate::names::FileKind;
use crate::segment_files::SegmentFiles;
use crate::segment_view::SegmentView;

/// The most bytes behind a segment's last run that are hashed for a look-up. With more, the indexer lags.
pub(crate) const MAX_RECENT_BYTES: u64 = 2 * KEY_RUN_LOG_BYTES;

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

    fn size(&self) -> Option<u64> {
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

    /// The base offsets of the batches of a run that may hold a hash, rising; `None` if the file is
    /// damaged. Adds the bytes that it reads to `read_bytes`.
    pub(crate) fn batches_with(
        &self,
        run: &Run,
        hash: u32,
        cache: &KeyCache,
        read_bytes: &mut u64,
    ) -> Option<Vec<Offset>> {
        let file = self.file.as_ref()?;
        let mut read = |range: Range<u64>| {
            *read_bytes += range.end - range.start;
            file.read(range)
        };
        let range = run.filter_of(hash);
        let place = (file.0.number, range.start);
        let filter = if let Some(Item::Filter(filter)) = cache.get(place) {
            filter
        } else {
            let filter: Arc<[u8]> =
                read(range).filter(|bytes| run.is_filter_of(hash, bytes))?.into();
            cache.insert(place, Item::Filter(filter.clone()));
            filter
        };
        let Some(page) = run.page_of(hash, &filter) else { return Some(Vec::new()) };
        run.batches_with(hash, &page, &read(page.bytes.clone())?)
    }

    /// Reads the headers of the whole runs; `None` if there is none, or if the last one does not end
    /// with the segment's batch at that place.
    fn load(topic: Uuid, segment: &SegmentView) -> Option<KeyIndex> {
        let file = IndexFile::of(&segment.files);
        let size = file.size()?;
        let mut runs = Vec::new();
        let (mut position, mut from) = (0, segment.base());
        while let Some(header) = file.read(position..position + HEADER_BYTES)
            && let Some(run) = Run::parse(topic, &header, position)
            && run.from == from
            && run.next_position() <= size
        {
            (position, from) = (run.next_position(), run.end.offset);
            runs.push(run);
        }
        let end = runs.last().map(|run| run.end).filter(|end| end.position <= segment.size)?;
        let position = end.position.checked_sub(end.batch_bytes.into())?;
        let mut header = [0; batch::HEADER_BYTES];
        segment.files.read(FileKind::Log, |log| log.read_at(&mut header, position)).ok()?;
        let fits = Mark::behind(position, &batch::parse(&header).ok()?) == end;
        fits.then_some(KeyIndex { file: Some(file), runs, is_abandoned: false })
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

impl SegmentView {
    /// The segment's index. The first call reads the file, and waits for the disk.
    pub(crate) fn key_index(&self, topic: Uuid) -> Arc<KeyIndex> {
        if let Some(known) = self.files.key_index.lock().clone() {
            return known;
        }
        let loaded = Arc::new(KeyIndex::load(topic, self).unwrap_or_default());
        let mut known = self.files.key_index.lock();
        if self.files.check().is_err() {
            return Arc::default();
        }
        // The indexer sets it before it touches the file, so a file that changed meanwhile is not used.
        known.get_or_insert_with(|| loaded.clone()).clone()
    }

    /// Whether the segment may hold a record with one of these keys, aborted or not; waits for the
    /// disk. It is false only if an intact index says so.
    pub(crate) fn may_hold_any(&self, topic: Uuid, fingerprints: &[u64]) -> bool {
        let index = self.key_index(topic);
        let mut rest = Entries::behind(index.end(self.base()));
        if index.runs.is_empty() || self.size > rest.end.position + MAX_RECENT_BYTES {
            return true;
        }
        if rest.read(topic, self, MAX_RECENT_BYTES).is_err() || rest.end.position < self.size {
            return true;
        }
        let no_cache = KeyCache::new(0);
        fingerprints.iter().map(|fingerprint| short_hash(*fingerprint)).any(|hash| {
            let may_hold = |run: &Run| {
                let batches = index.batches_with(run, hash, &no_cache, &mut 0);
                batches.is_none_or(|batches| !batches.is_empty())
            };
            !rest.batches_with(hash).is_empty() || index.runs.iter().any(may_hold)
        })
    }
}
