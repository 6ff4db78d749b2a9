//! Keeps committed records in a folder beside the log, before a truncation or a restart drops them.
//! The writer takes no part, and goes on with other logs.

use millrace_model::{LeaderEpoch, Offset};

use super::stray_copy::{StrayCopy, StraySegment};
use super::{Log, LogMode};
use crate::directory::Directory;
use crate::error::StorageError;
use crate::strays::{Coverage, FormerEnds, RecordEnd, Stray, StrayLabel, StrayReason};
use crate::writer::{self, Job};

impl Log {
    /// Durably keeps the records that a truncation to `from` would drop, if one of them is below
    /// `committed`. Returns their folder. The log does not change, and the caller appends nothing
    /// until it has dropped them.
    ///
    /// # Errors
    /// [`StorageError::NoSpace`] if there is no room even without the older folders, and
    /// [`StorageError::Busy`] if the log's files changed meanwhile. The caller may try again.
    pub async fn set_aside(
        &self,
        from: Offset,
        committed: Offset,
        reason: StrayReason,
    ) -> Result<Option<Stray>, StorageError> {
        let bounds = self.bounds();
        let from = from.max(bounds.log_start);
        if from >= bounds.log_end || (from >= committed && self.damaged_from().is_none()) {
            return Ok(None);
        }
        // The batches that are queued reach their files first.
        self.ask(Job::Barrier).await?;
        let log = self.arc();
        let keep = move || {
            let directory = log.directory();
            loop {
                match log.keep(&directory, from, committed, reason) {
                    Err(StorageError::NoSpace)
                        if directory.strays.make_room(&log.context.host.disk)? => {}
                    // An erasure has removed the unfinished folder.
                    Err(error) if error.is_missing_file() => return Err(StorageError::Busy),
                    Err(StorageError::Replaced) => return Err(StorageError::Busy),
                    kept => return kept.inspect_err(|error| directory.fail_if_broken(error)),
                }
            }
        };
        self.context.host.tasks.blocking(keep).await
    }

    /// What this log has of a `copy` that its repair has set aside. It must be in sync again.
    pub fn coverage_of(&self, copy: &Stray) -> Coverage {
        let former = copy.label.as_ref().and_then(|label| label.former);
        match former.map(|ends| (self.has_record(ends.committed), self.has_record(ends.written))) {
            Some((Some(false), _)) => Coverage::LacksCommitted,
            Some((_, Some(true))) => Coverage::All,
            Some((_, Some(false))) => Coverage::Committed,
            _ => Coverage::Unknown,
        }
    }

    fn record_end(&self, offset: Offset) -> RecordEnd {
        RecordEnd { offset, epoch: self.epoch_at(offset.plus(-1)) }
    }

    /// Whether this log has the record before `end`, or has deleted it; `None` if that cannot be told.
    fn has_record(&self, end: RecordEnd) -> Option<bool> {
        let state = self.state();
        if end.offset > state.log_end {
            return Some(false);
        }
        if end.offset <= state.log_start {
            // A tier may have other records at that offset, unless the epoch goes on behind it.
            let goes_on = state.epochs.epoch_at(state.log_start) == end.epoch;
            return (state.settings.tier.is_none() || goes_on).then_some(true);
        }
        let epoch = state.epochs.epoch_at(end.offset.plus(-1));
        // A log that was copied after a compaction may lack all batches of an epoch.
        let may_be_compacted = epoch < end.epoch && end.offset <= state.facts.gaps_end;
        (end.epoch != LeaderEpoch::NONE && !may_be_compacted).then_some(epoch == end.epoch)
    }

    fn keep(
        &self,
        directory: &Directory,
        from: Offset,
        committed: Offset,
        reason: StrayReason,
    ) -> Result<Option<Stray>, StorageError> {
        directory.check_online()?;
        self.check_changeable(&self.state())?;
        // The number is read first, so that it cannot be that of an erasure which these parts have not been through.
        let erasure = Some(self.state().facts.erasure).filter(|number| *number > 0);
        // A damaged log may have files from before its manifest.
        let erasure = erasure.filter(|_| self.damaged_from().is_none());
        let parts = self.parts_from(from)?;
        let bounds = self.bounds();
        let first = parts.first().map(|part| part.base.max(bounds.log_start));
        let Some(first) = first.filter(|first| *first < committed) else { return Ok(None) };
        let since = self.context.host.clock.wall();
        let former = (reason == StrayReason::Repaired).then(|| FormerEnds {
            committed: self.record_end(self.high_watermark_checkpoint()),
            written: self.record_end(bounds.log_end),
        });
        let label = StrayLabel { reason, since, offsets: first..bounds.log_end, former };
        let is_deleted = || self.state().mode == LogMode::Deleted;
        StrayCopy { name: self.name(), id: self.id, parts, label, erasure }
            .make(directory, is_deleted)
            .map(Some)
    }

    /// The bytes that a truncation to `from` drops.
    fn parts_from(&self, from: Offset) -> Result<Vec<StraySegment>, StorageError> {
        let state = self.state();
        let first = state.segments[state.floor(from)].files.clone();
        drop(state);
        let (segment, position, base) = match writer::first_dropped(self, from) {
            Err(StorageError::Replaced) => return Err(StorageError::Replaced),
            // A segment that cannot be searched is kept whole.
            found => found.unwrap_or((first.base, 0, first.base)),
        };
        let state = self.state();
        // The position means nothing in a segment that compaction has put in meanwhile.
        first.check()?;
        let mut parts = Vec::new();
        for dropped in &state.segments[state.floor(segment)..] {
            let (base, from) =
                if dropped.base == segment { (base, position) } else { (dropped.base, 0) };
            if from < dropped.written {
                parts.push(StraySegment {
                    files: dropped.files.clone(),
                    base,
                    from,
                    to: dropped.written,
                });
            }
        }
        Ok(parts)
    }
}
