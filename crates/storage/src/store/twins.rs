//! Two directories have a log of one partition. A start uses one, and sets the other aside.

use millrace_model::Offset;

use crate::error::StorageError;
use crate::log::Log;
use crate::names::STRAY_DIRECTORY;
use crate::strays::{StrayLabel, StrayReason};

/// Whether `one` is used rather than `other`. The later epoch wins, since clients and other replicas
/// have seen its offsets. A log that never had a record was only made while the other's disk was away.
/// Of two equal logs, an unproven one loses: it may have missed an erasure.
/// If the folders name two topics, one is an operator's copy, and the table knows the other.
pub(super) fn wins(one: &Log, other: &Log) -> bool {
    let rank = |log: &Log| {
        let end = log.bounds().log_end;
        let has_known_name = one.topic() != other.topic()
            && log
                .directory()
                .table
                .lock()
                .get(log.id())
                .is_some_and(|row| row.topic == *log.topic());
        (has_known_name, end > Offset::ZERO, log.last_epoch(), end, !log.is_unproven())
    };
    rank(one) > rank(other)
}

/// Renames the folder of the log that is not used. Waits for the disk.
pub(super) fn set_aside(kept: &Log, other: &Log) -> Result<(), StorageError> {
    let directory = other.directory();
    directory.drop_row_named(other.id(), other.topic());
    directory.flush_removals_if_space()?;
    let aside = directory.retired_path(&other.name(), STRAY_DIRECTORY);
    let aside = directory.context.folder(directory.rename(&other.path(), aside)?);
    let reason =
        if continues(kept, other) { StrayReason::Duplicate } else { StrayReason::Diverged };
    let used = kept.path();
    tracing::warn!(used = %used.display(), aside = %aside.path.display(), reason = reason.name(), "found a partition in two directories, and set one copy aside; millrace doctor says whether records may be missing");
    let bounds = other.bounds();
    let since = directory.context.host.clock.wall();
    let label = StrayLabel::new(reason, since, bounds.log_start..bounds.log_end);
    directory.strays.label(&aside, &label);
    Ok(())
}

/// Whether `kept` is known to have all records of `other`, but for those that it has deleted. One
/// leader wrote each epoch, so two logs are equal up to an offset that has the same epoch in both.
fn continues(kept: &Log, other: &Log) -> bool {
    let bounds = other.bounds();
    let last = bounds.log_end.plus(-1);
    let has_last = (kept.bounds().log_start..kept.bounds().log_end).contains(&last);
    let is_same = has_last && kept.epoch_at(last) == other.epoch_at(last);
    bounds.log_start == bounds.log_end || (is_same && kept.damaged_from().is_none())
}
