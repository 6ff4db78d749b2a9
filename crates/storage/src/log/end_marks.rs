//! Keeps the [`EndMark`] of a log current.

use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset};

use super::{Log, LogState};
use crate::end_mark::EndMark;
use crate::error::{IfExists, StorageError};

impl EndMark {
    /// The mark for all batches of a log, written or not.
    pub(crate) fn of(state: &LogState) -> EndMark {
        let mut entries = state.epochs.entries().iter();
        let newest = entries.rfind(|(_, start)| *start < state.log_end).copied();
        let (epoch, epoch_start) = newest.unwrap_or((LeaderEpoch::NONE, Offset(i64::MAX)));
        EndMark { epoch, epoch_start, gaps_end: state.gaps_end }
    }
}

/// Only the writer changes the mark.
impl Log {
    /// Gives the folder this mark. The next sync of the log covers it.
    pub(crate) fn write_end_mark(&self, mark: EndMark) -> Result<(), StorageError> {
        let folder = self.folder();
        let before = self.state().end_mark;
        let rename = |before: EndMark| folder.rename(&before.name(), &mark.name()).if_exists();
        if before.map(rename).transpose()?.flatten().is_none() {
            folder.open(&mark.name(), OpenMode::Create)?;
        }
        let mut state = self.state();
        state.end_mark = Some(mark);
        state.unsynced_dir_entries = true;
        Ok(())
    }

    /// Allows gaps up to `end`, before compaction leaves them.
    pub(crate) fn allow_gaps(&self, end: Offset) -> Result<(), StorageError> {
        let mut state = self.state();
        state.gaps_end = state.gaps_end.max(end);
        let outdated = state.end_mark.filter(|mark| mark.gaps_end < end);
        drop(state);
        outdated.map_or(Ok(()), |mark| self.write_end_mark(EndMark { gaps_end: end, ..mark }))
    }

    /// Removes the mark of a log that is about to sleep. Its row is the witness then.
    pub(crate) fn remove_end_mark(&self) -> Result<(), StorageError> {
        let Some(mark) = self.state().end_mark else { return Ok(()) };
        self.folder().remove(&mark.name())?;
        self.state().end_mark = None;
        Ok(())
    }
}
