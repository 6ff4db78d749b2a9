//! The clean shutdown of a directory: all files are written, synced and complete, so that the next
//! start does not scan them.

use std::sync::Arc;

use millrace_model::Offset;

use super::Writer;
use crate::error::{IfExists, StorageError};
use crate::file_syncs::FileSyncs;
use crate::log::{Announce, Log};
use crate::names::{self, FileKind};
use crate::producers;

/// The files that a start reads beside the batches of a segment. A key index is never synced.
const INDEX_KINDS: [FileKind; 5] = [
    FileKind::Index,
    FileKind::TimeIndex,
    FileKind::TimeChecksum,
    FileKind::TxnIndex,
    FileKind::TxnChecksum,
];

impl Writer {
    /// Completes the files of these logs, which are in `LogMode::Closed`.
    pub(super) fn close(&mut self, logs: &[Arc<Log>]) -> Result<(), StorageError> {
        let has_work = |log: &&Arc<Log>| !log.state().pending.is_empty();
        let last = logs.iter().filter(has_work).map(|log| (log.number, log.clone())).collect();
        self.commit(last);
        self.directory.check_online()?;
        if !self.stalled.is_empty() {
            return Err(StorageError::NoSpace);
        }

        // First, so that the last edits list the batches as synced.
        self.directory.journal.empty(&*self.directory)?;
        let mut syncs = FileSyncs::default();
        for log in logs {
            self.complete(log)?;
            add_completed(&mut syncs, log);
        }
        self.directory.sync_now(syncs)?;
        self.directory.sync_names()?;
        for log in logs {
            let mut state = log.state();
            let end = state.written_end;
            state.durable_end = end;
            state.raise_synced_end(end);
            state.unsynced_closed_segments.clear();
        }
        Ok(())
    }

    /// Completes the files of one log. The caller syncs them; see [`add_completed`].
    pub(super) fn complete(&self, log: &Arc<Log>) -> Result<(), StorageError> {
        let mut state = log.state();
        state.active_mut().add_time();
        let base = state.active().base;
        let index = &state.active().index;
        let end = state.log_end;
        let needs_snapshot = state.snapshot_end < end && end > Offset::ZERO;
        // The next start must meet the damage again.
        let knows_producers = !state.has_doubtful_producers && end > state.unknown_producers_end;
        let snapshot =
            (needs_snapshot && knows_producers).then(|| producers::encode(&state.producers));
        let last_epoch = state.epoch_before(end);
        let needs_index = needs_snapshot || !index.offsets.is_empty() || !index.times.is_empty();
        drop(state);
        if needs_index {
            log.write_index(base)?;
        }
        log.write_time_checksum(base)?;
        log.write_txn_index(base, true)?;
        if !log.state().keeps_evidence {
            // A folder that was removed is damage of one log, and the next start finds it.
            log.edit_manifest(|state| Ok(log.change_of(state, Announce::Always))).if_exists()?;
        }
        if let Some(content) = snapshot {
            let content = log.tag_snapshot(content, end, last_epoch);
            log.folder().write(&names::file(end, FileKind::Snapshot), content)?;
            log.state().snapshot_end = end;
        }
        Ok(())
    }
}

/// Adds the syncs that a log needs after [`Writer::complete`], apart from that of its folder's name.
pub(super) fn add_completed(syncs: &mut FileSyncs, log: &Log) {
    let state = log.state();
    let folder = log.folder();
    state.unsynced_segments().for_each(|segment| syncs.add_batches(segment));
    let bases = || state.unsynced_closed_segments.iter().copied().chain([state.active().base]);
    for base in bases() {
        INDEX_KINDS.into_iter().for_each(|kind| syncs.add_file(&folder, names::file(base, kind)));
    }
    let newest = Some(state.snapshot_end).filter(|end| *end > state.active().base);
    for offset in bases().chain(newest) {
        syncs.add_file(&folder, names::file(offset, FileKind::Snapshot));
    }
    syncs.add_manifest(&folder);
    syncs.add_names(&folder);
}
