//! The state of a log in memory, behind its one lock.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Host;
use millrace_model::{LeaderEpoch, Matched, Offset, PartitionId, Planted, Timestamp};
use tokio::sync::oneshot;
use tokio::time::Instant;

use super::Bounds;
use crate::batch::{self, Header};
use crate::damaged_ranges::DamagedRanges;
use crate::epochs::Epochs;
use crate::error::StorageError;
use crate::index;
use crate::journal::JournalUse;
use crate::log_identity::LogIdentity;
use crate::manifest::LogFacts;
use crate::open_files::SegmentNumber;
use crate::producers::{self, Admissions, ProducerStates, RecentProducers};
use crate::segment::Segment;
use crate::segment_files::SegmentFiles;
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
    /// The manifest needs an edit that is synced with these batches.
    pub(crate) needs_edit: bool,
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
    /// Everything before this offset survives a power cut, even without the journal.
    pub(crate) synced_end: Offset,
    pub(crate) high_watermark: Offset,
    /// See [`super::Log::missing_records_end`].
    pub(crate) missing_records_end: Option<Offset>,
    /// `missing_records_end` is from before a crash, so the log may have been longer.
    pub(crate) may_lack_more: bool,
    /// A crash has kept the gap above a lost end, but not the markers that follow it.
    pub(crate) lacks_loss_marker: bool,
    /// See [`super::Log::is_loss_accepted`].
    pub(crate) is_loss_accepted: bool,
    /// The log does not begin earlier after a power cut.
    pub(crate) durable_log_start: Offset,
    /// The segments by rising base; the last one is active. Never empty. An append may add one at
    /// the end; only the writer replaces or removes them. So the first ones may lie before the log
    /// start.
    pub(crate) segments: Vec<Segment>,
    pub(crate) tail: Tail,
    pub(crate) pending: PendingWork,
    pub(crate) epochs: Epochs,
    /// What the next edit of the manifest says. Its log start follows `log_start` at a checkpoint.
    pub(crate) facts: LogFacts,
    /// The segments before the one with this offset have the entries that the file `manifest` has.
    pub(crate) changed_from: Offset,
    /// The value of `synced_end` when the entries of the segments were last brought up to date.
    pub(crate) confirmed_end: Offset,
    /// The next batch needs an announcement, since the log was opened or changed without one.
    pub(crate) must_announce: bool,
    pub(crate) journal_use: JournalUse,
    /// The log is not whole, and its manifest and row still show that. They stay until the log changes, so that an
    /// operator can put the right files back.
    pub(crate) keeps_evidence: bool,
    /// The manifest lists a compacted segment that is not in `segments` yet. Another edit would take that back.
    pub(crate) is_swapping: bool,
    /// A thread writes the manifest.
    pub(crate) is_being_edited: bool,
    /// No file tells the producers of the records before this offset.
    pub(crate) unknown_producers_end: Offset,
    /// A damaged batch was left out when producers or aborted transactions were read from the batches. That
    /// outlasts the deletion of the batch, so such a log is copied anew if another replica exists.
    pub(crate) has_doubtful_producers: bool,
    /// See [`super::Log::inherit_dropped_end`].
    pub(crate) inherited_dropped_end: Offset,
    /// See [`super::Log::matched`].
    pub(crate) durable_match: Option<Matched>,
    pub(crate) producers: ProducerStates,
    /// What the producers take of their budget; `None` until there was one.
    pub(crate) producer_memory: Option<millrace_host::Reservation>,
    pub(crate) recent_producers: RecentProducers,
    pub(crate) admissions: Admissions,
    /// Offsets that are damaged on the disk.
    pub(crate) damages: DamagedRanges,
    /// The offset of the newest producer snapshot.
    pub(crate) snapshot_end: Offset,
    /// Complete segments whose files may not be synced, by rising base.
    pub(crate) unsynced_closed_segments: Vec<Offset>,
    /// New file names in the log's directory are not synced.
    pub(crate) unsynced_dir_entries: bool,
    /// The log's directory and its manifest are not synced.
    pub(crate) directory_unsynced: bool,
    /// The writer has made an edit that no group commit has taken yet.
    pub(crate) has_unsynced_edit: bool,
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
            durable_end: log_end,
            synced_end: log_end,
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

    /// From where the log must be fetched again because its files prove nothing, if another replica exists.
    pub(crate) fn unproven_from(&self) -> Option<Offset> {
        let from = self.facts.unproven_from.filter(|_| self.settings.is_replicated)?;
        Some(from.clamp(self.log_start, self.log_end))
    }

    /// Whether the log does not know its producers, and another replica exists.
    fn lacks_producers(&self) -> bool {
        (self.has_doubtful_producers || self.lacks_tiered_producers(&self.settings))
            && self.settings.is_replicated
    }

    /// Whether records must be fetched again, although they are not known to be damaged.
    pub(crate) fn needs_copy(&self) -> bool {
        self.lacks_producers() || self.unproven_from().is_some()
    }

    /// Whether a truncation to this offset empties a log that [`LogState::needs_copy`].
    pub(crate) fn is_copied_anew_by(&self, to: Offset) -> bool {
        self.needs_copy() && to <= self.log_start
    }

    /// Whether a truncation to this offset is the repair for [`LogState::needs_copy`].
    pub(crate) fn is_repaired_by(&self, to: Offset) -> bool {
        self.is_copied_anew_by(to) || self.unproven_from().is_some_and(|from| to <= from)
    }

    /// The first offset that must be fetched again.
    pub(crate) fn damaged_from(&self) -> Option<Offset> {
        let known = self.damages.first().into_iter().chain(self.unproven_from()).min();
        known.or_else(|| self.lacks_producers().then_some(self.log_start))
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

    /// The mark of the log, unless it has something that a row cannot hold. `now` is the wall clock.
    pub(crate) fn idle_mark(&self, now: Timestamp) -> Option<IdleMark> {
        let is_idle = self.mode == LogMode::Open
            && !self.is_being_written()
            && !self.pending.queued
            && !self.keeps_evidence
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

    /// The segments that may have unsynced batches.
    pub(crate) fn unsynced_segments(&self) -> impl Iterator<Item = &Arc<SegmentFiles>> {
        self.segments[self.floor(self.synced_end)..].iter().map(|segment| &segment.files)
    }

    /// The segments from the one with the log start on.
    pub(crate) fn live_segments(&self) -> &[Segment] {
        &self.segments[self.floor(self.log_start)..]
    }

    /// The written part of the segment at a place in `segments`.
    pub(crate) fn view(&self, place: usize) -> SegmentView {
        let segment = &self.segments[place];
        SegmentView::of(
            segment,
            self.segments.get(place + 1).map_or(self.written_end, |next| next.base),
        )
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
    ///
    /// As in Kafka, the age of the segment is checked once for each append, at its first batch. Otherwise
    /// a follower or a mirror that copies old records would begin a segment for each batch.
    pub(crate) fn place(
        &mut self,
        batch: &Header,
        is_first: bool,
        now: Timestamp,
        host: &Host,
    ) -> u64 {
        let active = self.active();
        if active.is_full_for(batch, &self.settings)
            || (is_first && active.is_too_old_for(batch, &self.settings, now))
        {
            let fits_index = index::relative(self.log_end, batch.last_offset()).is_some();
            let base = if fits_index { self.log_end } else { batch.base_offset };
            self.active_mut().entry.ends_early = base > self.log_end;
            self.roll_at(base, now, host);
        }
        let interval_bytes = self.settings.index_interval_bytes;
        self.active_mut().add(batch, interval_bytes)
    }

    /// Whether a batch lacks records that neither compaction nor a leader is known to have left out.
    pub(crate) fn has_unknown_holes(&self, batch: &Header) -> bool {
        batch::lacks_records(batch) && batch.next_offset() > self.facts.gaps_end
    }

    /// Notes what compaction has left out of the next batch, which is at `position` of its segment. Asks for an
    /// edit unless the manifest vouches for the batch already.
    pub(super) fn note_next_batch(&mut self, batch: &Header, position: u64) {
        let before = self.facts;
        if batch.base_offset > self.log_end || batch::lacks_records(batch) {
            self.facts.gaps_end = batch.next_offset();
        }
        if self.inherited_dropped_end > self.log_end {
            let end = self.inherited_dropped_end.min(batch.next_offset());
            self.facts.dropped_end = self.facts.dropped_end.max(end);
        }
        self.pending.needs_edit |= std::mem::take(&mut self.must_announce)
            || position == 0
            || batch.base_offset > self.log_end
            || self.facts != before
            || self.epoch_before(self.log_end) != batch.leader_epoch;
    }

    /// Closes the active segment, and begins one at the later offset `base`.
    pub(super) fn roll_at(&mut self, base: Offset, now: Timestamp, host: &Host) {
        let jitter_ms = self.settings.jitter_ms(&host.random);
        let first_open = self.producers.unstable.first_open();
        let closed = self.active_mut();
        assert!(closed.base < base, "a new segment begins behind the old one");
        let has_no_gap = closed.batches.end == base || closed.entry.ends_early;
        assert!(has_no_gap, "a closed segment ends where the next one begins");
        closed.add_time();
        closed.txn_index.first_open = first_open;
        closed.txn_index.is_used |= first_open.is_some();
        let files = closed.files.sibling(base);
        let closed = closed.base;
        self.pending.closing.push(closed);
        self.pending.needs_edit = true;
        if !self.needs_copy() {
            self.pending.snapshots.push((base, producers::encode(&self.producers)));
        }
        self.recent_producers = RecentProducers::default();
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
        self.epochs.allow(header, self.log_start)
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
}
