//! Finds the aborted transactions among the batches of a read, and keeps their index.
//!
//! An index is read when a transaction first needs it. So a log without transactions never pays.

use std::sync::Arc;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_model::{Offset, Planted};

use super::{Log, LogMode, LogState};
use crate::batch;
use crate::error::{ReadError, StorageError};
use crate::producers::{DamagedSegment, TxnIndexBuilder};
use crate::read_plan::{Loaded, ReadPlan};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::txn_index::{AbortedTransaction, IndexOwner, MAX_ABORTED, TxnIndex};

impl Log {
    /// Like [`ReadPlan::load_with_place`], for a plan of this log that ends at the last stable offset
    /// or before. Also returns the aborted transactions that overlap the batches (KIP-98).
    ///
    /// # Errors
    /// [`ReadError::Changed`] if the log was truncated or compacted since the plan was made.
    pub async fn load_with_aborted(
        &self,
        plan: ReadPlan,
    ) -> Result<(Loaded, Vec<AbortedTransaction>), ReadError> {
        let generation = plan.generation;
        let loaded = plan.load_with_place(&self.context.host.tasks).await?;
        let Some((from, to)) = transactional_range(&loaded.parts) else {
            return Ok((loaded, Vec::new()));
        };
        let mut found = self.find_aborted(generation, from, to).await?;
        if Planted::AbortedNotNamed.is_here() {
            found.retain(|aborted| aborted.last < to);
        }
        Ok((loaded, found))
    }

    /// The aborted transactions that overlap the offsets from `from` to before `to`.
    pub(super) async fn find_aborted(
        &self,
        generation: u64,
        mut from: Offset,
        to: Offset,
    ) -> Result<Vec<AbortedTransaction>, ReadError> {
        let mut found = Vec::new();
        loop {
            let unread = self.state().collect_aborted(generation, from, to, &mut found)?;
            let Some(segment) = unread else { return Ok(found) };
            from = from.max(segment.base);
            Box::pin(self.load_txn_index(segment)).await?;
        }
    }

    /// Records a transactional batch of the active segment, and the transaction that it aborts.
    pub(super) fn index_transaction(
        &self,
        state: &mut LogState,
        aborted: Option<AbortedTransaction>,
    ) {
        let active = state.active_mut();
        let base = active.base;
        let index = &mut active.txn_index;
        index.aborted.extend(aborted);
        if !std::mem::replace(&mut index.is_used, true) && index.unread_bytes > 0 {
            // New entries are written behind the old ones. After an error the next reader tries again.
            let log = self.arc();
            let segment = active.files.clone();
            self.context.host.tasks.spawn(async move { _ = log.load_txn_index(segment).await });
        }
        if aborted.is_some() {
            state.pending.txn_indexes.insert(base);
        }
    }

    /// Brings the whole index of a segment into memory.
    pub(super) async fn load_txn_index(&self, segment: Arc<SegmentFiles>) -> Result<(), ReadError> {
        let _one_at_a_time = self.txn_index_loading.lock().await;
        let log = self.arc();
        self.context.host.tasks.blocking(move || log.load_txn_index_now(&segment)).await
    }

    fn load_txn_index_now(&self, files: &Arc<SegmentFiles>) -> Result<(), ReadError> {
        let base = files.base;
        let size = self.state().segment_of(files)?.txn_index.unread_bytes;
        if size == 0 {
            return Ok(());
        }
        let loaded = self.read_or_rebuild(files, size);
        let mut state = self.state();
        if state.mode != LogMode::Open {
            return Err(ReadError::Changed);
        }
        let segment = state.segment_of(files)?;
        let mut index = loaded?;
        if size < segment.size {
            index.aborted.append(&mut segment.txn_index.aborted);
            index.first_open = segment.txn_index.first_open;
        }
        segment.txn_index = TxnIndex { is_used: true, ..index };
        state.evict_txn_indexes(base);
        state.pending.txn_indexes.insert(base);
        self.queue(&mut state);
        Ok(())
    }

