//! Compares the segments of a log that is being opened with their marks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::atomic::Ordering;

use millrace_host::disk::{self, OpenMode};
use millrace_host::log_grouped;
use millrace_model::{Matched, Offset, PartitionId, Timestamp};

use super::LogLoader;
use crate::batches_mark::KnownBatches;
use crate::end_mark::EndMark;
use crate::error::{IoContext, StorageError};
use crate::files::Folder;
use crate::history::History;
use crate::index::TimeEntry;
use crate::log::LogState;
use crate::names::{self, FileKind, UNJUDGED};
use crate::number_mark::{CompactedEnd, DroppedEnd, MixedEnd, NumberMark, UncheckedEnd};
use crate::producers;
use crate::segment::{self, Segment};
use crate::segment_mark::SegmentMark;
use crate::start_mark;
use crate::time_checksum::SMALL_SEGMENT_BYTES;

/// Exists while a start gives the segments of Kafka or of an older release their marks.
const ADOPTING: &str = ".millrace-adopting.deleted";

/// The marks that a folder has, other than its end mark.
pub(super) struct FoundMarks {
    pub(super) id: PartitionId,
    /// A segment has several if an older copy of the folder was laid over it.
    of_segments: BTreeMap<Offset, Vec<SegmentMark>>,
    /// The bases of the segments with the second mark of an erasure.
    erased: BTreeSet<Offset>,
    pub(super) dropped_end: Option<DroppedEnd>,
    pub(super) compacted_end: Option<CompactedEnd>,
    pub(super) batches: Option<KnownBatches>,
    pub(super) matched: Option<Matched>,
    /// The offset of the start mark.
    pub(super) start: Option<Offset>,
    /// The log start may be that of another store.
    pub(super) has_foreign_start: bool,
    /// The log start is one that Kafka or an older release has left.
    pub(super) has_adopted_start: bool,
    /// See [`UNJUDGED`].
    is_unjudged: bool,
    unchecked_end: Option<UncheckedEnd>,
    /// A segment should have a mark and has none.
    has_unproven: bool,
    /// A mark could not be made.
    pub(super) lacks_room: bool,
    /// See [`ADOPTING`].
    is_adopting: bool,
    /// The second marks of kinds that are only ever renamed. So an older copy of the folder was laid over it.
    doubled: Vec<String>,
    mixed_end: Option<MixedEnd>,
}

impl FoundMarks {
    /// Takes the marks out of the names of a folder, which lack the end mark if there is only one. They are no leftovers.
    pub(super) fn take(
        names: &mut BTreeSet<String>,
        id: PartitionId,
        history: &History,
    ) -> FoundMarks {
        let mut of_segments = BTreeMap::<Offset, Vec<SegmentMark>>::new();
        let mut erased = BTreeSet::new();
        names.retain(|name| {
            let second = SegmentMark::parse_second(name, id);
            erased.extend(second.map(|(base, _)| base));
            let Some((base, mark)) = second.or_else(|| SegmentMark::parse(name, id)) else {
                return true;
            };
            of_segments.entry(base).or_default().push(mark);
            false
        });
        let dropped_end = DroppedEnd::take(names, id);
        let is_doubled =
            |name: &String| EndMark::parse(name).is_some() || DroppedEnd::parse(name, id).is_some();
        let doubled = names.extract_if(.., is_doubled).collect();
        let compacted_end = CompactedEnd::take(names, id);
        FoundMarks {
            id,
            of_segments,
            erased,
            dropped_end,
            compacted_end,
            batches: KnownBatches::take(names, id),
            matched: Matched::take(names, id),
            start: start_mark::take(names, id, history),
            unchecked_end: UncheckedEnd::take(names, id),
            has_foreign_start: false,
            has_adopted_start: false,
            is_unjudged: UNJUDGED.map(|name| names.remove(name)).contains(&true),
            has_unproven: false,
            lacks_room: false,
            is_adopting: names.remove(ADOPTING),
            doubled,
            mixed_end: MixedEnd::take(names, id),
        }
    }

