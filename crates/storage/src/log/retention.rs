//! Deletes old segments, by time and by size (Kafka method `UnifiedLog.deleteOldSegments`).
//!
//! Whole segments are deleted, the oldest first, and none with an uncommitted record. If all
//! records of the active segment are too old, an empty segment replaces it.

use std::sync::atomic::Ordering;

use millrace_host::log_grouped;
use millrace_model::{Offset, Timestamp};

use super::{Log, LogMode, LogState};
use crate::error::StorageError;
use crate::names::FileKind;
use crate::writer::Job;

/// The result of a check.
enum RetentionScan {
    /// This number of segments can be deleted.
    Old(usize),
    /// The largest timestamp of this segment must be read first.
    Unknown(Offset),
}

impl Log {
    /// Deletes segments that are too old at `now`, or beyond the size limit; may wait for the disk.
    /// Returns true if the log start moved.
    pub(crate) fn retain(&self, now: Timestamp) -> Result<bool, StorageError> {
        let mut times = Vec::new();
        let removed = loop {
            let mut state = self.state();
            if state.mode != LogMode::Open || self.is_offline() {
                return Ok(false);
            }
            match state.find_expired(&times, now) {
                RetentionScan::Old(0) => {
                    // The files of removed segments may have come back after a crash.
                    break Some(state.remove_segments_before_start()).filter(|old| !old.is_empty());
                }
                RetentionScan::Old(count) => break self.delete_oldest(&mut state, count),
                RetentionScan::Unknown(base) => {
                    drop(state);
                    times.push((base, self.newest_timestamp(base)?));
                }
            }
        };
        let Some(removed) = removed else { return Ok(false) };
        let partition = format!("{}-{}", self.topic(), self.id().index);
        let (segments, log_start) = (removed.len(), self.bounds().log_start);
        log_grouped!(info, partition, "deleted old segments", segments, %log_start);
        self.start_moved(removed);
        Ok(true)
    }

    fn delete_oldest(&self, state: &mut LogState, count: usize) -> Option<Vec<Offset>> {
        if count == state.segments.len() {
            state.roll_at(state.log_end, self.context.host.clock.wall(), &self.context.host);
            self.queue(state);
        }
        state.advance_log_start(state.segments[count].base)
    }

    /// After a move of the log start: makes it durable soon, and deletes the segments before it.
    pub(super) fn start_moved(&self, removed: Vec<Offset>) {
        self.note_change();
        self.directory().log_starts_changed.store(true, Ordering::Relaxed);
        self.context.maintenance_wakeup.notify_one();
        if !removed.is_empty() {
            self.submit(Job::Remove(self.arc(), removed));
        }
    }

    /// The largest timestamp of a segment, or the modification time of its file if it has none
    /// (Kafka method `LogSegment.largestTimestamp`).
    pub(crate) fn newest_timestamp(&self, base: Offset) -> Result<Timestamp, StorageError> {
        if let Some((timestamp, _)) = self.segment_max_timestamp(base)? {
            return Ok(timestamp);
        }
        let file = self.folder().reader(base, FileKind::Log)?.handle;
        // If the file system has no such time, the segment is as old as this run.
        let created = self.state().segment_mut(base).map(|segment| segment.created);
        Ok(file.modified().ok().or(created).unwrap_or(Timestamp(i64::MAX)))
    }
}

impl LogState {
    /// The number of segments that can be deleted. `times` are timestamps that were read from disk.
    fn find_expired(&self, times: &[(Offset, Timestamp)], now: Timestamp) -> RetentionScan {
        let mut count = 0;
        if !self.settings.delete {
            return RetentionScan::Old(0);
        }
        let limit = self.settings.retention_bytes;
        let total: u64 = self.segments.iter().map(|segment| segment.size).sum();
        let mut excess = u64::try_from(limit).ok().and_then(|limit| total.checked_sub(limit));
        while let Some(left) = &mut excess
            && self.is_deletable(count)
            && self.segments[count].size <= *left
        {
            *left -= self.segments[count].size;
            count += 1;
        }
        let span = self.settings.retention_ms;
        while span >= 0 && self.is_deletable(count) {
            let segment = &self.segments[count];
            let known = segment.max_timestamp.map(|(timestamp, _)| timestamp);
            let read = times.iter().find(|(base, _)| *base == segment.base);
            let read = read.map(|(_, newest)| *newest);
            let Some(newest) = known.filter(|known| *known >= Timestamp(0)).or(read) else {
                return RetentionScan::Unknown(segment.base);
            };
            if now.get().saturating_sub(newest.get()) <= span {
                break;
            }
            count += 1;
        }
        RetentionScan::Old(count)
    }

    /// Whether the segment exists and is committed completely. The active segment must not be
    /// empty.
    fn is_deletable(&self, place: usize) -> bool {
        let Some(segment) = self.segments.get(place) else { return false };
        let next = self.segments.get(place + 1);
        let end = next.map_or(self.log_end, |next| next.base);
        self.high_watermark >= end && (next.is_some() || segment.size > 0)
    }
}
