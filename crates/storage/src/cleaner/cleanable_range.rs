//! Finds the part of a log that compaction may change, and how much of it is dirty (Kafka class
//! `LogCleanerManager`).

use millrace_model::{Offset, Timestamp};

use crate::agenda::NEVER;
use crate::error::StorageError;
use crate::log::{Log, LogMode, LogState};
use crate::names::FileKind;
use crate::segment;
use crate::segment_view::CompleteSegment;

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
    /// When a compaction lag changes the range, if the log does not change before.
    pub(crate) changes_at: Timestamp,
    /// The generation of the log that has this range.
    pub(crate) generation: u64,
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
    let generation = log.state().generation;
    let state = log.state();
    if state.mode != LogMode::Open || log.is_offline() {
        return Ok(None);
    }
    let first_dirty = state.first_dirty();
    let dirty: Vec<CompleteSegment> = state.complete_segments(first_dirty).collect();
    // A follower's high watermark may be far ahead of what its writer has finished.
    let complete_end = dirty.last().map_or(first_dirty, |last| last.end);
    let mut upper = state.first_undecided().min(complete_end);
    let settings = state.settings.clone();
    drop(state);
    let mut changes_at = NEVER.get();
    if settings.min_compaction_lag_ms > 0 {
        let youngest = now.get().saturating_sub(settings.min_compaction_lag_ms);
        for segment in &dirty {
            let newest = log.newest_timestamp(segment)?.get();
            if newest > youngest {
                changes_at = newest.saturating_add(settings.min_compaction_lag_ms);
                upper = upper.min(segment.base());
                break;
            }
        }
    }
    let mut overdue = false;
    if settings.max_compaction_lag_ms < i64::MAX {
        let until = now.get().saturating_sub(settings.max_compaction_lag_ms);
        for segment in &dirty {
            let first = first_time(log, segment)?.get();
            overdue |= first > 0 && first < until;
            if first > 0 && first >= until {
                changes_at =
                    changes_at.min(first.saturating_add(settings.max_compaction_lag_ms + 1));
            }
        }
    }
    let state = log.state();
    if state.generation != generation || state.log_start > first_dirty {
        return Ok(None);
    }
    let upper = state.segments[state.floor(upper)].base.max(first_dirty);
    let ratio = state.dirty_ratio(first_dirty, upper);
    Ok(Some(Range {
        first_dirty,
        upper,
        ratio,
        overdue,
        changes_at: Timestamp(changes_at),
        generation,
    }))
}

impl LogState {
    /// The last stable offset. Compaction ends there at the latest.
    fn first_undecided(&self) -> Offset {
        let bound = self.high_watermark;
        self.producers.unstable.first().map_or(bound, |first| bound.min(first))
    }

    fn dirty_ratio(&self, first_dirty: Offset, upper: Offset) -> f64 {
        let sizes = self.live_segments().iter().take_while(|s| s.base < upper).map(|s| s.size);
        let clean_segments = self.floor(first_dirty) - self.floor(self.log_start);
        let dirty: u64 = sizes.clone().skip(clean_segments).sum();
        dirty as f64 / sizes.sum::<u64>().max(1) as f64
    }
}

/// The largest timestamp of a segment's first batch.
fn first_time(log: &Log, segment: &CompleteSegment) -> Result<Timestamp, StorageError> {
    let files = &segment.files;
    if let Some(known) = log.state().segment_of(files)?.first_timestamp {
        return Ok(known);
    }
    if segment.size == 0 {
        return Ok(Timestamp::NONE);
    }
    let first = files.read(FileKind::Log, |file| segment::first_timestamp(file, segment.size))?;
    let first = first.unwrap_or(Timestamp::NONE);
    log.state().segment_of(files)?.first_timestamp = Some(first);
    Ok(first)
}
