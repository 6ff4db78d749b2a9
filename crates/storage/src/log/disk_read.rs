//! Reads a run of batches from disk, and verifies it.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_model::limits::TURN_BYTES;
use millrace_model::{Offset, Planted};

use super::segment_search::{Joint, Searched, SegmentSearch};
use super::{Log, LogMode, ReadHint};
use crate::batch::{self, HEADER_BYTES};
use crate::checked_batches::PlaceInFile;
use crate::error::{ReadError, StorageError};
use crate::file_range::FileRange;
use crate::log::offset_check::OffsetCheck;
use crate::names::FileKind;
use crate::read_plan::Loaded;
use crate::scan::{Scanned, Scanner};
use crate::segment_view::FOREIGN;
use crate::tail;

/// A read of batches that are not in the tail.
pub(crate) struct DiskRead {
    pub(crate) log: Arc<Log>,
    pub(crate) search: SegmentSearch,
    pub(crate) max_bytes: usize,
    pub(crate) upper: Offset,
    pub(crate) at_least_one: bool,
    /// Bytes of memory that the reader has for the batches.
    pub(crate) room: usize,
}

/// Batches as the disk has returned them.
struct Unverified {
    /// Empty if the first batch is too large.
    batches: Bytes,
    /// Where they were read; `None` if there are none.
    range: Option<FileRange>,
    /// How the batches before them follow each other, up to their first.
    joint: Joint,
    /// Where they end, and the next read begins; `None` if that is not known.
    end: Option<ReadHint>,
    /// The offset of the batch or the segment behind them; `None` if that could not be read.
    next_base: Option<Offset>,
}

impl DiskRead {
    fn from(&self) -> Offset {
        self.search.from
    }

    /// Reads without waiting for the disk, if the previous read ended here and the page cache has
    /// the bytes. They are empty if the first batch is too large.
    pub(crate) fn load_from_page_cache(&self) -> Option<Bytes> {
        Some(self.accept(self.read_page_cache()?))
    }

    /// Like [`DiskRead::load_from_page_cache`], if the batches are intact. Batches beside a gap need the
    /// index too, which may wait for the disk.
    pub(crate) fn load_verified_from_page_cache(&self) -> Option<Loaded> {
        let read = self.read_page_cache()?;
        if read.batches.is_empty() {
            return Some(Loaded::default());
        }
        let mut needs_index = self.touches_gap(&read);
        // An old position looks like a gap, so that check would hide the planted bug.
        if Planted::OldPositionInNewFile.is_here() {
            needs_index = false;
        }
        let is_sound = !needs_index && self.is_own_by_page_cache() && self.is_intact(&read);
        is_sound.then(|| self.accept_with_place(read))
    }

    /// Whether the file still holds this segment, and no other one was put in its place.
    fn is_own_by_page_cache(&self) -> bool {
        let segment = &self.search.segment;
        let file = segment.files.cached(FileKind::Log);
        file.is_some_and(|file| segment.is_confirmed_by_cache(&*file))
    }

    /// Like [`DiskRead::is_own_by_page_cache`], but may wait for the disk.
    fn is_own(&self) -> bool {
        let segment = &self.search.segment;
        // A shorter file may be an older version. Without another replica, its batches are the best there is.
        let needs_size = segment.must_reach_end && self.log.settings().is_replicated;
        let is_other = |file: &dyn DiskFile| {
            Ok((needs_size && file.len()? < segment.size) || segment.is_foreign(file)?)
        };
        matches!(segment.files.read(FileKind::Log, is_other), Ok(false))
    }

    /// Reads batches; may wait for the disk. `None` if no whole batch is within the bounds.
    pub(crate) fn load(mut self) -> Result<Option<Bytes>, ReadError> {
        let read = self.read().map_err(|error| self.explain(error))?;
        Ok(read.map(|read| self.accept(read)).filter(|bytes| !bytes.is_empty()))
    }

