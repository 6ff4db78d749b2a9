//! The state of a log in memory, behind its one lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId, Planted, Timestamp, dev_assert};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Bounds;
use crate::batch::{self, Header};
use crate::batches_mark::KnownBatches;
use crate::damaged_ranges::DamagedRanges;
use crate::end_mark::EndMark;
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::index;
use crate::log_identity::LogIdentity;
use crate::open_files::SegmentNumber;
use crate::producers::{self, Admissions, ProducerStates};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
use crate::segment_mark::{Lineage, SegmentMark};
use crate::segment_view::{CompleteSegment, SegmentView};
use crate::settings::LogSettings;
use crate::table::TableRow;
use crate::tail::Tail;

/// Number of remembered ends of disk reads, so that the next read of the same reader finds its
/// place at once.
const READ_HINTS: usize = 4;

/// Which changes of a log are allowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum LogMode {
    /// All changes are allowed.
    #[default]
    Open,
    /// A truncation or restart is under way. Appends and other truncations are refused.
    Changing,
    /// The last step of a move to another directory is under way. Only the log start may change.
    Moving,
    /// The store was closed. No change is allowed.
    Closed,
    /// The log was deleted. No change is allowed.
    Deleted,
    /// The log has fallen asleep. No change is allowed; a wake makes a new log.
    Dormant,
}

/// The state of an idle log. If two marks are equal, its batches have not changed in between.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct IdleMark {
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    pub(crate) segments: usize,
    generation: u64,
}

/// Batches with their place in a segment's file, to be written.
#[derive(Clone, Debug)]
pub(crate) struct PendingWrite {
    pub(crate) segment: Arc<SegmentFiles>,
    pub(crate) position: u64,
    /// The offset that follows the last batch.
    pub(crate) end: Offset,
    pub(crate) bytes: Bytes,
    /// The batches came from the partition's leader.
    pub(crate) followed: bool,
}

impl PendingWrite {
    /// The position behind the batches.
    pub(crate) fn position_after(&self) -> u64 {
        self.position + self.bytes.len() as u64
    }
}

/// Receives the result when the whole log is durable.
pub(crate) type Waiter = oneshot::Sender<Result<(), StorageError>>;

/// The writer's work for a log.
#[derive(Debug, Default)]
pub(crate) struct PendingWork {
    /// The writer has a job for the log.
    pub(crate) queued: bool,
    /// When the first batch was queued.
    pub(crate) since: Option<Instant>,
    pub(crate) chunks: Vec<PendingWrite>,
    /// Closed segments whose indexes must be written.
    pub(crate) closing: Vec<Offset>,
    /// Segments with unwritten entries for aborted transactions.
    pub(crate) txn_indexes: BTreeSet<Offset>,
    /// Snapshots to write, by offset.
    pub(crate) snapshots: Vec<(Offset, Bytes)>,
    /// The matched mark to write. It is dropped if the write fails.
    pub(crate) matched: Option<Matched>,
    /// The erasures that the stamp of the end mark is to show. That is dropped if the write fails.
    pub(crate) erased: Option<i64>,
    pub(crate) waiters: Vec<Waiter>,
}

impl PendingWork {
    /// Bytes of all batches.
    pub(crate) fn bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.bytes.len()).sum()
    }

    /// Sends the result to all waiters.
    pub(crate) fn answer(&mut self, result: &Result<(), StorageError>) {
        self.waiters.drain(..).for_each(|waiter| _ = waiter.send(result.clone()));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.chunks.is_empty() && self.waiters.is_empty()
    }
}

/// The end of a disk read: the batch that follows `offset` begins at `position`.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadHint {
    pub(crate) offset: Offset,
    pub(crate) segment: SegmentNumber,
    pub(crate) position: u64,
}

