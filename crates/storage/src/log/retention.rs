//! Deletes old segments, by time and by size (Kafka method `UnifiedLog.deleteOldSegments`).
//!
//! Whole segments are deleted, the oldest first, and none with an uncommitted record. If all
//! records of the active segment are too old, an empty segment replaces it. A tiered log deletes only
//! what its tier has, and closes an idle segment so that it is uploaded. Its records live on, so its start
//! moves only to a segment whose producer snapshot is durable.

use std::ops::Range;
use std::sync::atomic::Ordering;

use millrace_host::log_grouped;
use millrace_model::{Planted, Timestamp};

use super::{Log, LogMode, LogState};
use crate::agenda::{Duty, NEVER};
use crate::error::StorageError;
use crate::names::FileKind;
use crate::open_files::SegmentNumber;
use crate::segment::Segment;
use crate::segment_view::SegmentView;
use crate::writer::Job;

/// The result of a retention check.
enum RetentionScan {
    /// The segments before this place can be deleted, and more of them at this time.
    Old(usize, Timestamp),
    /// The largest timestamp of this segment must be read first.
    Unknown(SegmentView),
    /// Only its time index says that this segment has expired.
    ExpiredByIndex(SegmentView),
}

/// Timestamps of segments that were read from disk.
type ReadTimes = Vec<(SegmentNumber, Timestamp)>;

impl Log {
    /// The time by which records expire: the wall clock without a recent jump ahead, as far as a second
    /// node confirms it.
    pub fn trusted_time(&self) -> Timestamp {
        self.context.trusted_now()
    }

    /// See [`crate::Store::keep_tiered_records`].
    pub fn keeps_tiered_records(&self) -> bool {
        if Planted::TrimsWithoutStore.is_here() {
            return false;
        }
        self.context.keeps_tiered.load(Ordering::Relaxed)
    }

    /// Deletes segments that are too old at `now`, or beyond the size limit; may wait for the disk.
    /// Returns true if the log start moved. Lists the log for the next time that `duty` is due.
    pub(crate) fn retain(&self, duty: Duty, now: Timestamp) -> Result<bool, StorageError> {
        let mut times = ReadTimes::new();
        let mut synced = None;
        loop {
            let mut state = self.state();
            if state.mode != LogMode::Open || self.is_offline() {
                return Ok(false);
            }
            let first = state.floor(state.log_start);
            match state.find_expired(&times, now) {
                RetentionScan::Old(kept, due) if kept == first => {
                    if state.closing_time(now) <= now {
                        self.roll(&mut state);
                    }
                    self.list_at(duty, due.min(state.closing_time(now)));
                    // A full disk may have kept segments from being removed.
                    self.remove_deleted_segments(&state);
                    return Ok(false);
                }
                RetentionScan::Old(mut kept, _) => {
                    if state.settings.tier.is_some() {
                        kept = self.limit_to_complete(&mut state, duty, first..kept);
                        if kept == first {
                            return Ok(false);
                        }
                        let number = state.segments[kept].files.number;
                        if synced.replace(number) != Some(number) {
                            let extents = state.segments[..=kept].iter().map(Segment::extent);
                            let extents = Vec::from_iter(extents);
                            drop(state);
                            if self.keep_producers(&extents)? {
                                continue;
                            }
                            self.list(&[duty]);
                            return Ok(false);
                        }
                    }
                    self.delete_before(&mut state, kept);
                    let log_start = state.log_start;
                    drop(state);
                    let partition = format!("{}-{}", self.topic(), self.id().index);
                    let segments = kept - first;
                    log_grouped!(info, partition, "deleted old segments", segments, %log_start);
                    return Ok(true);
                }
                RetentionScan::ExpiredByIndex(segment) => {
                    drop(state);
                    self.confirm_age(&segment, now)
                        .map_err(|error| self.handle_read_error(error))?;
                    times.retain(|(number, _)| *number != segment.files.number);
                }
                RetentionScan::Unknown(segment) => {
                    drop(state);
                    let verified = self.verify_max_timestamp(&segment);
                    let newest = verified.and_then(|()| self.newest_timestamp(&segment));
                    let newest = newest.map_err(|error| self.handle_read_error(error))?;
                    times.push((segment.files.number, newest));
                }
            }
        }
    }

    /// Gets a second witness for a segment's age. That is the time of its file, if no record that was written
    /// by then can still be needed. Otherwise all its batches are read.
    fn confirm_age(&self, view: &SegmentView, now: Timestamp) -> Result<(), StorageError> {
        let modified = view.files.read(FileKind::Log, |file| Ok(file.modified().ok()))?;
        let settings = self.settings();
        // Producers may date records ahead.
        let ahead_ms = settings.timestamp_after_max_ms;
        let latest = modified.map(|modified| Timestamp(modified.get().saturating_add(ahead_ms)));
        if latest.is_none_or(|latest| now < settings.expiry_of(latest)) {
            self.read_all_timestamps(view)?;
        }
        self.state().segment_of(&view.files)?.has_time_by_index = false;
        Ok(())
    }

    /// The end of those `old` segments that may go now: they are written, with the snapshot behind them, and
    /// the broker has found its store. Closes the active one if it is old. The next check looks at the rest again.
    fn limit_to_complete(&self, state: &mut LogState, duty: Duty, old: Range<usize>) -> usize {
        let Range { start, end } = old;
        if end == state.segments.len() {
            self.roll(state);
        }
        if self.keeps_tiered_records() {
            self.list(&[duty]);
            return start;
        }
        let incomplete = state.segments[start..end].iter().position(|one| !one.is_complete);
        let Some(count) = incomplete else { return end };
        self.list(&[duty]);
        start + count
    }