    /// Gives a log what its marks with numbers say. `cleaned` is its entry in the cleaner's checkpoint.
    pub(super) fn copy_numbers_to(&self, state: &mut LogState, cleaned: Option<Offset>) {
        let end = state.log_end;
        state.is_unjudged = self.is_unjudged;
        state.lacks_marks = self.lacks_room;
        state.batches_mark = self.batches;
        state.matched_mark = self.matched;
        state.matched = self.matched;
        state.compacted_mark = self.compacted_end.map(|compacted| compacted.0);
        state.compacted_end = state.compacted_mark.map(|compacted| compacted.min(end));
        if self.dropped_end.is_none() {
            state.unknown_drops_end = state.active().base;
            state.cleaned_without_mark = cleaned.unwrap_or_default();
        }
        state.dropped_mark = self.dropped_end.map(|dropped| dropped.0);
        state.dropped_end =
            state.dropped_mark.or(state.compacted_end).map(|dropped| dropped.min(end));
        state.marked_drops_end =
            state.segments.iter().map(Segment::dropped_end).max().unwrap_or_default().min(end);
        state.limit_compacted_end();
        state.unchecked_end = self.unchecked_end.map(|unchecked| unchecked.0);
        state.mixed_end = self.mixed_end.map(|mixed| mixed.0);
        let is_mixed = Some(state.live_segments()[0].base) < state.mixed_end;
        state.has_unproven_segment =
            self.has_unproven || is_mixed || has_outdated_segment(state) || has_older_copy(state);
        if state.has_unproven_segment {
            state.forget_compaction();
        }
    }

    /// Whether neither Kafka nor an older release has opened the log since it got a mark.
    pub(super) fn prove_own_log(&self) -> bool {
        !self.of_segments.is_empty()
    }

    /// Whether an earlier start has found the log unproven.
    pub(super) fn is_mixed(&self) -> bool {
        self.mixed_end.is_some()
    }

    /// Whether the marks are of two times, or one of the `segments` has batches and no mark.
    fn are_doubtful(&self, segments: &[Segment]) -> bool {
        let lacks_mark = |segment: &Segment| segment.size > 0 && !self.has_mark(segment.base);
        self.is_mixed() || !self.doubled.is_empty() || segments.iter().any(lacks_mark)
    }

    /// Whether the segment at `base` has a mark.
    pub(super) fn has_mark(&self, base: Offset) -> bool {
        self.of_segments.contains_key(&base)
    }

    /// Whether the log has its own segment at `base`, and has dropped tombstones that a swap with this
    /// `mapped_end` has not seen.
    pub(super) fn has_newer_segment(&self, base: Offset, mapped_end: Offset) -> bool {
        let is_behind = self.dropped_end.is_some_and(|dropped| base.max(mapped_end) < dropped.0);
        is_behind && self.has_mark(base)
    }

    /// The first of these bases that has a mark. Retention removes the marks before the segments.
    pub(super) fn first_base(&self, bases: Range<Offset>) -> Option<Offset> {
        self.of_segments
            .range(bases.start..)
            .next()
            .map(|(base, _)| *base)
            .filter(|base| *base < bases.end)
    }

    /// What the other marks demand of the segment at `base`; see [`has_outdated_segment`].
    pub(super) fn least_mapped_end(&self, base: Offset) -> Offset {
        let later = self.of_segments.range(base..).flat_map(|(_, marks)| marks);
        let compacted = self.compacted_end.map(|end| end.0).filter(|end| base < *end);
        later.filter_map(|mark| mark.mapped_end()).chain(compacted).max().unwrap_or_default()
    }

    /// See [`SegmentMark::is_as_appended`].
    pub(super) fn is_as_appended(&self, base: Offset) -> bool {
        self.of_segments
            .get(&base)
            .is_some_and(|marks| marks.iter().any(|mark| mark.is_as_appended()))
    }

