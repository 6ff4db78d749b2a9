//! Reads batches from disk: finds the first one by index and headers, then reads a run of batches.

use std::io;
use std::sync::{Arc, MutexGuard};

use bytes::Bytes;
use millrace_host::DiskFile;
use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::{Bounds, Log, LogState, ReadHint};
use crate::batch::{self, Header};
use crate::error::{IoContext, ReadError, StorageError};
use crate::files::NamedFile;
use crate::index;
use crate::names::{self, FileKind};
use crate::open_files::FileKey;
use crate::read_plan::FileRange;
use crate::scan::{Scanner, Step};
use crate::segment::{self, Segment};
use crate::tail;

/// A read of batches that are not in the tail.
pub(crate) struct DiskRead {
    pub(crate) log: Arc<Log>,
    pub(crate) from: Offset,
    pub(crate) max_bytes: usize,
    pub(crate) upper: Offset,
    pub(crate) at_least_one: bool,
    /// The generation of the log when the read was planned.
    pub(crate) generation: u64,
    pub(crate) hint: Option<ReadHint>,
}

/// The place of a batch.
pub(crate) struct FoundBatch {
    file: Arc<dyn DiskFile>,
    segment: Offset,
    pub(crate) position: u64,
    pub(crate) header: Header,
    /// Written bytes of the file.
    limit: u64,
}

/// The state of a segment for a search.
pub(crate) struct SegmentSearch {
    pub(crate) base: Offset,
    pub(crate) written: u64,
    written_offsets: u64,
    /// The position of a batch at or before the target, if it is known.
    known: Option<u64>,
    /// The search must not begin before this position, because of damage.
    least: u64,
}

impl DiskRead {
    /// Reads without waiting for the disk, if the previous read ended here and the page cache has
    /// the bytes.
    pub(crate) fn load_from_page_cache(&self) -> Option<Bytes> {
        let hint = self.hint?;
        let key = self.log.key(hint.segment, FileKind::Log);
        let file = self.log.context.handles.get(key)?;
        let limit = self.current_state().ok()?.segment_mut(hint.segment)?.written;
        let rest = usize::try_from(limit.checked_sub(hint.position)?).ok()?;
        let mut buffer = vec![0; self.max_bytes.min(rest)];
        let read = file.read_at_nowait(&mut buffer, hint.position).ok()?;
        buffer.truncate(read);
        let bytes = self.cut_to_batches(buffer, hint.segment, hint.position);
        (!bytes.is_empty() && self.check_current().is_ok()).then_some(bytes)
    }

    /// Reads batches; may wait for the disk. `None` if no whole batch is within the bounds.
    pub(crate) fn load(&self) -> Result<Option<Bytes>, ReadError> {
        match self.read() {
            Ok(read) => Ok(read.map(|(_, bytes)| bytes)),
            Err(error @ ReadError::Storage(StorageError::Corrupt { .. })) => {
                self.verify_segment(self.segment())?;
                let known = self.known_damage(self.from.next());
                Err(known.map_or(error, |(damage, _)| damage))
            }
            Err(error) => Err(error),
        }
    }

    /// Like [`DiskRead::load`], but verifies the batches. `cached` are the bytes if they were read
    /// already. Damage is recorded in the log and not returned.
    pub(crate) fn load_verified(&self, cached: Option<Bytes>) -> Result<Option<Bytes>, ReadError> {
        let (segment, bytes) = match cached {
            Some(bytes) => (self.segment(), bytes),
            None => match self.read() {
                Ok(Some(read)) => read,
                Ok(None) => {
                    // There must be a batch, unless one has a wrong offset.
                    self.verify_segment(self.segment())?;
                    let known = self.known_damage(self.from.next());
                    return known.map_or(Ok(None), |(damage, _)| Err(damage));
                }
                Err(_) => return self.load(),
            },
        };
        if self.is_intact(&bytes) {
            return Ok(Some(bytes));
        }
        self.verify_segment(segment)?;
        let end = batch::whole_batches(&bytes).last();
        let end = end.map_or(self.upper, |(_, header)| header.next_offset());
        if let Some((damage, from)) = self.known_damage(end.max(self.from.next())) {
            let before = tail::cut(&bytes, self.from, from, usize::MAX, false).range;
            let before = bytes.slice(before);
            let is_intact = !before.is_empty() && self.log.is_intact(self.from, &before, false);
            return if is_intact { Ok(Some(before)) } else { Err(damage) };
        }
        // Compaction leaves gaps. They stay when a topic is no longer compacted.
        if self.log.is_intact(self.from, &bytes, false) {
            if let Some(segment) = self.log.state().segment_mut(segment) {
                segment.sparse = true;
            }
            Ok(Some(bytes))
        } else {
            let why = format!("the batches from offset {} on fail verification", self.from);
            Err(ReadError::Storage(StorageError::corrupt(&self.log.path(), why)))
        }
    }

