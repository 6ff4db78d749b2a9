//! Reads batches from disk: finds the first one by index and headers, then reads a run of batches.

use std::sync::Arc;

use bytes::Bytes;
use millrace_model::{Offset, Planted};

use super::{Log, LogMode, LogState, ReadHint};
use crate::batch;
use crate::error::{ReadError, StorageError};
use crate::index;
use crate::names::FileKind;
use crate::read_plan::FileRange;
use crate::scan::{Scanner, Step};
use crate::segment::BatchAt;
use crate::segment_view::SegmentView;
use crate::tail;

/// A read of batches that are not in the tail.
pub(crate) struct DiskRead {
    pub(crate) log: Arc<Log>,
    pub(crate) search: SegmentSearch,
    pub(crate) max_bytes: usize,
    pub(crate) upper: Offset,
    pub(crate) at_least_one: bool,
}

/// The search for an offset in the segment that held it when the search was planned.
#[derive(Clone)]
pub(crate) struct SegmentSearch {
    pub(crate) segment: SegmentView,
    from: Offset,
    /// The position where an earlier read ended before `from`.
    hint: Option<u64>,
    /// The position of a batch at or before `from`, by index entries in memory.
    indexed: Option<u64>,
    /// The search must not begin before this position, because of damage.
    pub(crate) least: u64,
}

impl SegmentSearch {
    /// Notes what memory knows about the place of `from`.
    pub(crate) fn new(state: &LogState, from: Offset) -> SegmentSearch {
        let place = state.floor(from);
        let segment = &state.segments[place];
        let relative = index::relative(segment.base, from);
        let unwritten = relative.and_then(|at| segment.index.unwritten_offset_floor(at));
        SegmentSearch {
            segment: state.view(place),
            from,
            hint: state.hint(segment.files.number, from),
            indexed: unwritten.map(|entry| entry.position.into()),
            least: state.damages.search_from(segment.base, from),
        }
    }

    /// Finds the first batch that ends after `from`; may wait for the disk.
    pub(crate) fn run(&self) -> Result<Option<BatchAt>, StorageError> {
        let start = match self.hint.or(self.indexed) {
            Some(position) => position,
            None => self.segment.index_floor(self.from)?,
        };
        self.segment.seek_at(start.max(self.least), self.from)
    }
}

impl DiskRead {
    fn from(&self) -> Offset {
        self.search.from
    }

    /// Reads without waiting for the disk, if the previous read ended here and the page cache has
    /// the bytes.
    pub(crate) fn load_from_page_cache(&self) -> Option<Bytes> {
        let position = self.search.hint?;
        let segment = &self.search.segment;
        let file = segment.files.cached(FileKind::Log)?;
        let rest = usize::try_from(segment.size.checked_sub(position)?).ok()?;
        let buffer = file.read_cached(self.max_bytes.min(rest), position).ok()?;
        segment.files.check().ok()?;
        Some(self.cut_to_batches(buffer, position)).filter(|bytes| !bytes.is_empty())
    }

    /// Reads batches; may wait for the disk. `None` if no whole batch is within the bounds.
    pub(crate) fn load(mut self) -> Result<Option<Bytes>, ReadError> {
        let read = self.read();
        Ok(read.map_err(|error| self.explain(error))?.filter(|bytes| !bytes.is_empty()))
    }

    /// Like [`DiskRead::load`], but verifies the batches. Damage is recorded in the log and not
    /// returned.
    pub(crate) fn load_verified(mut self) -> Result<Option<Bytes>, ReadError> {
        let read = self.read().and_then(|read| match read {
            Some(bytes) if self.is_intact(&bytes) => Ok(Some(bytes)),
            Some(bytes) => self.examine(&bytes).map(Some),
            None => {
                // There must be a batch, unless one has a wrong offset.
                self.fail_if_damaged()?;
                Ok(None)
            }
        });
        Ok(read.map_err(|error| self.explain(error))?.filter(|bytes| !bytes.is_empty()))
    }

    /// Whether these batches are intact.
    pub(crate) fn is_intact(&self, bytes: &Bytes) -> bool {
        let mut state = self.log.state();
        let is_compacted = state.settings.compact;
        let was_compacted =
            state.segment_of(&self.search.segment.files).is_ok_and(|segment| segment.sparse);
        drop(state);
        self.log.is_intact(self.from(), bytes, !is_compacted && !was_compacted)
    }