#[derive(Default)]
pub(crate) struct LogState {
    pub(crate) settings: Arc<LogSettings>,
    pub(crate) mode: LogMode,
    pub(crate) log_start: Offset,
    pub(crate) log_end: Offset,
    /// Everything before this offset is in the files.
    pub(crate) written_end: Offset,
    /// Everything before this offset was reported as durable.
    pub(crate) durable_end: Offset,
    /// Everything before this offset survives a power cut.
    pub(crate) synced_end: Offset,
    pub(crate) high_watermark: Offset,
    /// If the log ends before the checkpointed high watermark, this is that high watermark.
    /// Committed records are missing then, and replication decides what happens.
    pub(crate) missing_records_end: Option<Offset>,
    /// The log does not begin earlier after a power cut.
    pub(crate) durable_log_start: Offset,
    /// The segments by rising base; the last one is active. Never empty. An append may add one at
    /// the end; only the writer replaces or removes them. So the first ones may lie before the log
    /// start.
    pub(crate) segments: Vec<Segment>,
    pub(crate) tail: Tail,
    pub(crate) pending: PendingWork,
    pub(crate) epochs: Epochs,
    /// No batch that follows a gap or lacks records reaches beyond this offset.
    pub(crate) gaps_end: Offset,
    /// The mark that the folder has.
    pub(crate) end_mark: Option<EndMark>,
    /// The batches mark that the folder has.
    pub(crate) batches_mark: Option<KnownBatches>,
    /// When a write has last renewed that mark; `None` before the first one since the log was opened or cut.
    pub(crate) batches_marked_at: Option<tokio::time::Instant>,
    /// No file tells the producers of the records before this offset.
    pub(crate) unknown_producers_end: Offset,
    /// See [`super::Log::dropped_end`]; `None` if no mark has said it.
    pub(crate) dropped_end: Option<Offset>,
    /// See [`super::Log::is_doubtful`].
    pub(crate) is_doubtful: bool,
    /// A damaged batch was left out when producers or aborted transactions were read from the batches. That
    /// outlasts the deletion of the batch, so such a log is copied anew if another replica exists.
    pub(crate) has_doubtful_producers: bool,
    /// A segment may be an older one, or that of another log. Such a log is copied anew too.
    pub(crate) has_unproven_segment: bool,
    /// An operator has accepted a gap. Another replica may have its records, so such a log is copied anew too.
    pub(crate) has_ordered_gap: bool,
    /// The folder had no marks, or an operator has overruled them. The owner of the store has not accepted it yet.
    pub(crate) is_unjudged: bool,
    /// The disk had no room for a mark when the log was opened.
    pub(crate) lacks_marks: bool,
    /// See [`crate::number_mark::MixedEnd`].
    pub(crate) mixed_end: Option<Offset>,
    /// See [`crate::number_mark::UncheckedEnd`].
    pub(crate) unchecked_end: Option<Offset>,
    /// The end of the closed segments, if the log was opened without a dropped mark.
    pub(crate) unknown_drops_end: Offset,
    /// The largest [`Lineage::dropped_end`] that the log was opened with. It outlasts a wrong dropped mark.
    pub(crate) marked_drops_end: Offset,
    /// How far the cleaner's checkpoint called such a log compacted. Its topic may no longer be.
    pub(crate) cleaned_without_mark: Offset,
    /// The offset in the dropped mark that the folder has.
    pub(crate) dropped_mark: Option<Offset>,
    /// How far these segments are known to be compacted.
    pub(crate) compacted_end: Option<Offset>,
    /// The offset in the compacted mark that the folder has.
    pub(crate) compacted_mark: Option<Offset>,
    /// See [`super::Log::inherit_dropped_end`].
    pub(crate) inherited_dropped_end: Offset,
    /// See [`super::Log::matched`].
    pub(crate) matched: Option<Matched>,
    /// The matched mark that the folder has, synced or not.
    pub(crate) matched_mark: Option<Matched>,
    pub(crate) producers: ProducerStates,
    /// What the producers take of their budget; `None` until there was one.
    pub(crate) producer_memory: Option<millrace_host::Reservation>,
    pub(crate) admissions: Admissions,
    /// Offsets that are damaged on the disk.
    pub(crate) damages: DamagedRanges,
    /// The offset of the newest producer snapshot.
    pub(crate) snapshot_end: Offset,
    /// Complete segments whose files may not be synced, by rising base.
    pub(crate) unsynced_closed_segments: Vec<Offset>,
    /// New file names in the log's directory are not synced.
    pub(crate) unsynced_dir_entries: bool,
    /// The log's directory and its `partition.metadata` are not synced.
    pub(crate) directory_unsynced: Arc<AtomicBool>,
    /// Incremented when batches are compacted, truncated or moved.
    pub(crate) generation: u64,
    /// The files were complete and synced at this mark, and the log would sleep with this row.
    pub(crate) prepared: Option<Box<(IdleMark, TableRow)>>,
    hints: [Option<ReadHint>; READ_HINTS],
    next_hint: usize,
}

