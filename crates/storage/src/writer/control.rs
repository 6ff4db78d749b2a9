//! Changes of a log's files other than appends: truncation, restart, rename.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use super::{ALL_SEGMENTS, Writer, dirty_keys};
use crate::checkpoints;
use crate::damaged_ranges::DamagedRanges;
use crate::error::{IoContext, StorageError};
use crate::index::{self, OffsetEntry, TimeEntry};
use crate::log::{Log, LogState, SegmentSearch};
use crate::log_loader;
use crate::names::{self, FileKind};
use crate::producers::ProducerStates;
use crate::segment::{self, RebuildParams, Segment};

/// Where a log is truncated.
struct TruncationPoint {
    segment: Offset,
    position: u64,
    /// The new log end: the start of a batch, or the end of the last one.
    end: Offset,
}

impl TruncationPoint {
    /// Whether a transaction is open here; reads the files.
    fn is_within_transaction(&self, log: &Log) -> Result<bool, StorageError> {
        let mut segments = log.state().segments.clone();
        segments.retain(|segment| segment.base < self.segment);
        segments.push(Segment { base: self.segment, size: self.position, ..Segment::default() });
        let (offsets, now) = (log.bounds().log_start..self.end, log.context.host.clock.wall());
        let (producers, _) =
            log_loader::load_producers(&log.folder(), &segments, offsets, self.end, now)?;
        Ok(producers.unstable.first_open().is_some())
    }
}

impl Writer {
    pub(super) fn truncate(&mut self, log: &Arc<Log>, to: Offset) -> Result<(), StorageError> {
        if !log.state().pending.chunks.is_empty() {
            return Err(StorageError::NoSpace);
        }
        if to < log.state().log_start {
            return self.restart(log, to);
        }
        let cut = self.find_truncation_point(log, to)?;
        let log_start = log.state().log_start;
        if cut.end < log_start {
            // The log start lies in a batch that is removed, so the log becomes empty.
            return self.restart(log, log_start);
        }
        let repairs = log.state().damages.beginning_at(to).is_some();
        if repairs && log.settings().compact && cut.is_within_transaction(log)? {
            // The leader's compaction may have removed the marker that would be cut off here.
            return self.restart(log, log_start);
        }
        log.write_index(cut.segment)?;
        checkpoints::lower_recovery_point(log, cut.end)?;
        self.truncate_at(log, &cut).map_err(|error| Writer::fatal(error, log))
    }

    fn truncate_at(&mut self, log: &Arc<Log>, cut: &TruncationPoint) -> Result<(), StorageError> {
        let beyond = |base: Offset, kind: FileKind| match kind {
            FileKind::Snapshot => base > cut.end,
            FileKind::TxnIndex | FileKind::TxnChecksum => base >= cut.segment,
            _ => base > cut.segment,
        };
        self.remove_files(log, beyond)?;
        let mut active = self.truncate_segment(log, cut)?;

        // The log start does not move while the log is being changed.
        let (now, log_start) = (self.context.host.clock.wall(), log.state().log_start);
        let mut segments = log.state().segments.clone();
        if let Some(old) = segments.iter().find(|segment| segment.base == cut.segment) {
            active.txn_index = old.txn_index.truncated(cut.position, cut.end);
        }
        segments.retain(|segment| segment.base < cut.segment);
        segments.push(active);
        let committed = log.state().high_watermark.min(cut.end);
        let (producers, snapshot_end) = log_loader::load_producers(
            &log.folder(),
            &segments,
            log_start..cut.end,
            committed,
            now,
        )?;

        let mut state = log.state();
        state.segments = segments;
        state.producers = producers;
        state.snapshot_end = snapshot_end;
        state.epochs.truncate_from_end(cut.end);
        state.unsynced_closed_segments.retain(|base| *base < cut.segment);
        state.damages.forget_from(cut.end);
        self.context.tail_bytes.fetch_sub(state.tail.truncate(cut.end), Ordering::Relaxed);
        state.pending.txn_indexes.insert(cut.segment);
        set_end(log, &mut state, cut.end);
        Ok(())
    }

    /// Syncs all files of a log.
    fn sync_log(&mut self, log: &Log) -> Result<(), StorageError> {
        let own = dirty_keys(log, &ALL_SEGMENTS);
        for ((_, base), file) in self.dirty.extract_if(own, |_, _| true) {
            let path = log.path().join(names::file(base, FileKind::Log));
            file.sync_data().doing("syncing", &path)?;
        }
        checkpoints::sync_dir_entries(log)
    }

    /// An error in the middle of a change takes the directory offline, even if the disk is only
    /// full.
    pub(super) fn fatal(error: StorageError, log: &Log) -> StorageError {
        match error {
            StorageError::NoSpace => {
                StorageError::io("changing", &log.path(), std::io::ErrorKind::WriteZero.into())
            }
            other => other,
        }
    }

