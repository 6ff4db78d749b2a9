//! The end mark: a second witness for the epochs and offsets of a log's newest batches.
//!
//! A checksum covers neither of them, no batch follows the last one, and the checkpoints are some
//! seconds old. So the name of an empty file in the folder tells the newest epoch, where it began, and
//! where the last gap ends. The writer renames that file before it writes a batch that changes one of
//! these, and the group commit of the batch syncs the name. After a crash, a batch that contradicts the
//! mark was either never acknowledged or is damaged.
//!
//! The name ends in `.deleted`, so Kafka and older releases remove it when they open the log. A mark
//! that exists is therefore current. Without one, recovery checks less.

use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Offset};

use crate::batch::Header;
use crate::error::{IfExists, StorageError};
use crate::log::{Log, LogState};

const PREFIX: &str = ".millrace-end.";
const SUFFIX: &str = ".deleted";

/// What the name of the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndMark {
    /// The epoch of all batches from `epoch_start` on, and of none before.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) epoch_start: Offset,
    /// No batch that follows a gap reaches beyond this offset.
    gaps_end: Offset,
}

impl EndMark {
    /// The mark for all batches of a log, written or not.
    pub(crate) fn of(state: &LogState) -> EndMark {
        let mut entries = state.epochs.entries().iter();
        let newest = entries.rfind(|(_, start)| *start < state.log_end).copied();
        let (epoch, epoch_start) = newest.unwrap_or((LeaderEpoch::NONE, Offset(i64::MAX)));
        EndMark { epoch, epoch_start, gaps_end: state.gaps_end }
    }

    /// The mark with this file name; `None` for any other name.
    pub(crate) fn parse(name: &str) -> Option<EndMark> {
        let mut numbers = name.strip_prefix(PREFIX)?.strip_suffix(SUFFIX)?.split('.');
        let mark = EndMark {
            epoch: LeaderEpoch(numbers.next()?.parse().ok()?),
            epoch_start: Offset(numbers.next()?.parse().ok()?),
            gaps_end: Offset(numbers.next()?.parse().ok()?),
        };
        (mark.name() == name).then_some(mark)
    }

    pub(crate) fn name(&self) -> String {
        let EndMark { epoch, epoch_start, gaps_end } = self;
        format!("{PREFIX}{}.{}.{}{SUFFIX}", epoch.0, epoch_start.get(), gaps_end.get())
    }

    /// Whether a batch can follow one that ends at `end`.
    pub(crate) fn allows_offset(&self, header: &Header, end: Offset) -> bool {
        header.base_offset <= end || header.next_offset() <= self.gaps_end
    }

    /// Whether a batch can have its epoch.
    pub(crate) fn allows_epoch(&self, header: &Header) -> bool {
        header.leader_epoch == LeaderEpoch::NONE
            || (header.leader_epoch == self.epoch) == (header.base_offset >= self.epoch_start)
    }
}

/// Whether a file is what remains of a deleted segment.
pub(crate) fn is_deleted_segment(name: &str) -> bool {
    name.ends_with(SUFFIX) && !name.starts_with(PREFIX)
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