    /// Whether these batches are intact.
    pub(crate) fn is_intact(&self, bytes: &Bytes) -> bool {
        let is_sparse = {
            let state = self.log.state();
            state.settings.compact || state.segments[state.floor(self.from)].sparse
        };
        self.log.is_intact(self.from, bytes, !is_sparse)
    }

    fn segment(&self) -> Offset {
        let state = self.log.state();
        state.segments[state.floor(self.from)].base
    }

    fn verify_segment(&self, segment: Offset) -> Result<(), ReadError> {
        self.log.verify_segment(segment)?;
        self.check_current()
    }

    /// Damage at or after the start of the read and before `end`, and where it begins.
    fn known_damage(&self, end: Offset) -> Option<(ReadError, Offset)> {
        let state = self.log.state();
        let run = state.damages.from(self.from).filter(|run| run.from < end)?;
        let (from, to) = (run.from, run.to);
        Some((ReadError::Damaged { from, to }, from))
    }

    /// Reads batches. Also returns the base of their segment.
    fn read(&self) -> Result<Option<(Offset, Bytes)>, ReadError> {
        let Some(found) = self.find()? else { return Ok(None) };
        let rest = usize::try_from(found.limit - found.position).unwrap_or(usize::MAX);
        let least = if self.at_least_one { found.header.size } else { 0 };
        let mut buffer = vec![0; self.max_bytes.max(least).min(rest)];
        let read = self.interpret(found.file.read_at(&mut buffer, found.position))?;
        buffer.truncate(read);
        let bytes = self.cut_to_batches(buffer, found.segment, found.position);
        self.check_current()?;
        Ok((!bytes.is_empty()).then_some((found.segment, bytes)))
    }

    /// Finds the run of batches in one segment that begins with the one that holds `from`, and the
    /// offset behind it. Reads only headers; may wait for the disk.
    fn locate(&self) -> Result<Option<(FileRange, Offset)>, ReadError> {
        let Some(found) = self.find()? else { return Ok(None) };
        let mut scanner = Scanner::headers(found.file.as_ref(), found.position, found.limit);
        let (mut len, mut end) = (0, self.from);
        while len < self.max_bytes
            && let Step::Batch(_, header) = self.interpret(scanner.next_header())?
            && len + header.size <= self.max_bytes
            && (len > 0 || header.base_offset <= self.from)
        {
            len += header.size;
            end = header.next_offset();
        }
        self.check_current()?;
        let (file, position) = (found.file, found.position);
        Ok((len > 0).then_some((FileRange { file, position, len }, end)))
    }

    fn cut_to_batches(&self, buffer: Vec<u8>, segment: Offset, position: u64) -> Bytes {
        let cut = tail::cut(&buffer, self.from, self.upper, self.max_bytes, self.at_least_one);
        if !cut.range.is_empty()
            && let Ok(mut state) = self.current_state()
        {
            let position = position + cut.range.end as u64;
            state.remember(ReadHint { offset: cut.end, segment, position });
        }
        Bytes::from(buffer).slice(cut.range)
    }