    /// Verifies the segment of batches that seem wrong. Returns the intact ones at their beginning.
    fn examine(&self, bytes: &Bytes) -> Result<Bytes, ReadError> {
        let files = &self.search.segment.files;
        self.log.verify_segment(files)?;
        let last = batch::whole_batches(bytes).last();
        let end = last.map_or(self.upper, |(_, header)| header.next_offset());
        if let Some((from, to)) = self.known_damage(end.max(self.from().next())) {
            let before = bytes.slice(tail::cut(bytes, self.from(), from, usize::MAX, false).range);
            let is_intact = !before.is_empty() && self.log.is_intact(self.from(), &before, false);
            return if is_intact { Ok(before) } else { Err(ReadError::Damaged { from, to }) };
        }
        // Compaction leaves gaps. They stay when a topic is no longer compacted.
        let is_intact = self.log.is_intact(self.from(), bytes, false);
        self.log.state().segment_of(files)?.sparse |= is_intact;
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
        let state = self.log.state();
        let from = self.from();
        match error {
            ReadError::Changed if state.mode == LogMode::Deleted => ReadError::Deleted,
            // Damage before the log start is not recorded, so it comes as a storage error.
            ReadError::Changed | ReadError::Storage(StorageError::Corrupt { .. })
                if from < state.log_start =>
            {
                ReadError::OutOfRange { from, log_start: state.log_start, log_end: state.log_end }
            }
            other => other,
        }
    }

    /// Reads batches. They are empty if the first one is too large; `None` if there is none.
    fn read(&mut self) -> Result<Option<Bytes>, ReadError> {
        let error = match self.read_batches() {
            Ok(read) => return Ok(read),
            Err(error) => self.log.handle_read_error(error),
        };
        if matches!(error, StorageError::Corrupt { .. }) {
            self.fail_if_damaged()?;
        }
        Err(error.into())
    }

    fn read_batches(&mut self) -> Result<Option<Bytes>, StorageError> {
        if Planted::ReadSkipsDeleted.is_here() {
            self.search = SegmentSearch::new(&self.log.state(), self.from());
        }
        let Some((position, header)) = self.find()? else { return Ok(None) };
        if header.size > self.max_bytes && !self.at_least_one {
            return Ok(Some(Bytes::new()));
        }
        let segment = &self.search.segment;
        let rest = usize::try_from(segment.size - position).unwrap_or(usize::MAX);
        let mut buffer = vec![0; self.max_bytes.max(header.size).min(rest)];
        let read = segment.files.read(FileKind::Log, |file| file.read_at(&mut buffer, position))?;
        buffer.truncate(read);
        Ok(Some(self.cut_to_batches(buffer, position)).filter(|bytes| !bytes.is_empty()))
    }

    /// Finds the first batch. If its segment ends early, the search goes on in the next one.
    fn find(&mut self) -> Result<Option<BatchAt>, StorageError> {
        loop {
            let segment = &self.search.segment;
            if let Some(found) = self.search.run()? {
                return Ok(Some(found));
            }
            if segment.must_reach_end {
                let why = format!("it ends before offset {}", self.from());
                return Err(StorageError::corrupt(&segment.files.path(FileKind::Log), why));
            }
            let mut state = self.log.state();
            if !state.segment_of(&segment.files)?.ends_early {
                return Ok(None);
            }
            self.search = SegmentSearch::new(&state, segment.end);
        }
    }

    fn cut_to_batches(&self, buffer: Vec<u8>, position: u64) -> Bytes {
        let cut = tail::cut(&buffer, self.from(), self.upper, self.max_bytes, self.at_least_one);
        if !cut.range.is_empty() {
            let segment = self.search.segment.files.number;
            let position = position + cut.range.end as u64;
            self.log.state().remember(ReadHint { offset: cut.end, segment, position });
        }
        Bytes::from(buffer).slice(cut.range)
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

    /// Classifies the error of a read. Takes the directory offline if the disk itself failed.
    pub(crate) fn handle_read_error(&self, error: StorageError) -> StorageError {
        if !matches!(error, StorageError::Io { .. }) {
            return error;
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
    let found = search.run()?.filter(|(_, header)| header.base_offset <= search.from);
    let Some((position, _)) = found else { return Ok(None) };
    let files = &search.segment.files;
    let file = files.open(FileKind::Log)?;
    let mut scanner = Scanner::headers(file.as_ref(), position, search.segment.size);
    let mut len = 0;
    let mut end = search.from;
    while len < max_bytes
        && let Step::Batch(_, header) = files.checked(FileKind::Log, scanner.next_header())?
        && len + header.size <= max_bytes
    {
        len += header.size;
        end = header.next_offset();
    }
    Ok((len > 0).then_some((FileRange { file, position, len }, end)))
}
