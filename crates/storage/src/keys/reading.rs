//! Reads the keys of one segment: from its index, and from the batches behind that.
//!
//! No error of an index file is an error of the log. An index that cannot be used counts as empty.

use std::ops::Range;
use std::sync::Arc;

use millrace_model::limits::KEY_RUN_LOG_BYTES;
use millrace_model::{Offset, Uuid};

use super::STEP_UNPACKED_BYTES;
use super::cache::{Item, KeyCache};
use crate::batch::{self, BatchPlace};
use crate::error::StorageError;
use crate::key_format::entries::{Entries, Mark};
use crate::key_format::run::{HEADER_BYTES, Run};
use crate::key_format::short_hash;
use crate::names::FileKind;
use crate::scan::{ReadBuffer, Scanned, Scanner};
use crate::segment_files::{IndexFile, KeyIndex};
use crate::segment_view::SegmentView;

/// The most bytes behind a segment's last run that are hashed for a look-up. With more, the indexer lags.
pub(crate) const MAX_RECENT_BYTES: u64 = 2 * KEY_RUN_LOG_BYTES;

impl Entries {
    /// Adds the next batches of a segment, about `bytes` of them at most; waits for the disk. After an
    /// error the entries must not be used. Returns the bytes that decompression has added.
    pub(crate) fn read(
        &mut self,
        topic: Uuid,
        segment: &SegmentView,
        bytes: u64,
    ) -> Result<u64, StorageError> {
        let mut unpacked = 0;
        let until = self.end.position.saturating_add(bytes);
        let flaw = segment.files.read(FileKind::Log, |file| {
            let buffer = ReadBuffer::default();
            let mut scanner = Scanner::resume(file, self.end.position, segment.size, buffer);
            loop {
                let (position, header) = match scanner.next_verified()? {
                    Scanned::Batch(position, header) => (position, header),
                    Scanned::End => return Ok(None),
                    Scanned::Torn(why) => return Ok(Some(why)),
                };
                // No checksum covers a batch's offset, so the batch behind the last one is checked too.
                let place = BatchPlace { limit: segment.end, ..BatchPlace::at(self.end.offset) };
                if let Err(why) = place.check(&header) {
                    return Ok(Some(why));
                }
                if position >= until || self.is_full() || unpacked >= STEP_UNPACKED_BYTES {
                    return Ok(None);
                }
                match self.add(topic, &header, scanner.batch(position, &header)?) {
                    Ok(added) => unpacked += added,
                    Err(why) => return Ok(Some(why)),
                }
            }
        })?;
        flaw.map_or(Ok(unpacked), |why| {
            Err(StorageError::corrupt(&segment.files.path(FileKind::Log), why))
        })
    }
}

impl KeyIndex {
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
        let mut position = 0;
        let mut from = segment.base();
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