    /// Like [`DiskRead::load`], but verifies the batches. Damage is recorded in the log and not
    /// returned.
    pub(crate) fn load_verified(mut self) -> Result<Loaded, ReadError> {
        let mut loaded = self.read_verified().map_err(|error| self.explain(error))?;
        loaded.parts.retain(|bytes| !bytes.is_empty());
        Ok(loaded)
    }

    fn read_verified(&mut self) -> Result<Loaded, ReadError> {
        if let Some(read) = self.read()?.filter(|read| self.is_intact(read))
            && self.is_own()
            && !(self.touches_gap(&read) && self.has_shifted_batch(&read))
        {
            return Ok(self.accept_with_place(read));
        }
        // Finding no batch is suspect too: there must be one, unless it has a wrong offset.
        self.fail_if_damaged()?;
        // An earlier batch with a wrong offset may have passed for the wanted one.
        self.search.skip_new_damage(&self.log.state());
        let Some(read) = self.read()? else {
            // The verifier has read the file under its name. The open one may be another, and hide the batch.
            self.search.segment.files.open_anew();
            return Ok(Loaded::default());
        };
        if !self.is_own() {
            self.fail_if_damaged()?;
            // The name has the right file again, and the open one is another.
            let path = self.search.segment.files.path(FileKind::Log);
            return Err(StorageError::corrupt(&path, FOREIGN).into());
        }
        Ok(Loaded::in_memory(vec![self.intact_part(&read.batches)?]))
    }

    /// Notes where the batches end, for the read that follows.
    fn accept(&self, read: Unverified) -> Bytes {
        if let Some(end) = read.end {
            self.log.state().remember(end);
        }
        read.batches
    }

    fn accept_with_place(&self, mut read: Unverified) -> Loaded {
        let segment = Arc::downgrade(&self.search.segment.files);
        let place = read.range.take().map(|range| PlaceInFile { range, segment });
        Loaded { parts: vec![self.accept(read)], place }
    }

    /// Whether the batches are intact, and their offsets fit between those of their neighbours.
    fn is_intact(&self, read: &Unverified) -> bool {
        let may_have_gaps = self.may_have_gaps();
        let fits = if may_have_gaps {
            read.joint != Joint::Overlap
                && self.ends_before_next(read)
                && !self.has_unknown_gap(read)
        } else {
            read.joint == Joint::Tight
        };
        fits && self.log.is_intact(self.from(), &read.batches, !may_have_gaps)
    }

    /// Whether records are missing behind the last gap that the log knows.
    fn has_unknown_gap(&self, read: &Unverified) -> bool {
        let mut next = self.from();
        batch::whole_batches(&read.batches).any(|(_, header)| {
            let follows_gap =
                std::mem::replace(&mut next, header.next_offset()) < header.base_offset;
            (follows_gap && header.next_offset() > self.log.state().facts.gaps_end)
                || (batch::lacks_records(&header) && self.log.state().has_unknown_holes(&header))
        })
    }

    fn may_have_gaps(&self) -> bool {
        let mut state = self.log.state();
        state.settings.compact
            || state.segment_of(&self.search.segment.files).is_ok_and(|segment| segment.sparse)
    }

    /// Whether there is a gap before, between or behind the batches.
    fn touches_gap(&self, read: &Unverified) -> bool {
        let Some(end) = read.end else { return false };
        let has_inner_gap = || {
            let mut next = None;
            batch::whole_batches(&read.batches).any(|(_, header)| {
                next.replace(header.next_offset()).is_some_and(|next| next < header.base_offset)
            })
        };
        read.joint == Joint::Gap
            || read.next_base > Some(end.offset)
            || (self.may_have_gaps() && has_inner_gap())
    }

