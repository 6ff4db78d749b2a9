//! Finds the part of a log that compaction may change, and how much of it is dirty (Kafka class
//! `LogCleanerManager`).

use millrace_model::{Offset, Timestamp};

use crate::error::StorageError;
use crate::log::{Log, LogMode, LogState};
use crate::names::FileKind;
use crate::segment;

/// The part of a log that may be compacted.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct Range {
    /// The first offset that was not compacted before.
    pub(crate) first_dirty: Offset,
    /// The end of the range: the start of a segment.
    pub(crate) upper: Offset,
    /// The share of dirty bytes in the bytes that may be compacted.
    pub(crate) ratio: f64,
    /// `max.compaction.lag.ms` demands compaction.
    pub(crate) overdue: bool,
}

impl Range {
    /// Whether enough of the log is dirty.
    pub(crate) fn is_due(&self, min_cleanable_ppm: u32) -> bool {
        self.upper > self.first_dirty
            && (self.overdue || self.ratio * 1e6 > f64::from(min_cleanable_ppm))
    }
}

/// The range of a log; may wait for the disk. `None` if the log cannot be compacted now.
pub(crate) fn of(log: &Log, now: Timestamp) -> Result<Option<Range>, StorageError> {
    let cleaned = log.directory().checkpoint_of(&log.name()).cleaned;
    let state = log.state();
    if state.mode != LogMode::Open || log.is_offline() {
        return Ok(None);
    }
    let known = cleaned.filter(|at| (state.log_start..=state.log_end).contains(at));
    let first_dirty = known.unwrap_or(state.log_start);
    // Closed segments with dirty records.
    let dirty = &state.segments[state.floor(first_dirty)..state.segments.len() - 1];
    let dirty: Vec<Offset> = dirty.iter().map(|segment| segment.base).collect();
    let (mut upper, settings) = (state.uncleanable_from(), state.settings.clone());
    drop(state);
    if settings.min_compaction_lag_ms > 0 {
        let youngest = now.get().saturating_sub(settings.min_compaction_lag_ms);
        for base in &dirty {
            if log.newest_timestamp(*base)?.get() > youngest {
                upper = upper.min(*base);
                break;
            }
        }
    }
    let mut overdue = false;
    if settings.max_compaction_lag_ms < i64::MAX {
        let until = now.get().saturating_sub(settings.max_compaction_lag_ms);
        for base in &dirty {
            let first = first_time(log, *base)?.get();
            overdue |= first > 0 && first < until;
        }
    }
    let state = log.state();
    let upper = state.segments[state.floor(upper)].base.max(first_dirty);
    Ok(Some(Range { first_dirty, upper, ratio: state.dirty_ratio(first_dirty, upper), overdue }))
}

impl LogState {
    /// Compaction ends here: at the last stable offset, and before the active segment.
    fn uncleanable_from(&self) -> Offset {
        let bound = self.high_watermark.min(self.active().base);
        self.producers.unstable.first().map_or(bound, |first| bound.min(first))
    }

    fn dirty_ratio(&self, first_dirty: Offset, upper: Offset) -> f64 {
        let sizes = self.segments.iter().take_while(|s| s.base < upper).map(|s| s.size);
        let dirty: u64 = sizes.clone().skip(self.floor(first_dirty)).sum();
        dirty as f64 / sizes.sum::<u64>().max(1) as f64
    }
}

/// The largest timestamp of a segment's first batch.
fn first_time(log: &Log, base: Offset) -> Result<Timestamp, StorageError> {
    let known = log.state().segment_mut(base).and_then(|s| s.first_timestamp);
    if let Some(known) = known {
        return Ok(known);
    }
    let file = log.folder().reader(base, FileKind::Log)?;
    let first = segment::first_timestamp(&file, file.len()?)?.unwrap_or(Timestamp::NONE);
    if let Some(segment) = log.state().segment_mut(base) {
        segment.first_timestamp = Some(first);
    }
    Ok(first)
}