impl LogState {
    /// A log that has these segments durably on disk.
    pub(crate) fn new(
        settings: Arc<LogSettings>,
        mut segments: Vec<Segment>,
        log_start: Offset,
        log_end: Offset,
    ) -> LogState {
        // Most logs keep their one segment, and a list takes room for four at once.
        segments.shrink_to_fit();
        LogState {
            settings,
            log_start,
            log_end,
            written_end: log_end,
            batches_marked_at: None,
            compacted_end: None,
            compacted_mark: None,
            durable_end: log_end,
            synced_end: log_end,
            gaps_end: log_end,
            high_watermark: log_start,
            durable_log_start: log_start,
            segments,
            snapshot_end: Offset(-1),
            ..LogState::default()
        }
    }

    pub(crate) fn bounds(&self) -> Bounds {
        Bounds { log_start: self.log_start, log_end: self.log_end, durable_end: self.durable_end }
    }

    /// The high watermark that was noted last, within the log's bounds.
    pub(crate) fn bounded_high_watermark(&self) -> Offset {
        self.high_watermark.max(self.log_start).min(self.log_end)
    }

    /// Whether the whole log must be fetched again, although it has no damaged offsets.
    pub(crate) fn needs_copy(&self) -> bool {
        let is_unproven = self.has_unproven_segment
            || self.has_ordered_gap
            || self.lacks_tiered_producers(&self.settings);
        (self.has_doubtful_producers || is_unproven) && self.settings.is_replicated
    }

    /// Whether the log start is still one that a start has found, and that may be wrong. No checkpoint takes it
    /// over: with a tag, it would outlast the folder that shows the doubt.
    pub(crate) fn has_doubtful_start(&self) -> bool {
        (self.has_unproven_segment || self.is_unjudged) && self.log_start <= self.durable_log_start
    }

    /// Whether a truncation to this offset is the repair for [`LogState::needs_copy`].
    pub(crate) fn is_copied_anew_by(&self, to: Offset) -> bool {
        self.needs_copy() && to <= self.log_start
    }

    /// The first offset that must be fetched again.
    pub(crate) fn damaged_from(&self) -> Option<Offset> {
        self.damages.first().or_else(|| self.needs_copy().then_some(self.log_start))
    }

    /// Which records the log of the partition `id` has now.
    pub(crate) fn identity(&self, id: PartitionId) -> LogIdentity {
        LogIdentity { id, epochs: self.epochs.clone() }
    }

    /// The epoch of the record before `offset`; `LeaderEpoch::NONE` if it is not known.
    pub(crate) fn epoch_before(&self, offset: Offset) -> LeaderEpoch {
        if offset <= self.log_end {
            self.epochs.epoch_at(offset.plus(-1))
        } else {
            LeaderEpoch::NONE
        }
    }

    /// The high watermark for the next checkpoint. A follower's may be ahead of its files, and a
    /// start would take the difference for lost records.
    pub(crate) fn high_watermark_to_checkpoint(&self) -> Offset {
        self.missing_records_end
            .unwrap_or_else(|| self.bounded_high_watermark().min(self.durable_end))
    }

    /// The mark of the log, unless it has something that a row cannot hold. `now` is the wall clock.
    pub(crate) fn idle_mark(&self, now: Timestamp) -> Option<IdleMark> {
        let is_idle = self.mode == LogMode::Open
            && !self.is_being_written()
            && !self.pending.queued
            && self.bounded_high_watermark() == self.log_end
            && self.durable_log_start == self.log_start
            && self.floor(self.log_start) == 0
            && self.missing_records_end.is_none()
            && self.damaged_from().is_none()
            && self.producers.unstable.first().is_none()
            && !self.admissions.awaits_batches(now);
        is_idle.then_some(IdleMark {
            log_start: self.log_start,
            log_end: self.log_end,
            segments: self.segments.len(),
            generation: self.generation,
        })
    }

    pub(crate) fn active(&self) -> &Segment {
        self.segments.last().expect("a log always has an active segment")
    }

    pub(crate) fn active_mut(&mut self) -> &mut Segment {
        self.segments.last_mut().expect("a log always has an active segment")
    }