    /// Whether the index has other offsets for one of the batches, or for one that the search has passed.
    fn has_shifted_batch(&self, read: &Unverified) -> bool {
        let Some(end) = read.end else { return false };
        let start = end.position - read.batches.len() as u64;
        let segment = &self.search.segment;
        let mut batches = Vec::new();
        let indexed = self.search.indexed().unwrap_or(start).max(self.search.least);
        if indexed < start {
            let mut position = indexed;
            let note = |header: &batch::Header| {
                batches.push((position, *header));
                position += header.size as u64;
            };
            let scan = |file: &dyn DiskFile| Scanner::headers(file, indexed, start).for_each(note);
            if !matches!(segment.files.read(FileKind::Log, scan), Ok(None)) {
                // The index is wrong, or the segment has left the log.
                batches.clear();
            }
        }
        let own =
            batch::whole_batches(&read.batches).map(|(at, header)| (start + at as u64, header));
        let mut check = OffsetCheck::default();
        batches
            .into_iter()
            .chain(own)
            .any(|(at, header)| check.add(&self.log, segment, at, header).is_some())
            || check.finish(&self.log, segment, read.next_base.unwrap_or(end.offset)).is_some()
    }

    /// Among gaps, only the next batch can show that the offset of the last one was raised. If the next
    /// one is known to be damaged, the last one was verified with its segment.
    fn ends_before_next(&self, read: &Unverified) -> bool {
        let Some(ReadHint { offset: end, .. }) = read.end else { return true };
        read.next_base.is_some_and(|next| end <= next)
            || self.known_damage(end.next()).is_some_and(|(from, _)| from == end)
    }

    /// Of batches that seemed wrong, the intact ones at their beginning. Their segment was verified.
    fn intact_part(&self, bytes: &Bytes) -> Result<Bytes, ReadError> {
        let last = batch::whole_batches(bytes).last();
        let end = last.map_or(self.search.from, |(_, header)| header.next_offset());
        if let Some((from, to)) = self.known_damage(end) {
            let before = bytes.slice(tail::cut(bytes, self.from(), from, usize::MAX, false).range);
            let is_intact = !before.is_empty() && self.log.is_intact(self.from(), &before, false);
            return if is_intact { Ok(before) } else { Err(ReadError::Damaged { from, to }) };
        }
        // Compaction leaves gaps. They stay when a topic is no longer compacted.
        let is_intact = self.log.is_intact(self.from(), bytes, false);
        self.log.state().segment_of(&self.search.segment.files)?.sparse |= is_intact;
        if is_intact {
            return Ok(bytes.clone());
        }
        let why = format!("the batches from offset {} on fail verification", self.from());
        Err(StorageError::corrupt(&self.log.path(), why).into())
    }

    /// Verifies the segment, and fails if the first offset of the read is damaged.
    fn fail_if_damaged(&self) -> Result<(), ReadError> {
        self.log.verify_segment(&self.search.segment.files)?;
        match self.known_damage(self.from().next()) {
            Some((from, to)) => Err(ReadError::Damaged { from, to }),
            None => Ok(()),
        }
    }

    /// The first damaged offsets at or after the start of the read, if they begin before `end`.
    fn known_damage(&self, end: Offset) -> Option<(Offset, Offset)> {
        let state = self.log.state();
        let run = state.damages.from(self.from()).filter(|run| run.from < end)?;
        Some((run.from, run.to))
    }

    /// Says why the segment of a read has left the log.
    fn explain(&self, error: ReadError) -> ReadError {
        if matches!(error, ReadError::Storage(StorageError::Corrupt { .. })) {
            // The verifier found no damage under the file's name, so the open file may be another one.
            self.search.segment.files.open_anew();
        }
        let state = self.log.state();
        let from = self.from();
        match error {
            ReadError::Changed if state.mode == LogMode::Deleted => ReadError::Deleted,
            // Damage before the log start is not reported, so it comes as a storage error.
            ReadError::Changed | ReadError::Storage(StorageError::Corrupt { .. })
                if from < state.log_start =>
            {
                ReadError::OutOfRange { from, log_start: state.log_start, log_end: state.log_end }
            }
            other => other,
        }
    }