    /// Locks the state of the log. Fails if positions in its files changed since the planning.
    fn current_state(&self) -> Result<MutexGuard<'_, LogState>, ReadError> {
        let state = self.log.state();
        if state.generation == self.generation { Ok(state) } else { Err(ReadError::Changed) }
    }

    fn check_current(&self) -> Result<(), ReadError> {
        self.current_state().map(drop)
    }

    fn find(&self) -> Result<Option<FoundBatch>, ReadError> {
        // Compaction may leave the end of a segment empty. Then the batch is in a later one.
        for skipped in 0.. {
            let state = self.current_state()?;
            let Some(segment) = state.segments.get(state.floor(self.from) + skipped) else { break };
            let mut search = SegmentSearch::new(segment, self.from, self.hint);
            search.least = state.damages.search_from(segment.base, self.from);
            drop(state);
            if let Some(found) = self.interpret(search.run(&self.log, self.from))? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Interprets an error of the disk. A file that is missing because the log start moved is no
    /// failure.
    fn interpret<T>(&self, result: io::Result<T>) -> Result<T, ReadError> {
        result.or_else(|error| {
            let Bounds { log_start, log_end, .. } = self.current_state()?.bounds();
            if self.from < log_start {
                return Err(ReadError::OutOfRange { from: self.from, log_start, log_end });
            }
            Err(self.log.handle_read_error(error).into())
        })
    }
}

impl SegmentSearch {
    /// Notes what memory knows about the place of `from` in a segment.
    pub(crate) fn new(segment: &Segment, from: Offset, hint: Option<ReadHint>) -> SegmentSearch {
        let Segment { base, written, ref index, .. } = *segment;
        let unwritten = index::relative(base, from).and_then(|at| index.unwritten_offset_floor(at));
        let hinted = hint.filter(|hint| hint.segment == base).map(|hint| hint.position);
        let known = hinted.or_else(|| unwritten.map(|entry| entry.position.into()));
        SegmentSearch { base, written, written_offsets: index.written_offsets, known, least: 0 }
    }

    /// Finds the first batch that ends after `from`; may wait for the disk.
    pub(crate) fn run(&self, log: &Log, from: Offset) -> io::Result<Option<FoundBatch>> {
        let (segment, limit) = (self.base, self.written);
        if limit == 0 {
            return Ok(None);
        }
        let file = log.open(segment, FileKind::Log)?;
        let start = match self.known {
            Some(position) => position,
            None if self.written_offsets == 0 => 0,
            None => log.index_floor(segment, self.written_offsets, from)?,
        };
        let found = segment::seek_from_index(file.as_ref(), start.max(self.least), limit, from)?;
        Ok(found.map(|(position, header)| FoundBatch { file, segment, position, header, limit }))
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
        from: Offset,
        len: usize,
    ) -> Result<Option<Vec<FileRange>>, ReadError> {
        let log = self.arc();
        let generation = log.state().generation;
        let upper = Offset(i64::MAX);
        let (max_bytes, at_least_one, hint) = (len, false, None);
        let mut read = DiskRead { log, from, max_bytes, upper, at_least_one, generation, hint };
        let locating = self.context.host.tasks.blocking(move || {
            let mut ranges = Vec::new();
            while read.max_bytes > 0 {
                let Some((range, end)) = read.locate()? else { return Ok(None) };
                read.max_bytes -= range.len;
                read.from = end;
                ranges.push(range);
            }
            Ok(Some(ranges))
        });
        locating.await
    }

    fn key(&self, base: Offset, kind: FileKind) -> FileKey {
        FileKey { log: self.place().files, base, kind }
    }

    /// Opens a file of a segment for reading; may wait for the disk.
    pub(crate) fn open(&self, base: Offset, kind: FileKind) -> io::Result<Arc<dyn DiskFile>> {
        // Read once, since a move changes both directory and number.
        let place = self.place();
        let folder = names::partition(self.topic(), self.id().index);
        let path = place.directory.path.join(folder);
        let path = path.join(names::file(base, kind));
        let key = FileKey { log: place.files, base, kind };
        let disk = self.context.host.disk.as_ref();
        self.context.handles.open(disk, key, &path, OpenMode::ReadWrite)
    }

    /// Opens the `.log` file of a segment for writing, and creates it if necessary.
    pub(crate) fn open_to_write(&self, base: Offset) -> Result<NamedFile, StorageError> {
        let path = self.path().join(names::file(base, FileKind::Log));
        let (disk, key) = (self.context.host.disk.as_ref(), self.key(base, FileKind::Log));
        let handle = self.context.handles.open(disk, key, &path, OpenMode::Create);
        Ok(NamedFile { handle: handle.doing("opening", &path)?, path })
    }

    /// The position in the segment's file where the search for `from` begins, by the index file.
    pub(crate) fn index_floor(&self, base: Offset, entries: u64, from: Offset) -> io::Result<u64> {
        let Some(offset) = index::relative(base, from) else { return Ok(0) };
        match self.open(base, FileKind::Index) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(0),
            file => index::position_for(file?.as_ref(), entries, offset),
        }
    }

    /// Classifies the error of a read. Takes the directory offline if the disk itself failed.
    pub(crate) fn handle_read_error(&self, error: io::Error) -> StorageError {
        let path = self.path();
        use io::ErrorKind::{InvalidData, NotFound, UnexpectedEof};
        if matches!(error.kind(), NotFound | InvalidData | UnexpectedEof) {
            return StorageError::corrupt(&path, error.to_string());
        }
        let error = StorageError::io("reading", &path, error);
        self.directory().fail(&error);
        error
    }
}
