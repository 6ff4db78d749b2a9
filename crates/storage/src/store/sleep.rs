//! Puts idle logs to sleep, in two steps, so that no append waits for it.
//!
//! The first step makes the files what a clean shutdown leaves, while the log stays usable. The
//! second checks that the log has not changed since, and replaces it by its row without a disk call.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use millrace_model::limits::{MAX_BYTES_READ_FOR_SLEEP, MAX_SEGMENTS_READ_FOR_SLEEP};
use millrace_model::{Offset, Timestamp};

use super::{Store, StoreInner};
use crate::agenda::NEVER;
use crate::error::StorageError;
use crate::log::{IdleMark, Log, LogMode};
use crate::table::{self, RowState, TableRow};
use crate::writer::Job;

/// Why a log stays awake. It is unchanged and usable then.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SleepRefusal {
    /// The log has work to do, or has changed since it was prepared. A later attempt may succeed.
    #[error("the log is not idle")]
    NotIdle,
    /// The directory has failed, or the store is closed.
    #[error(transparent)]
    Storage(StorageError),
}

impl From<StorageError> for SleepRefusal {
    fn from(error: StorageError) -> SleepRefusal {
        use StorageError::{Busy, Deleted, NoSpace, Replaced};
        match error {
            Busy | Deleted | NoSpace | Replaced => SleepRefusal::NotIdle,
            other => SleepRefusal::Storage(other),
        }
    }
}

impl Log {
    /// Whether the log itself is idle enough to sleep. [`Store::prepare_sleep`] may still refuse for a
    /// move or for compaction.
    pub fn may_sleep(&self) -> bool {
        let is_idle = self.state().idle_mark(self.context.host.clock.wall()).is_some();
        is_idle && !self.lacks_space() && !self.is_offline()
    }
}

impl Store {
    /// Writes the indexes, an edit of the manifest and a producer snapshot of an idle log, and syncs all its
    /// files. The log stays usable. Concurrent calls share their syncs.
    ///
    /// # Errors
    /// [`SleepRefusal::NotIdle`] unless the noted high watermark is the log end and the log start is
    /// durable. Also for a transaction that has joined or is not stable, for damage, a move, due
    /// compaction and a full disk.
    pub async fn prepare_sleep(&self, log: &Arc<Log>) -> Result<(), SleepRefusal> {
        log.directory().check_online()?;
        let mark = log.state().idle_mark(self.0.context.host.clock.wall());
        let is_moving = self.0.moves.known.lock().contains_key(&log.id());
        let mark =
            mark.filter(|_| !is_moving && !log.lacks_space()).ok_or(SleepRefusal::NotIdle)?;
        let described = log.clone();
        let row = self.0.blocking(move |store| store.describe(&described, &mark)).await?;
        log.ask(|reply| Job::Prepare(log.clone(), reply)).await?;
        log.state().prepared = Some(Box::new((mark, row)));
        Ok(())
    }

    /// Replaces a prepared log by its row. Waits for no disk. The log then refuses everything, and
    /// [`Store::create_in`] opens a new one. After a crash within seconds it may be awake again.
    ///
    /// # Errors
    /// [`SleepRefusal::NotIdle`] if the log has changed since [`Store::prepare_sleep`].
    pub fn try_sleep(&self, log: &Arc<Log>) -> Result<(), SleepRefusal> {
        let inner = &self.0;
        let id = log.id();
        let moves = inner.moves.known.lock();
        let cleanings = inner.cleaners.claims.lock();
        let mut logs = inner.logs.write();
        if inner.closed.load(Ordering::SeqCst) {
            return Err(StorageError::closed().into());
        }
        let mut state = log.state();
        let directory = log.directory();
        directory.check_online()?;
        let (mark, row) = *state.prepared.take().ok_or(SleepRefusal::NotIdle)?;
        let is_idle = state.idle_mark(inner.context.host.clock.wall()) == Some(mark)
            && row.settings_mark == table::settings_mark(&state.settings)
            && !state.is_being_edited
            && logs.get(&id).is_some_and(|known| Arc::ptr_eq(known, log))
            && !moves.contains_key(&id)
            && !cleanings.has(log);
        if !is_idle {
            return Err(SleepRefusal::NotIdle);
        }
        state.mode = LogMode::Dormant;
        state.retire_from(0);

        directory.table.lock().insert(id, row);
        directory.release(log);
        logs.remove(&id);
        drop((state, logs, cleanings, moves));
        inner.cleaners.forget(log);
        inner.context.changed_logs.lock().insert(id);
        log.submit(Job::Release(log.clone()));
        Ok(())
    }
}