    fn read_page_cache(&self) -> Option<Unverified> {
        let position = self.search.hint?;
        let segment = &self.search.segment;
        let file = segment.files.cached(FileKind::Log)?;
        let mut first = [0; HEADER_BYTES];
        let read = file.read_at_nowait(&mut first, position).ok()?;
        let first = batch::parse(&first[..read]).ok()?;
        if self.is_too_large(&first) {
            // A header that may be damaged is left to the search.
            let is_in_place =
                first.base_offset == self.from() && position + first.size as u64 <= segment.size;
            return is_in_place.then(|| self.stop_before(position, &first, Joint::Tight));
        }
        let length = self.read_length(position, &first);
        if length > TURN_BYTES || first.size > self.room {
            return None;
        }
        let buffer = file.read_cached(length, position).ok()?;
        segment.files.check().ok()?;
        let joint = Joint::of(self.from(), &batch::parse(&buffer).ok()?);
        // After an overlap the hint may be wrong, so the search begins anew.
        (joint != Joint::Overlap).then(|| self.cut_to_batches(file, buffer, position, joint))?
    }

    /// Reads batches; `None` if there is none.
    fn read(&mut self) -> Result<Option<Unverified>, ReadError> {
        loop {
            let error = match self.read_batches() {
                Err(ReadError::Storage(error)) => self.log.handle_read_error(error),
                read => return read,
            };
            if !matches!(error, StorageError::Corrupt { .. }) {
                return Err(error.into());
            }
            self.fail_if_damaged()?;
            if !self.search.skip_new_damage(&self.log.state()) {
                return Err(error.into());
            }
        }
    }

    fn read_batches(&mut self) -> Result<Option<Unverified>, ReadError> {
        if Planted::ReadSkipsDeleted.is_here() {
            self.search = SegmentSearch::new(&self.log.state(), self.from());
        }
        let Searched { batch: Some((position, header)), joint } = self.find()? else {
            return Ok(None);
        };
        if self.is_too_large(&header) {
            return Ok(Some(self.stop_before(position, &header, joint)));
        }
        if header.size > self.room {
            return Err(ReadError::NoRoom { bytes: header.size });
        }
        let length = self.read_length(position, &header);
        let files = &self.search.segment.files;
        let file = files.open(FileKind::Log)?;
        let buffer = files.checked(FileKind::Log, file.read_new(length, position))?;
        Ok(self.cut_to_batches(file, buffer, position, joint))
    }

    /// Whether the read must leave out its first batch.
    fn is_too_large(&self, first: &batch::Header) -> bool {
        first.size > self.max_bytes && !self.at_least_one
    }

    /// A read without batches. It keeps the place of the first batch, so that the next read need not search.
    fn stop_before(&self, position: u64, first: &batch::Header, joint: Joint) -> Unverified {
        let offset = first.base_offset;
        let hint = ReadHint { offset, segment: self.search.segment.files.number, position };
        let end = (joint == Joint::Tight && offset == self.from()).then_some(hint);
        Unverified { batches: Bytes::new(), range: None, joint, end, next_base: Some(offset) }
    }

    /// How much to read at `position`, where `first` begins, for the batches and the header behind them.
    fn read_length(&self, position: u64, first: &batch::Header) -> usize {
        let allowed = self.search.beyond.map_or(u64::MAX, |end| end.saturating_sub(position));
        let allowed = usize::try_from(allowed).unwrap_or(usize::MAX);
        let bytes = self.max_bytes.min(allowed).max(first.size);
        let rest = self.search.segment.size.saturating_sub(position);
        bytes.saturating_add(HEADER_BYTES).min(usize::try_from(rest).unwrap_or(usize::MAX))
    }

    /// Finds the first batch. If its segment ends early, the search goes on in the next one.
    fn find(&mut self) -> Result<Searched, StorageError> {
        loop {
            let segment = &self.search.segment;
            let searched = self.search.run()?;
            // After an overlap the wanted batch may have been passed under a wrong offset.
            if searched.batch.is_some() || searched.joint == Joint::Overlap {
                return Ok(searched);
            }
            if segment.must_reach_end {
                let why = format!("it ends before offset {}", self.from());
                return Err(StorageError::corrupt(&segment.files.path(FileKind::Log), why));
            }
            let mut state = self.log.state();
            if !state.segment_of(&segment.files)?.entry.ends_early {
                return Ok(searched);
            }
            self.search = SegmentSearch::new(&state, segment.end);
        }
    }