    /// The base of the first segment for which [`FoundMarks::is_as_appended`] holds.
    pub(super) fn first_appended(&self) -> Option<Offset> {
        self.of_segments.keys().copied().find(|base| self.is_as_appended(*base))
    }

    /// Gives the segment at `base` a mark. The caller syncs the folder.
    pub(super) fn add(
        &mut self,
        folder: &Folder,
        base: Offset,
        mark: SegmentMark,
    ) -> Result<(), StorageError> {
        create(folder, &mark.name(base, self.id))?;
        self.of_segments.entry(base).or_default().push(mark);
        Ok(())
    }

    /// Removes the marks of the segments with these bases.
    pub(super) fn remove(
        &mut self,
        folder: &Folder,
        bases: Range<Offset>,
    ) -> Result<(), StorageError> {
        for (base, marks) in self.of_segments.extract_if(bases, |_, _| true) {
            let names = |mark: &SegmentMark| mark.names(base, self.id, self.erased.contains(&base));
            marks.iter().flat_map(names).try_for_each(|name| folder.remove(&name))?;
        }
        Ok(())
    }

    /// Gives each segment its mark, and leaves no other mark in the folder. Returns the bases of the
    /// segments that contradict theirs. A segment whose base is in `marked` gets no new mark file, since that would
    /// hide the loss from the next start.
    fn assign(
        &mut self,
        folder: &Folder,
        segments: &mut [Segment],
        marked: Range<Offset>,
    ) -> Result<Vec<Offset>, StorageError> {
        let active = segments.last().map(|segment| segment.base);
        let mut suspects = Vec::new();
        for segment in segments.iter_mut().filter(|segment| segment.size > 0) {
            let base = segment.base;
            let found = mark_by_batches(segment)?;
            let stored = self.of_segments.entry(base).or_default();
            let fits = |mark: &SegmentMark| found.is_some_and(|own| mark.allows(own, segment.size));
            let contradicted = stored.iter().copied().find(|mark| !fits(mark));
            suspects.extend(contradicted.map(|_| base));
            let fitting = stored.first().copied().or(found);
            let fitting =
                fitting.map(|mark| if Some(base) == active { mark.without_size() } else { mark });
            segment.mark = contradicted.or(fitting);
            let Some(mark) = segment.mark else { continue };
            segment.has_second_mark = self.erased.contains(&base) && mark.is_rewritten();
            suspects.extend(mark.has_other_size(segment.size).then_some(base));
            if stored.is_empty() && marked.contains(&base) {
                self.has_unproven = true;
                // A move to another directory would make the file.
                segment.mark = None;
            } else if stored.extract_if(.., |stored| *stored == mark).count() == 0 {
                self.lacks_room |= !create(folder, &mark.name(base, self.id))?;
            }
        }
        if self.of_segments.values().any(|marks| !marks.is_empty()) {
            // After a power cut, such a mark would contradict the next batches.
            self.remove(folder, Offset(i64::MIN)..Offset(i64::MAX))?;
            folder.sync()?;
        }
        Ok(suspects)
    }
}