    /// Moves the log start to the segment at place `kept`.
    fn delete_before(&self, state: &mut LogState, kept: usize) {
        if kept == state.segments.len() {
            self.roll(state);
        }
        state.advance_log_start(state.segments[kept].base);
        self.start_moved();
    }

    /// After a move of the log start: has a checkpoint store it soon, and then remove the segments before it.
    pub(super) fn start_moved(&self) {
        self.note_change();
        self.directory().ask_for_checkpoint();
    }

    /// Has the writer remove the segments before the durable log start, if there are any.
    pub(crate) fn remove_deleted_segments(&self, state: &LogState) {
        if state.floor(state.durable_log_start) > 0 {
            self.submit(Job::RemoveDeleted(self.arc(), state.durable_log_start));
        }
    }

    /// The largest timestamp of a segment. If its batches do not tell, the modification time of its
    /// file counts (Kafka method `LogSegment.largestTimestamp`). In a tiered log it also counts in place of a
    /// timestamp from the future, which would keep all later records on the disk (KAFKA-20609).
    pub(crate) fn newest_timestamp(&self, view: &SegmentView) -> Result<Timestamp, StorageError> {
        let newest = self.segment_max_timestamp(view)?.map(|(timestamp, _)| timestamp);
        let now = self.context.trusted_now();
        let mut state = self.state();
        let newest = newest.filter(|newest| !state.is_ahead(*newest, now));
        let segment = state.segment_of(&view.files)?;
        if let Some(newest) = newest.filter(|_| !segment.hides_timestamps) {
            return Ok(newest);
        }
        let created = segment.created;
        let may_be_another_file = segment.hides_timestamps && !segment.has_surplus;
        if may_be_another_file && state.settings.is_replicated {
            // An older copy has an older time, and all replicas would delete by it.
            return Ok(created.max(newest.unwrap_or(Timestamp::NONE)));
        }
        drop(state);
        let modified = match view.size {
            0 => None,
            _ => view.files.read(FileKind::Log, |file| Ok(file.modified().ok()))?,
        };
        // If the file system has no such time, the segment is as old as this run.
        Ok(modified.unwrap_or(created).max(newest.unwrap_or(Timestamp::NONE)))
    }
}

impl LogState {
    /// Finds the first segment that must stay.
    fn find_expired(&self, times: &ReadTimes, now: Timestamp) -> RetentionScan {
        let first = self.floor(self.log_start);
        let mut kept = first;
        // The files of a log that waits for its copy prove neither size nor age.
        if !self.settings.delete || self.needs_copy() {
            return RetentionScan::Old(kept, NEVER);
        }
        let limit = self.settings.retention_bytes;
        let total: u64 = self.live_segments().iter().map(|segment| self.proven_size(segment)).sum();
        let mut excess = u64::try_from(limit).ok().and_then(|limit| total.checked_sub(limit));
        while let Some(left) = &mut excess
            && self.is_deletable(kept)
            && self.proven_size(&self.segments[kept]) <= *left
        {
            *left -= self.proven_size(&self.segments[kept]);
            kept += 1;
        }
        let kept_by_size = kept;
        let mut due = NEVER;
        while self.settings.retention_ms >= 0 && self.is_deletable(kept) {
            let segment = &self.segments[kept];
            if self.settings.is_replicated && self.damages.is_in(segment.base) {
                // All replicas would follow. After the repair, the age of these records is known.
                break;
            }
            let known = segment.max_timestamp.map(|(timestamp, _)| timestamp);
            let known = known.filter(|known| *known >= Timestamp(0) && !segment.hides_timestamps);
            let known = known.filter(|known| !self.is_ahead(*known, now));
            let read = times.iter().find(|(number, _)| *number == segment.files.number);
            let Some(newest) = known.or_else(|| read.map(|(_, newest)| *newest)) else {
                return RetentionScan::Unknown(self.view(kept));
            };
            let expiry = self.settings.expiry_of(newest);
            if now < expiry {
                due = expiry;
                break;
            }
            if segment.has_unverified_time {
                return RetentionScan::Unknown(self.view(kept));
            }
            if segment.has_time_by_index && self.settings.is_replicated {
                return RetentionScan::ExpiredByIndex(self.view(kept));
            }
            kept += 1;
        }
        // The age of damaged or missing records is not known. Without other replicas, they go with the next intact segment.
        while kept > kept_by_size && self.damages.is_in(self.segments[kept - 1].base) {
            kept -= 1;
        }
        RetentionScan::Old(kept, due)
    }

    /// Whether local retention ignores this timestamp. It deletes only what the tier has.
    fn is_ahead(&self, timestamp: Timestamp, now: Timestamp) -> bool {
        self.settings.tier.is_some() && timestamp > now
    }

    /// The bytes that count for `retention.bytes`. A damaged file may be larger than its records, and all
    /// replicas would delete older ones for it.
    pub(super) fn proven_size(&self, segment: &Segment) -> u64 {
        if segment.has_surplus || self.damages.is_in(segment.base) { 0 } else { segment.size }
    }

    /// Whether the segment exists and is committed and uploaded completely. The active segment must not be
    /// empty.
    fn is_deletable(&self, place: usize) -> bool {
        let Some(segment) = self.segments.get(place) else { return false };
        let next = self.segments.get(place + 1);
        let end = next.map_or(self.log_end, |next| next.base);
        self.high_watermark >= end
            && self.settings.may_delete_before(end)
            && (next.is_some() || segment.size > 0)
    }
}
