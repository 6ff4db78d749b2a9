//! The first half of a group commit: write the batches as the round's [plan](super::plan) says, and pass them on to
//! be synced.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_host::disk::encrypted::Ciphertext;
use millrace_host::{DiskFile, log_limited};
use millrace_model::{Durability, Offset, Planted};

use super::Writer;
use super::plan::{self, Change, Demand, FirstSync, LogPlan, Offer, SyncWay, WriteWay};
use super::syncs::{JournalWrites, Unsynced, UnsyncedLog};
use super::writeback::Treatment;
use crate::checkpoints;
use crate::error::StorageError;
use crate::file_syncs::FileSyncs;
use crate::index::MAX_UNWRITTEN_ENTRIES;
use crate::journal::JournalUse;
use crate::log::key_indexer::completes_run;
use crate::log::{Announce, Log, LogState, PendingWork, PendingWrite};
use crate::names::{self, FileKind};
use crate::segment_files::SegmentFiles;
use crate::space;

/// What a round does for one log.
struct LogRound {
    log: Arc<Log>,
    work: PendingWork,
    demand: Demand,
    plan: LogPlan,
    /// What [`WriteWay::KeepingCiphertext`] has kept.
    ciphertext: Option<Ciphertext>,
}

/// What a round wrote for one log.
struct WrittenLog {
    log: Arc<Log>,
    end: Offset,
    demand: Demand,
}

/// Takes the pending work of a log.
fn take_work(log: &Log, uses_journal: bool) -> (PendingWork, Demand) {
    let mut state = log.state();
    log.note_change();
    let mut work = std::mem::take(&mut state.pending);
    let durability = state.settings.durability;
    if uses_journal && durability == Durability::Fsync && needs_journal_key(&state, &work) {
        state.facts.journal_key = log.context.host.random.u64().max(1);
        state.journal_use = JournalUse::Keyed;
        work.needs_edit = true;
    }
    if work.needs_edit {
        // Under the same lock, so that an announcement ends exactly where the batches of this commit do.
        state.announce(Announce::Always);
    }
    let changes_files = work.needs_edit || state.has_unsynced_edit || state.unsynced_dir_entries;
    let change = if !work.closing.is_empty() {
        Change::Roll
    } else if changes_files || state.journal_use != JournalUse::Keyed {
        Change::Files
    } else {
        Change::OnlyBatches
    };
    let demand = Demand {
        durability,
        bytes: work.bytes(),
        is_followed: work.chunks.last().is_some_and(|chunk| chunk.followed),
        is_awaited: !work.waiters.is_empty(),
        is_new: state.directory_unsynced,
        change,
    };
    (work, demand)
}

/// A new key cancels the log's entries in the journal, so the log gets one only while all its batches are synced.
fn needs_journal_key(state: &LogState, work: &PendingWork) -> bool {
    let is_wanted = match state.journal_use {
        JournalUse::Unwritten => work.needs_edit,
        JournalUse::Unkeyed => true,
        JournalUse::Keyed => false,
    };
    is_wanted && !work.chunks.is_empty() && state.synced_end == state.written_end
}

/// Returns the work to the log, before what was queued meanwhile. It is written when there is
/// space.
fn put_back(log: &Log, mut work: PendingWork, why: StorageError) {
    work.answer(&Err(why));
    let pending = &mut log.state().pending;
    pending.chunks.splice(..0, work.chunks);
    pending.closing.splice(..0, work.closing);
    pending.txn_indexes.extend(work.txn_indexes);
    pending.needs_edit |= work.needs_edit;
    pending.snapshots.splice(..0, work.snapshots);
    // The writer retries stalled logs by itself. The wait for space does not count as a slow disk.
    pending.queued = true;
}