impl LogLoader<'_> {
    /// Whether each segment that has a batch must have a mark. Kafka and older releases remove all marks,
    /// but those of format 6 then make an end mark.
    pub(super) fn needs_marks(&self) -> Result<bool, StorageError> {
        let has_own_end = self
            .end_mark
            .is_some_and(|mark| self.epoch_file.has_tag || mark.without_stamp() == EndMark::NEW);
        Ok(!self.marks.is_adopting
            && (self.marks.prove_own_log() || has_own_end || self.has_tagged_snapshot()?))
    }

    /// Gives the log of an older release an end mark if the next start needs one, and the disk has room. Without
    /// it, that start would let an empty log adopt any segment. It would also find segment marks, and doubt the
    /// batches that no checkpoint covers.
    pub(super) fn make_end_mark(
        &self,
        state: &mut LogState,
        had_one: bool,
    ) -> Result<(), StorageError> {
        let covered = self.recovery_point.max(self.high_watermark);
        let is_empty = state.segments.len() == 1 && state.active().size == 0;
        let mark = if state.end_mark.is_none() && is_empty && state.log_end >= covered {
            EndMark::NEW
        } else if !had_one && state.log_end > covered {
            EndMark::of(state)
        } else {
            return Ok(());
        };
        state.end_mark = create(self.folder, &mark.name())?.then_some(mark);
        Ok(())
    }

    /// Compares the `segments` of a log that has these `offsets` with their marks. Returns the bases of those
    /// that contradict theirs.
    pub(super) fn assign_marks(
        &mut self,
        segments: &mut [Segment],
        offsets: Range<Offset>,
    ) -> Result<Vec<Offset>, StorageError> {
        let is_newly_mixed = !self.marks.doubled.is_empty() && !self.accepts_loss;
        let is_adopted = !self.needs_marks()?;
        let is_unknown = is_adopted && self.lacks_witness(segments, &offsets)?;
        let context = &self.params.directory.context;
        // From then on no older release can have run.
        let is_final = context.tags_snapshots.load(Ordering::Relaxed);
        let is_accepted = self.is_accepted_at_once();
        if is_unknown && !is_final && !is_accepted {
            UNJUDGED.iter().try_for_each(|name| create(self.folder, name).map(drop))?;
            self.marks.is_unjudged = true;
        }
        let is_doubted = is_final && (is_unknown || self.marks.is_unjudged);
        let has_wrong_stamp = self.has_wrong_stamp(segments)? || is_doubted;
        if self.accepts_loss && (has_wrong_stamp || self.marks.are_doubtful(segments)) {
            // The order holds only if no other replica is known to be whole, which the metadata tells.
            self.note_unjudged()?;
        }
        if has_wrong_stamp && self.accepts_loss {
            self.accept_stamp()?;
        }
        // The mark must also cover a log whose records are all deleted.
        self.store_mixed_end(offsets.end.plus(has_wrong_stamp.into()), has_wrong_stamp)?;
        if self.marks.is_unjudged && (is_accepted || (is_doubted && self.marks.is_mixed())) {
            // The log was not open when the others were judged, so this is its verdict.
            self.folder.end_doubt()?;
            self.marks.is_unjudged = false;
        }
        if is_adopted {
            return self.adopt(segments, offsets.end);
        }
        // Segments before the log start may have lost their marks to their removal.
        let first =
            segments.iter().map(|segment| segment.base).rfind(|base| *base <= offsets.start);
        let end = offsets.end;
        let marked = if self.accepts_loss { end..end } else { first.unwrap_or_default()..end };
        if is_newly_mixed {
            // The marks of the older copy would vouch for its segments, if the mixed mark were lost too.
            self.marks.remove(self.folder, marked.clone())?;
        }
        let mut suspects = self.marks.assign(self.folder, segments, marked)?;
        suspects.extend(resized(segments));
        Ok(suspects)
    }

    /// Records the doubt about a folder without marks, before a mark vouches for what this start has only guessed.
    /// The start may still fail, and the next one would believe that mark.
    pub(super) fn doubt_guess(&mut self) -> Result<(), StorageError> {
        if self.needs_marks()? { Ok(()) } else { self.doubt() }
    }

    /// Records a doubt about any folder, unless the store accepts it anyway.
    pub(super) fn doubt(&mut self) -> Result<(), StorageError> {
        if self.is_accepted_at_once() {
            return Ok(());
        }
        self.note_unjudged()
    }

    /// Whether the owner of the store has found that an older release can have run last.
    fn is_accepted_at_once(&self) -> bool {
        let context = &self.params.directory.context;
        context.accepts_adopted.load(Ordering::Relaxed)
            && !context.tags_snapshots.load(Ordering::Relaxed)
    }

    /// Durably makes [`UNJUDGED`]. Fails on a full disk, where the doubt still holds for this run.
    fn note_unjudged(&mut self) -> Result<(), StorageError> {
        self.marks.is_unjudged = true;
        UNJUDGED.iter().try_for_each(|name| self.folder.open(name, OpenMode::Create).map(drop))?;
        self.folder.sync()
    }

    /// Whether the log's row says that it had no marks, as after an older release.
    pub(super) fn has_slept_without_marks(&self) -> bool {
        let table = self.params.directory.table.lock();
        table.get(self.marks.id).is_some_and(|row| !row.has_marks)
    }

    /// Whether the `segments` have the bytes that the log's row counts, and the first one has the row's age.
    /// A sound log fails if retention was under way when it fell asleep, which costs only a copy.
    fn has_segments_of_row(&self, segments: &[Segment]) -> Result<bool, StorageError> {
        let row = self.params.directory.table.lock().get(self.marks.id).cloned();
        let size: u64 = segments.iter().map(|segment| segment.size).sum();
        let Some(row) = row.filter(|row| row.size_bytes == size) else { return Ok(false) };
        let Some(first) = segments.first() else {
            return Ok(false);
        };
        let newest = match first.max_timestamp {
            Some((timestamp, _)) => Some(timestamp),
            None => segment::last_entry::<TimeEntry>(&first.files)?.1.map(|entry| entry.timestamp),
        };
        Ok(newest.is_none_or(|newest| newest == row.oldest || newest == Timestamp::NONE))
    }

    /// Whether a folder without marks has lost them, or has other `offsets` than this store has noted for it.
    fn lacks_witness(
        &self,
        segments: &[Segment],
        offsets: &Range<Offset>,
    ) -> Result<bool, StorageError> {
        let begins_later = segments.first().is_some_and(|first| first.base > self.log_start);
        let has_known_end = self.has_tagged_end && self.high_watermark == offsets.end;
        // A log whose records are all deleted has no epoch, and so no tag.
        let fits_row = offsets.is_empty()
            || (has_known_end
                && self.has_slept_without_marks()
                && self.has_segments_of_row(segments)?);
        Ok(begins_later || self.marks.has_adopted_start || !fits_row)
    }

    /// Whether another store has changed the folder or its log start, or it is from before an erasure.
    fn has_wrong_stamp(&self, segments: &[Segment]) -> Result<bool, StorageError> {
        let stamp = self.end_mark.map(|mark| mark.stamp).unwrap_or_default();
        let has_batches = segments.iter().any(|segment| segment.size > 0);
        let history = &self.params.directory.context.history;
        let is_wrong =
            self.marks.has_foreign_start || !history.allows(self.marks.id, stamp, has_batches);
        if is_wrong && !self.accepts_loss {
            log_grouped!(
                warn,
                self.folder.path.display(),
                "this folder is from before an erasure, it or its log start is from another broker or from a clone of the cluster, or its directory has lost .millrace-history; it is copied anew. If the partition has no other replica, it stays in use: check its records, and erase the keys again"
            );
        }
        Ok(is_wrong)
    }

    /// Gives the end mark the store's stamp, since an operator has accepted the folder.
    fn accept_stamp(&mut self) -> Result<(), StorageError> {
        let Some(before) = self.end_mark else { return Ok(()) };
        let mark = EndMark { stamp: self.params.directory.context.history.stamp(), ..before };
        self.folder.rename(&before.name(), &mark.name())?;
        self.end_mark = Some(mark);
        self.folder.sync()
    }

    /// Replaces doubled marks by a [`MixedEnd`] at `end`, and gives one to a log that `is_outdated`. An operator
    /// who accepts a loss ends both.
    fn store_mixed_end(&mut self, end: Offset, is_outdated: bool) -> Result<(), StorageError> {
        let marks = &mut self.marks;
        let mut outdated = std::mem::take(&mut marks.doubled);
        if self.accepts_loss {
            outdated.extend(marks.mixed_end.take().map(|mixed| mixed.name(marks.id)));
        } else if (is_outdated || !outdated.is_empty()) && marks.mixed_end < Some(MixedEnd(end)) {
            if !create(self.folder, &MixedEnd(end).name(marks.id))? {
                // On a full disk, the doubled marks stay for the next start.
                marks.has_unproven = true;
                return Ok(());
            }
            self.folder.sync()?;
            outdated.extend(marks.mixed_end.replace(MixedEnd(end)).map(|old| old.name(marks.id)));
        }
        outdated.iter().try_for_each(|name| self.folder.remove(name))
    }

    /// Gives the segments of Kafka or of an older release their marks, in a log that ends at `end`.
    fn adopt(
        &mut self,
        segments: &mut [Segment],
        end: Offset,
    ) -> Result<Vec<Offset>, StorageError> {
        // If this start is interrupted, the next one must not take the missing marks for lost.
        let is_noted = self.marks.is_adopting || segments.len() > 1;
        if is_noted {
            create(self.folder, ADOPTING)?;
        }
        let has_large = segments.iter().any(|segment| segment.size > SMALL_SEGMENT_BYTES);
        if has_large && self.marks.unchecked_end.is_none() {
            create(self.folder, &UncheckedEnd(end).name(self.marks.id))?;
            self.marks.unchecked_end = Some(UncheckedEnd(end));
        }
        let suspects = self.marks.assign(self.folder, segments, end..end)?;
        if is_noted && !self.marks.lacks_room {
            self.folder.remove(ADOPTING)?;
        }
        Ok(suspects)
    }

    /// Whether a producer snapshot has a tag. No release that removes marks may run after it was written.
    fn has_tagged_snapshot(&self) -> Result<bool, StorageError> {
        for offset in names::bases(&self.names, FileKind::Snapshot).into_iter().rev() {
            let path = self.folder.path.join(names::file(offset, FileKind::Snapshot));
            let content = disk::read_file(&*self.folder.disk, &path, producers::MAX_SNAPSHOT_BYTES);
            if let Ok((_, Some(_))) = producers::decode(&content.doing("reading", &path)?) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}

/// Returns false on a full disk, where a log must open all the same.
fn create(folder: &Folder, mark: &str) -> Result<bool, StorageError> {
    match folder.open(mark, OpenMode::Create) {
        Ok(_) => Ok(true),
        Err(StorageError::NoSpace) => Ok(false),
        Err(error) => Err(error),
    }
}

/// Whether a segment has missed a compaction that a later segment or the log has had. It may then have
/// records whose tombstones are gone.
fn has_outdated_segment(state: &LogState) -> bool {
    let compacted_end = state.compacted_end.unwrap_or_default();
    let mut required = Offset::ZERO;
    state.live_segments().iter().rev().any(|segment| {
        let Some(mapped_end) = segment.mark.and_then(SegmentMark::mapped_end) else { return false };
        required = required.max(mapped_end);
        mapped_end < required || (segment.base < compacted_end && mapped_end < compacted_end)
    })
}

/// Whether a segment is from before the drop of a tombstone that another segment knows of.
fn has_older_copy(state: &LogState) -> bool {
    let segments = state.live_segments();
    let required = segments.iter().map(Segment::dropped_end).max().unwrap_or_default();
    segments.iter().take_while(|segment| segment.base < required).any(|segment| {
        let mapped_end = segment.mark.and_then(SegmentMark::mapped_end);
        mapped_end.is_some_and(|mapped_end| mapped_end.max(segment.dropped_end()) < required)
    })
}

/// The bases of the closed segments that have another size than the mark of the next one says.
fn resized(segments: &[Segment]) -> impl Iterator<Item = Offset> {
    segments.array_windows().filter_map(|[segment, next]| {
        segment.closed_by(next)?.has_other_size(segment.size).then_some(segment.base)
    })
}

/// The mark that follows from a segment's first batch; `None` if its header is damaged.
fn mark_by_batches(segment: &Segment) -> Result<Option<SegmentMark>, StorageError> {
    if segment.mark.is_some() {
        return Ok(segment.mark);
    }
    let first = segment
        .files
        .read_uncached(FileKind::Log, |file| segment::first_header(file, segment.size));
    Ok(first?.as_ref().map(SegmentMark::of))
}