    /// The whole batches within the bounds, of bytes that were read at `position` of `file`; `None` if
    /// there are none.
    fn cut_to_batches(
        &self,
        file: Arc<dyn DiskFile>,
        buffer: Vec<u8>,
        position: u64,
        joint: Joint,
    ) -> Option<Unverified> {
        let cut = tail::cut(&buffer, self.from(), self.upper, self.max_bytes, self.at_least_one);
        if cut.range.is_empty() {
            return None;
        }
        let segment = &self.search.segment;
        let start = position + cut.range.start as u64;
        let range = Some(FileRange { file, position: start, len: cut.range.len() });
        let position = position + cut.range.end as u64;
        let next_base = if position == segment.size {
            Some(segment.end)
        } else {
            batch::parse(&buffer[cut.range.end..]).ok().map(|next| next.base_offset)
        };
        let end = Some(ReadHint { offset: cut.end, segment: segment.files.number, position });
        Some(Unverified {
            batches: Bytes::from(buffer).slice(cut.range),
            range,
            joint,
            end,
            next_base,
        })
    }
}

impl Log {
    /// Where the files hold the `len` bytes of batches from the one that holds `from` on. `None` if
    /// not all of them are written yet, or the log no longer holds the same batches.
    ///
    /// # Errors
    /// If the disk fails, or the log changes meanwhile.
    pub async fn locate(
        &self,
        mut from: Offset,
        mut len: usize,
    ) -> Result<Option<Vec<FileRange>>, ReadError> {
        let log = self.arc();
        let locating = self.context.host.tasks.blocking(move || {
            let mut ranges = Vec::new();
            while len > 0 {
                let search = SegmentSearch::new(&log.state(), from);
                let located =
                    locate_run(&search, len).map_err(|error| log.handle_read_error(error));
                let Some((range, end)) = located? else { return Ok(None) };
                len -= range.len;
                from = end;
                ranges.push(range);
            }
            Ok(Some(ranges))
        });
        locating.await
    }

    /// Runs `work` where it may wait for the disk, and [handles](Log::handle_read_error) its error there too.
    pub(crate) async fn with_disk<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Log) -> Result<T, StorageError> + Send + 'static,
    ) -> Result<T, StorageError> {
        let log = self.arc();
        let handled = move || work(&log).map_err(|error| log.handle_read_error(error));
        self.context.host.tasks.blocking(handled).await
    }

    /// Classifies the error of a read. Takes the directory offline if the disk itself failed. May wait for the disk.
    pub(crate) fn handle_read_error(&self, error: StorageError) -> StorageError {
        if !matches!(error, StorageError::Io { .. }) {
            return error;
        }
        if error.is_missing_file() {
            self.look_for_missing_segments();
        }
        if error.is_missing_file() || !error.is_disk_failure() {
            return StorageError::corrupt(&self.path(), error.to_string());
        }
        self.directory().fail(&error);
        error
    }
}

/// Finds the run of at most `max_bytes` in one segment that begins with the searched batch, and the
/// offset behind it. Reads only headers; may wait for the disk.
fn locate_run(
    search: &SegmentSearch,
    max_bytes: usize,
) -> Result<Option<(FileRange, Offset)>, StorageError> {
    let found = search.run()?.batch.filter(|(_, header)| header.base_offset <= search.from);
    let Some((position, _)) = found else { return Ok(None) };
    let files = &search.segment.files;
    let file = files.open(FileKind::Log)?;
    let mut scanner = Scanner::headers(file.as_ref(), position, search.segment.size);
    let mut len = 0;
    let mut end = search.from;
    while len < max_bytes
        && let Scanned::Batch(_, header) = files.checked(FileKind::Log, scanner.next_header())?
        && len + header.size <= max_bytes
    {
        len += header.size;
        end = header.next_offset();
    }
    Ok((len > 0).then_some((FileRange { file, position, len }, end)))
}