    /// The index in `segments` of the one that holds `offset`.
    pub(crate) fn floor(&self, offset: Offset) -> usize {
        let after = self.segments.partition_point(|segment| segment.base <= offset);
        after.saturating_sub(1)
    }

    pub(crate) fn segment_mut(&mut self, base: Offset) -> Option<&mut Segment> {
        let place = self.segments.binary_search_by_key(&base, |segment| segment.base).ok()?;
        Some(&mut self.segments[place])
    }

    /// The place in `segments` of the one with these files; `None` if it has left the log.
    pub(crate) fn place_of(&self, files: &SegmentFiles) -> Option<usize> {
        files.check().ok()?;
        let place = self.floor(files.base);
        (self.segments[place].files.number == files.number).then_some(place)
    }

    /// The segment with these files.
    ///
    /// # Errors
    /// [`StorageError::Replaced`] if it has left the log.
    pub(crate) fn segment_of(
        &mut self,
        files: &SegmentFiles,
    ) -> Result<&mut Segment, StorageError> {
        let place = self.place_of(files).ok_or(StorageError::Replaced)?;
        Ok(&mut self.segments[place])
    }

    /// The segments from the one with the log start on.
    pub(crate) fn live_segments(&self) -> &[Segment] {
        &self.segments[self.floor(self.log_start)..]
    }

    /// The written part of the segment at a place in `segments`.
    pub(crate) fn view(&self, place: usize) -> SegmentView {
        let segment = &self.segments[place];
        match self.segments.get(place + 1) {
            Some(next) => SegmentView::before(segment, next),
            None => SegmentView::of(segment, self.written_end),
        }
    }

    /// The complete segments from the one that holds `from` on, or from the log start if that is
    /// later.
    pub(crate) fn complete_segments(&self, from: Offset) -> impl Iterator<Item = CompleteSegment> {
        let pairs = self.segments[self.floor(from.max(self.log_start))..].windows(2);
        pairs.map_while(|pair| CompleteSegment::of(&pair[0], &pair[1]))
    }

    /// Makes the files of all segments from a place on unusable for readers, before the writer
    /// changes them.
    pub(crate) fn retire_from(&mut self, place: usize) -> Vec<Arc<SegmentFiles>> {
        self.generation += 1;
        let retired: Vec<_> =
            self.segments[place..].iter().map(|segment| segment.files.clone()).collect();
        retired.iter().for_each(|files| files.retire());
        retired
    }

    /// Stops calling the records from `end` on durable, before the writer cuts them off.
    pub(crate) fn lower_durable_end(&mut self, end: Offset) {
        self.durable_end = self.durable_end.min(end);
        self.synced_end = self.synced_end.min(end);
    }

    /// Places a batch in the active segment, or in a new one if necessary. Returns its position.
    pub(crate) fn place(&mut self, batch: &Header, now: Timestamp, host: &Host) -> u64 {
        if self.active().should_roll(batch, &self.settings, now) {
            let fits_index = index::relative(self.log_end, batch.last_offset()).is_some();
            let base = if fits_index { self.log_end } else { batch.base_offset };
            self.active_mut().ends_early = base > self.log_end;
            self.roll_at(base, now, host);
        }
        let interval_bytes = self.settings.index_interval_bytes;
        let position = self.active_mut().add(batch, interval_bytes);
        if position == 0 {
            let lineage = self.lineage_of_active();
            let active = self.active_mut();
            active.mark = active.mark.map(|mark| mark.following(lineage));
        }
        position
    }

    /// The lineage of the active segment, when it gets its first batch.
    fn lineage_of_active(&self) -> Lineage {
        let previous = self.segments.iter().rev().nth(1);
        let mut lineage = previous.map(Segment::lineage_of_next).unwrap_or_default();
        if self.log_end <= self.log_start {
            // A follower begins to copy the log.
            lineage.dropped_end = self.inherited_dropped_end;
        }
        lineage
    }

    /// Whether a batch lacks records that neither compaction nor a leader is known to have left out.
    pub(crate) fn has_unknown_holes(&self, batch: &Header) -> bool {
        // Formats before 10 have noted only the gaps between batches.
        let mark = || self.segments[self.floor(batch.base_offset)].mark;
        batch::lacks_records(batch)
            && batch.next_offset() > self.gaps_end
            && mark().is_some_and(SegmentMark::is_as_appended)
    }