impl Writer {
    /// Writes what is pending in these logs, and returns when that and all earlier rounds are synced.
    pub(super) fn commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        self.begin_commit(logs);
        self.syncs.finish();
    }

    /// Writes what is pending in these logs. Its sync may still be under way afterwards.
    pub(super) fn begin_commit(&mut self, logs: BTreeMap<u64, Arc<Log>>) {
        if logs.is_empty() {
            return;
        }
        let planned = self.plan(logs).into_iter();
        let edited = Vec::from_iter(planned.filter_map(|one| self.attempt(one, Writer::edit)));
        self.directory.fail_on_error(self.sync_first(&edited));
        let mut written = Vec::with_capacity(edited.len());
        let mut round = Unsynced::default();
        for one in edited {
            if let Some(one) = self.attempt(one, Writer::write) {
                written.push(self.note_written(one, &mut round));
            }
        }
        self.directory.room.notify_waiters();
        self.end_round(written, round);
    }

    /// Takes the pending work of the logs, and plans the round.
    fn plan(&self, logs: BTreeMap<u64, Arc<Log>>) -> Vec<LogRound> {
        let directory = &self.directory;
        let take = |log: &Arc<Log>| take_work(log, directory.uses_journal());
        let (works, demands): (Vec<_>, Vec<_>) = logs.values().map(take).unzip();
        let room = directory.journal.room(space::spare_bytes(directory));
        let offer = Offer {
            journal_bytes: usize::try_from(room).unwrap_or(usize::MAX),
            waiting: self.syncs.waiting(),
            allows_direct_writes: directory.allows_direct_writes,
            is_encrypted: directory.is_encrypted,
        };
        let plans = plan::plan_round(offer, &demands);
        let all = logs.into_values().zip(works).zip(demands.into_iter().zip(plans));
        all.map(|((log, work), (demand, plan))| LogRound {
            log,
            work,
            demand,
            plan,
            ciphertext: None,
        })
        .collect()
    }

    /// Does one step for a log. Returns `None` if the step fails, and the log leaves the round.
    fn attempt(
        &mut self,
        mut one: LogRound,
        step: fn(&mut Writer, &mut LogRound) -> Result<(), StorageError>,
    ) -> Option<LogRound> {
        if let Err(error) = self.directory.check_online() {
            one.work.answer(&Err(error));
            return None;
        }
        let Err(error) = step(self, &mut one) else { return Some(one) };
        if matches!(error, StorageError::NoSpace) {
            let folder = one.log.path();
            log_limited!(warn, "", folder = %folder.display(), "the disk with this partition's directory has no space for a write");
            self.directory.note_full();
            self.stalled.insert(one.log.number, one.log.clone());
        } else {
            self.directory.fail(&error);
        }
        put_back(&one.log, one.work, error);
        None
    }

    /// Writes the edit that the batches of a log need.
    fn edit(&mut self, LogRound { log, work, .. }: &mut LogRound) -> Result<(), StorageError> {
        if !work.needs_edit {
            return Ok(());
        }
        log.edit_manifest(|state| {
            state.has_unsynced_edit = true;
            Ok(log.change_of(state, Announce::IfNoneIsPending))
        })
    }

    /// Runs the first syncs of all logs together.
    fn sync_first(&self, round: &[LogRound]) -> Result<(), StorageError> {
        let mut manifests = FileSyncs::default();
        let mut new = Vec::new();
        for LogRound { log, plan, .. } in round {
            if plan.first != FirstSync::Nothing {
                manifests.add_manifest(&log.folder());
            }
            new.extend((plan.first == FirstSync::Folder).then_some(&**log));
        }
        if !new.is_empty() {
            self.syncs.finish();
        }
        checkpoints::sync_with_folders(&self.directory, manifests, &new)?;
        for one in round.iter().filter(|one| one.plan.first != FirstSync::Nothing) {
            one.log.state().has_unsynced_edit = false;
        }
        Ok(())
    }

    /// Writes a log's pending batches into its files.
    fn write(&mut self, one: &mut LogRound) -> Result<(), StorageError> {
        for run in one.work.chunks.chunk_by(|a, b| a.segment.number == b.segment.number) {
            // The journal takes a log only if it has not rolled, so there is only one run with a ciphertext.
            one.ciphertext = self.write_run(one, run)?;
        }
        let LogRound { log, work, .. } = &*one;
        for base in &work.closing {
            self.release(log, *base)?;
            log.write_index(*base)?;
            log.write_time_checksum(*base)?;
        }
        for base in &work.txn_indexes {
            log.write_txn_index(*base, false)?;
        }
        for (offset, content) in &work.snapshots {
            let last_epoch = log.state().epoch_before(*offset);
            let content = log.tag_snapshot(content.clone(), *offset, last_epoch);
            log.folder().write(&names::file(*offset, FileKind::Snapshot), content)?;
        }
        Ok(())
    }

    /// Writes batches that follow each other in one segment.
    fn write_run(
        &mut self,
        one: &LogRound,
        run: &[PendingWrite],
    ) -> Result<Option<Ciphertext>, StorageError> {
        let PendingWrite { ref segment, position, .. } = run[0];
        let file = segment_file(&one.log, segment, position)?;
        let buffers = Vec::from_iter(run.iter().map(|chunk| chunk.bytes.clone()));
        let written = match one.plan.write {
            WriteWay::Direct => file.write_uncached(&buffers, position).map(|()| None),
            WriteWay::Cached => file.write_at(&buffers, position).map(|()| None),
            WriteWay::KeepingCiphertext => {
                file.write_keeping_ciphertext(&buffers, position).map(Some)
            }
        };
        let ciphertext = written
            .map_err(|error| StorageError::io("writing", &segment.path(FileKind::Log), error))?;
        let last = &run[run.len() - 1];
        let end = last.position_after();
        segment.note_written(&file, position..end, run[0].end, one.demand.durability);
        if one.plan.sync == SyncWay::Files {
            // The disk works while the writer writes the other logs.
            file.begin_writeback(position, end - position);
        }
        if one.plan.write != WriteWay::Direct {
            let treatment = Treatment { is_paced: one.plan.is_paced(), is_released: last.followed };
            self.writeback.written((one.log.number, segment.base), &file, position, end, treatment);
        }
        Ok(ciphertext)
    }

    /// Releases the preallocated space that a closed segment did not use.
    fn release(&self, log: &Log, base: Offset) -> Result<(), StorageError> {
        let extent = log.state().segment_mut(base).map(|segment| segment.extent());
        let Some((files, size)) = extent else { return Ok(()) };
        if log.settings().preallocate { files.open_to_write()?.set_len(size) } else { Ok(()) }
    }

    /// Updates the log's state after a write, and adds the log to `round` if it must be synced.
    fn note_written(&self, one: LogRound, round: &mut Unsynced) -> WrittenLog {
        let LogRound { log, work, demand, plan, ciphertext } = one;
        let durability = demand.durability;
        self.directory.queued_bytes.fetch_sub(demand.bytes, Ordering::Relaxed);
        let mut state = log.state();
        for chunk in &work.chunks {
            if let Some(segment) = state.segment_mut(chunk.segment.base) {
                segment.written = chunk.position_after();
            }
            state.written_end = chunk.end;
        }
        let ends_run = |chunk: &PendingWrite| completes_run(chunk.position, chunk.position_after());
        if state.settings.key_index
            && (!work.closing.is_empty() || work.chunks.iter().any(ends_run))
        {
            log.call_indexer();
        }
        if let Some((offset, _)) = work.snapshots.last() {
            state.snapshot_end = *offset;
        }
        for base in &work.closing {
            if let Some(segment) = state.segment_mut(*base) {
                segment.is_complete = true;
                state.unsynced_closed_segments.push(*base);
            }
        }
        let end = state.written_end;
        if durability == Durability::PageCache {
            state.durable_end = end;
        }
        if durability == Durability::PageCache || state.journal_use == JournalUse::Unwritten {
            state.journal_use = JournalUse::Unkeyed;
        }
        if plan.sync != SyncWay::Nothing {
            let segments = segments_to_sync(&state, &work);
            let key = state.facts.journal_key;
            let is_journaled = plan.sync == SyncWay::Journal;
            let unsynced = UnsyncedLog {
                log: log.clone(),
                end,
                moves_durable_end: durability == Durability::Fsync,
                journal: is_journaled.then(|| JournalWrites::new(key, work.chunks, ciphertext)),
                waiters: work.waiters,
                since: work.since,
                segments,
                // Taken now: the next round may make a change that this one's sync does not cover.
                has_edit: std::mem::take(&mut state.has_unsynced_edit),
                has_new_names: std::mem::take(&mut state.unsynced_dir_entries),
            };
            round.logs.insert(log.number, unsynced);
            round.bytes += demand.bytes;
        }
        let crowded = state.active().index.offsets.len() >= MAX_UNWRITTEN_ENTRIES;
        let active = state.active().base;
        state.validate();
        drop(state);
        if crowded {
            match log.write_index(active) {
                // The entries stay in memory. The next write finds out that the disk is full.
                Ok(()) | Err(StorageError::NoSpace) => {}
                Err(error) => self.directory.fail(error),
            }
        }
        WrittenLog { log, end, demand }
    }

    /// Reports the logs that need no sync, has the others synced, and frees memory.
    fn end_round(&mut self, written: Vec<WrittenLog>, mut round: Unsynced) {
        let relaxed = written.iter().filter(|done| done.demand.durability == Durability::PageCache);
        self.directory
            .report_durable(&Vec::from_iter(relaxed.map(|done| (done.log.id(), done.end))));
        if Planted::NamesNotSynced.is_here() {
            round.logs.values_mut().for_each(|unsynced| unsynced.has_new_names = false);
        }
        self.syncs.begin(round);
        for WrittenLog { log, end, demand } in written {
            self.allow_eviction(&log, end, demand.is_followed);
        }
        self.evict();
    }
}

/// The segments that a sync of a log's files must cover after a round with this `work`.
fn segments_to_sync(state: &LogState, work: &PendingWork) -> Vec<Arc<SegmentFiles>> {
    if Planted::JournaledSegmentNotSynced.is_here() {
        return work.chunks.iter().map(|chunk| chunk.segment.clone()).collect();
    }
    state.unsynced_segments().cloned().collect()
}

/// The file of a segment. It is created if its first bytes are to be written.
fn segment_file(
    log: &Log,
    segment: &SegmentFiles,
    position: u64,
) -> Result<Arc<dyn DiskFile>, StorageError> {
    if position == 0 && !segment.folder.disk.exists(&segment.path(FileKind::Log)) {
        log.state().unsynced_dir_entries = true;
    }
    let file = segment.open_to_write()?;
    if position == 0 {
        // Usually the file is new.
        if file.len()? > 0 {
            file.set_len(0)?;
        }

        let settings = log.settings();
        if settings.preallocate {
            // If the space cannot be reserved, the file grows with each batch.
            let _ = file.handle.reserve(settings.segment_bytes);
        }
    }
    Ok(file.handle)
}