    fn find_truncation_point(
        &self,
        log: &Log,
        to: Offset,
    ) -> Result<TruncationPoint, StorageError> {
        let state = log.state();
        if let Some(damaged) = state.damages.beginning_at(to) {
            // The file cannot be searched there.
            return Ok(TruncationPoint {
                segment: damaged.segment,
                position: damaged.position,
                end: to,
            });
        }
        let search = SegmentSearch::new(&state.segments[state.floor(to)], to, None);
        drop(state);
        let path = log.path().join(names::file(search.base, FileKind::Log));
        let (position, end) = match search.run(log, to).doing("searching", &path)? {
            Some(found) => (found.position, to.min(found.header.base_offset)),
            None => (search.written, to),
        };
        Ok(TruncationPoint { segment: search.base, position, end })
    }

    /// Truncates the segment's file, durably, and its indexes, and loads it again.
    fn truncate_segment(
        &mut self,
        log: &Log,
        cut: &TruncationPoint,
    ) -> Result<Segment, StorageError> {
        let (base, size, folder) = (cut.segment, cut.position, log.folder());
        let file = log.open_to_write(base)?;
        file.set_len(size)?;
        self.dirty.insert((log.number, base), file.handle.clone());
        self.sync_log(log)?;
        let end = index::relative(base, cut.end).unwrap_or(u32::MAX);
        index::truncate(&folder, base, |entry: OffsetEntry| u64::from(entry.position) < size)?;
        index::truncate(&folder, base, |entry: TimeEntry| entry.offset < end)?;
        let mut segment = Segment::active(base, &log.settings(), &self.context.host);
        if segment.load(&folder, size)?.is_some() {
            return Ok(segment);
        }
        // The indexes contradict the batches, so they are made anew.
        let (interval_bytes, now) = (log.settings().index_interval_bytes, segment.created);
        let params = RebuildParams { base, size, interval_bytes, now, ..RebuildParams::default() };
        let mut rebuilt = file.read(|file| segment::rebuild(file, &params, |_| {}))?;
        rebuilt.segment.write_index(&folder)?;
        match rebuilt.torn {
            None => Ok(Segment { jitter_ms: segment.jitter_ms, ..rebuilt.segment }),
            Some((_, why)) => Err(StorageError::corrupt(&folder.path, why)),
        }
    }

    /// Removes the files of a log for which `which` is true. The newest go first, so that a crash
    /// leaves the beginning of the log.
    fn remove_files(
        &mut self,
        log: &Log,
        which: impl Fn(Offset, FileKind) -> bool,
    ) -> Result<(), StorageError> {
        let folder = log.folder();
        for name in folder.list()?.iter().rev() {
            if let Some((base, kind)) = names::parse_file(name)
                && which(base, kind)
            {
                if kind == FileKind::Log {
                    self.close_files(log, base..=base);
                }
                folder.remove(name)?;
            }
        }
        Ok(())
    }

    pub(super) fn restart(&mut self, log: &Arc<Log>, at: Offset) -> Result<(), StorageError> {
        checkpoints::restart_at(log, at)?;
        self.empty(log, at).map_err(|error| Writer::fatal(error, log))
    }

    fn empty(&mut self, log: &Arc<Log>, at: Offset) -> Result<(), StorageError> {
        self.drop_pending(log);
        self.remove_files(log, |_, _| true)?;
        log.folder().open(&names::file(at, FileKind::Log), OpenMode::Create)?;
        self.sync_log(log)?;

        let mut state = log.state();
        state.segments = vec![Segment::active(at, &state.settings, &self.context.host)];
        state.producers = ProducerStates::default();
        state.snapshot_end = Offset(-1);
        state.epochs.clear();
        state.damages = DamagedRanges::default();
        state.unsynced_closed_segments.clear();
        state.log_start = at;
        state.durable_log_start = at;
        set_end(log, &mut state, at);
        Ok(())
    }

    /// Drops the pending writes and the tail.
    fn drop_pending(&mut self, log: &Log) {
        self.stalled.remove(&log.number);
        let mut state = log.state();
        let mut pending = std::mem::take(&mut state.pending);
        self.context.tail_bytes.fetch_sub(state.tail.clear(), Ordering::Relaxed);
        drop(state);
        self.directory.queued_bytes.fetch_sub(pending.bytes(), Ordering::Relaxed);
        pending.answer(&Err(StorageError::Deleted));
    }

    pub(super) fn retire(&mut self, log: &Log, name: &str) -> Result<PathBuf, StorageError> {
        self.drop_pending(log);
        self.close_files(log, ALL_SEGMENTS);
        // Not synced: if the old name comes back after a power cut, the directory belongs to no
        // partition and is renamed again.
        self.directory.rename(&log.path(), self.directory.path.join(name))
    }
}

fn set_end(log: &Log, state: &mut LogState, end: Offset) {
    state.log_end = end;
    state.written_end = end;
    state.durable_end = end;
    state.synced_end = end;
    state.high_watermark = state.high_watermark.min(end);
    state.invalidate();
    log.publish_unstable(state);
}