    /// The index for the first `size` bytes of a segment; waits for the disk.
    fn read_or_rebuild(&self, files: &Arc<SegmentFiles>, size: u64) -> Result<TxnIndex, ReadError> {
        let base = files.base;
        let check_disk = |error: &StorageError| {
            if error.is_disk_failure() && !error.is_missing_file() {
                self.directory().fail(error);
            }
        };
        let log = self.state().identity(self.id);
        if let Some(index) = TxnIndex::read(&log, files, size).inspect_err(check_disk)? {
            return Ok(index);
        }
        let state = self.state();
        if let Some(run) = state.damages.from(base).filter(|run| run.segment == base) {
            return Err(ReadError::Damaged { from: run.from, to: run.to });
        }
        let before = state.segments.iter().take_while(|segment| segment.base < base);
        let segments: Vec<_> = before.map(Segment::extent).chain([(files.clone(), size)]).collect();
        drop(state);
        let path = files.folder.path.display();
        log_limited!(info, path, directory = %path, %base,
            "a segment has no valid index of aborted transactions; rebuilding it from the batches");
        let rebuilt = TxnIndexBuilder::rebuild(&log, &segments).inspect_err(check_disk)?;
        rebuilt.or_else(|DamagedSegment(damaged)| {
            self.verify_segment_at(damaged)?;
            let mut state = self.state();
            state.segment_of(files)?;
            if let Some(run) = state.damages.from(damaged) {
                return Err(ReadError::Damaged { from: run.from, to: run.to });
            }
            // The damage lies before the log start.
            state.has_doubtful_producers = true;
            let from = base.max(state.log_start);
            drop(state);
            self.report_doubtful_producers();
            Err(ReadError::Damaged { from, to: from.next() })
        })
    }

    /// Writes the new entries of a segment's index; only the writer calls this. The checksum is
    /// written if the segment is closed, or with `seal`.
    pub(crate) fn write_txn_index(&self, base: Offset, seal: bool) -> Result<(), StorageError> {
        let Some(write) = self.unwritten_txn_index(base, seal) else { return Ok(()) };
        write.write(&self.folder(), base)?;
        let mut state = self.state();
        if let Some(segment) = state.segment_mut(base) {
            segment.txn_index.mark_written(&write);
        }
        if state.active().base != base {
            state.evict_txn_indexes(base);
        }
        Ok(())
    }

    /// What [`Log::write_txn_index`] would write.
    pub(crate) fn unwritten_txn_index(
        &self,
        base: Offset,
        seal: bool,
    ) -> Option<crate::txn_index::TxnIndexWrite> {
        let mut state = self.state();
        let is_active = state.active().base == base;
        if is_active {
            state.active_mut().txn_index.first_open = state.producers.unstable.first_open();
        }
        let next = state.segments.get(state.floor(base) + 1);
        let end = next.map_or(state.log_end, |next| next.base);
        let owner = IndexOwner::of(self.id, base).ending(end, state.epoch_before(end));
        let segment = state.segment_mut(base)?;
        let size = (seal || !is_active).then_some(segment.size);
        segment.txn_index.unwritten(size, owner)
    }
}

impl LogState {
    /// Adds the aborted transactions that overlap the offsets from `from` to before `to`. Stops at a
    /// segment whose index is not in memory, and returns its files.
    pub(super) fn collect_aborted(
        &self,
        generation: u64,
        from: Offset,
        to: Offset,
        found: &mut Vec<AbortedTransaction>,
    ) -> Result<Option<Arc<SegmentFiles>>, ReadError> {
        if self.generation != generation || from < self.segments[0].base {
            return Err(ReadError::Changed);
        }
        let mut first_open = None;
        for segment in &self.segments[self.floor(from)..] {
            let index = &segment.txn_index;
            if segment.base > from && first_open.unwrap_or(segment.base) >= to {
                break;
            }
            if index.unread_bytes > 0 {
                return Ok(Some(segment.files.clone()));
            }
            if !index.collect(from, to, found) {
                break;
            }
            first_open = index.first_open;
        }
        Ok(None)
    }

    /// Drops the oldest indexes of closed segments beyond the limit, except that of `keep`.
    fn evict_txn_indexes(&mut self, keep: Offset) {
        let mut entries = 0;
        for segment in self.segments.iter_mut().rev().skip(1).filter(|segment| segment.base != keep)
        {
            let index = &mut segment.txn_index;
            entries += index.aborted.len();
            if entries > MAX_ABORTED && index.sealed_bytes == segment.size {
                *index = TxnIndex::unread(segment.size);
            }
        }
    }
}

/// The offsets from the first transactional batch to behind the last one.
fn transactional_range(parts: &[Bytes]) -> Option<(Offset, Offset)> {
    let headers =
        parts.iter().flat_map(|part| batch::whole_batches(part)).map(|(_, header)| header);
    let mut transactional = headers.filter(|header| header.is_transactional());
    let first = transactional.next()?;
    Some((first.base_offset, transactional.last().unwrap_or(first).next_offset()))
}