impl StoreInner {
    /// The row of a log that is as `mark` says; may wait for the disk.
    fn describe(&self, log: &Log, mark: &IdleMark) -> Result<TableRow, StorageError> {
        let state = log.state();
        if state.idle_mark(self.context.host.clock.wall()) != Some(*mark) {
            return Err(StorageError::Busy);
        }
        let settings = state.settings.clone();
        let was_compacted = state.facts.compacted_end > Offset::ZERO;
        let first = state.view(0);
        let size_bytes: u64 = state.segments.iter().map(|segment| segment.size).sum();
        let uploaded = settings.tier.as_ref().map(|tier| tier.end);
        let first_dirty = uploaded.unwrap_or_else(|| state.first_dirty());
        let first_end = state.segments.get(1).map_or(state.log_end, |second| second.base);
        let closing = state.closing_time(self.context.host.clock.wall());
        let is_dirty = state.complete_segments(first_dirty).next().is_some();
        // A wake drops epochs without records, as a start does.
        let mut epochs = state.epochs.clone();
        epochs.truncate_from_end(if mark.log_start < mark.log_end {
            mark.log_end
        } else {
            Offset::ZERO
        });
        drop(state);
        let is_empty = size_bytes == 0 && mark.segments == 1;
        let oldest = if is_empty { Ok(NEVER) } else { log.newest_timestamp(&first) };
        let oldest = oldest.map_err(|error| log.handle_read_error(error))?;
        let newest = if is_empty { Timestamp::NONE } else { newest_of(log, mark, size_bytes) };
        let is_too_large = !is_empty && settings.is_beyond_size(size_bytes - first.size);
        let retention = if is_too_large { Timestamp::NONE } else { settings.expiry_of(oldest) };
        let retention = if settings.may_delete_before(first_end) { retention } else { NEVER };
        let compaction = self.cleaners.next_due(log, self.context.trusted_now())?;
        Ok(TableRow {
            topic: log.topic().clone(),
            log_start: mark.log_start,
            log_end: mark.log_end,
            high_watermark: mark.log_end,
            size_bytes,
            oldest,
            newest,
            due: retention.min(compaction).min(closing),
            first_epoch: epochs.epoch_at(mark.log_start),
            last_epoch: epochs.last(),
            segments: u32::try_from(mark.segments).unwrap_or(u32::MAX),
            settings_mark: table::settings_mark(&settings),
            state: RowState::Dormant,
            compacts: settings.compact,
            is_dirty,
            was_compacted,
            is_wanted: false,
        })
    }
}

/// The newest timestamp of a log, or `NEVER` if that takes long to read or damage hides it. A search then
/// wakes the log.
fn newest_of(log: &Log, mark: &IdleMark, size_bytes: u64) -> Timestamp {
    let is_short = |bytes| bytes <= MAX_BYTES_READ_FOR_SLEEP;
    let is_quick = mark.segments <= MAX_SEGMENTS_READ_FOR_SLEEP
        && (is_short(size_bytes) || log.bytes_to_largest_timestamp().is_ok_and(is_short));
    if !is_quick {
        return NEVER;
    }
    log.largest_timestamp().map_or(NEVER, |found| found.map_or(Timestamp::NONE, |(time, _)| time))
}