    /// Notes what compaction has left out of the next batch, or before it.
    pub(super) fn note_missing_offsets(&mut self, batch: &Header) {
        if batch.base_offset > self.log_end || batch::lacks_records(batch) {
            self.gaps_end = batch.next_offset();
        }
        if self.log_end == Offset::ZERO && self.settings.compact {
            // The mark tells a new log from one that has lost its marks.
            self.dropped_end.get_or_insert_default();
        }
        if self.inherited_dropped_end > self.log_end {
            let end = self.inherited_dropped_end.min(batch.next_offset());
            self.dropped_end = self.dropped_end.max(Some(end));
        }
    }

    /// Closes the active segment, which is not empty, and begins one at `base`.
    pub(super) fn roll_at(&mut self, base: Offset, now: Timestamp, host: &Host) {
        let jitter_ms = self.settings.jitter_ms(&host.random);
        let first_open = self.producers.unstable.first_open();
        let closed = self.active_mut();
        dev_assert!(closed.base < base, "a new segment begins behind the old one");
        closed.add_time();
        closed.txn_index.first_open = first_open;
        closed.txn_index.is_used |= first_open.is_some();
        let files = closed.files.sibling(base);
        let closed = closed.base;
        self.pending.closing.push(closed);
        if !self.needs_copy() {
            self.pending.snapshots.push((base, producers::encode(&self.producers)));
        }
        self.segments.push(Segment::new(files, now, jitter_ms));
    }

    /// Forgets producers that have not written for `span` and have no open transaction. Returns
    /// when there is more to forget, if the log does not change.
    pub(crate) fn expire_producers(&mut self, now: Timestamp, span: Duration) -> Option<Timestamp> {
        self.producers.expire(now, span);
        self.admissions.expire(&self.producers, now);
        let admissions = self.admissions.next_expiry(&self.producers);
        admissions.into_iter().chain(self.producers.next_expiry(span)).min()
    }

    /// Moves the log start forward. Returns false if it did not move.
    pub(crate) fn advance_log_start(&mut self, to: Offset) -> bool {
        let to = to.min(self.log_end);
        if to <= self.log_start {
            return false;
        }
        self.log_start = to;
        self.damages.forget_before(to);
        true
    }

    /// The largest epoch that is not above `epoch`, and its end. `None` if the log has no record of
    /// it, unless it is the newest.
    pub(crate) fn end_offset_for(&self, epoch: LeaderEpoch) -> Option<(LeaderEpoch, Offset)> {
        let found = self.epochs.end_offset_for(epoch, self.log_end);
        // Epochs before the log start stay until that is durable.
        found.filter(|(_, end)| *end > self.log_start || *end == self.log_end)
    }

    /// Whether a batch can have been written in its leader epoch. Epochs before the log start are
    /// not known.
    pub(crate) fn knows_epoch(&self, header: &Header) -> bool {
        let offset = header.base_offset;
        let epoch = header.leader_epoch;
        offset < self.log_start || self.epochs.agree(offset, epoch)
    }

    /// The position in a segment where the read that ended before `offset` stopped.
    pub(crate) fn hint(&self, segment: SegmentNumber, offset: Offset) -> Option<u64> {
        let mut hints = self.hints.iter().flatten().filter(|hint| hint.offset == offset);
        if Planted::OldPositionInNewFile.is_here() {
            return hints.next().map(|hint| hint.position);
        }
        hints.find(|hint| hint.segment == segment).map(|hint| hint.position)
    }

    pub(crate) fn remember(&mut self, hint: ReadHint) {
        if self.hint(hint.segment, hint.offset).is_none() {
            self.hints[self.next_hint] = Some(hint);
            self.next_hint = (self.next_hint + 1) % READ_HINTS;
        }
    }

    /// The invariants, checked after every change.
    pub(crate) fn validate(&self) {
        dev_assert!(self.log_start <= self.log_end);
        dev_assert!(self.synced_end <= self.durable_end);
        dev_assert!(self.durable_end <= self.written_end);
        dev_assert!(self.written_end <= self.log_end);
        dev_assert!(self.segments.is_sorted_by(|a, b| a.base < b.base));
        dev_assert!(
            self.written_end == self.log_end
                || self.tail.start().is_some_and(|start| start <= self.written_end),
            "what is not written is in the tail"
        );
    }
}
