//! Keeps the marks of a log current: its [`EndMark`], its [`NumberMark`]s, those of its segments, and the tags of its snapshots.

use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_model::{LeaderEpoch, Matched, Offset};
use tokio::sync::oneshot;

use super::{Log, LogState};
use crate::batches_mark::KnownBatches;
use crate::end_mark::EndMark;
use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::history::Stamp;
use crate::names::UNJUDGED;
use crate::number_mark::{
    AdoptedStart, CompactedEnd, DroppedEnd, MixedEnd, NumberMark, UncheckedEnd,
};
use crate::producers::SnapshotTag;
use crate::segment::Segment;
use crate::segment_mark::{BatchDigest, SegmentMark};
use crate::segment_view::SegmentView;
use crate::start_mark;

/// How long a log is written before its batches mark is renewed. After a crash, no digest covers the later batches.
const BATCHES_MARK_INTERVAL: Duration = Duration::from_secs(60);

impl EndMark {
    /// The mark for all batches of a log, written or not.
    pub(crate) fn of(state: &LogState) -> EndMark {
        let mut entries = state.epochs.entries().iter();
        let newest = entries.rfind(|(_, start)| *start < state.log_end).copied();
        let (epoch, epoch_start) = newest.unwrap_or((LeaderEpoch::NONE, Offset(i64::MAX)));
        let known_from = state.epochs.entries().first().map_or(Offset::ZERO, |(_, start)| *start);
        EndMark { epoch, epoch_start, gaps_end: state.gaps_end, known_from, ..EndMark::NEW }
    }
}

impl LogState {
    /// Makes the next compaction map the keys of the whole log.
    pub(crate) fn forget_compaction(&mut self) {
        self.compacted_end = self.compacted_end.map(|_| Offset::ZERO);
    }

    /// Notes that the active segment is not compacted, whatever its file has held before.
    pub(crate) fn limit_compacted_end(&mut self) {
        let base = self.active().base;
        self.compacted_end = self.compacted_end.map(|compacted| compacted.min(base));
    }

    /// Where compaction must begin to map keys, if the checkpoint of the cleaner says `cleaned`.
    pub(crate) fn first_dirty(&self, cleaned: Option<Offset>) -> Offset {
        let known = cleaned.min(self.compacted_end);
        known.filter(|at| (self.log_start..=self.log_end).contains(at)).unwrap_or(self.log_start)
    }
}

impl Log {
    /// Notes that compaction has ended at `end`. If a crash comes before the writer has made the mark, that
    /// compaction is repeated.
    pub(crate) fn note_compacted(&self, state: &mut LogState, end: Offset) {
        state.compacted_end = Some(end);
        self.queue(state);
    }

    /// How far the log is compacted. Records before this offset may have replaced older ones with their keys.
    pub fn compacted_end(&self) -> Offset {
        let state = self.state();
        state.compacted_end.max(state.compacted_mark).unwrap_or_default()
    }

    /// Compaction may have dropped tombstones and transaction markers before this offset, and none behind it.
    /// All before it is committed. A replica that ends earlier may still have the records that they deleted or aborted.
    ///
    /// Kafka and older releases leave no marks. All committed, closed segments of such a log count, until its
    /// next compaction has found its gaps.
    pub fn dropped_end(&self) -> Offset {
        let state = self.state();
        let closed = state.unknown_drops_end;
        let possible =
            if state.settings.compact { closed } else { closed.min(state.cleaned_without_mark) };
        let is_unknown = state.compacted_end < Some(possible);
        let unknown = if is_unknown { possible } else { Offset::ZERO };
        let unproven = unknown.max(state.marked_drops_end).min(state.bounded_high_watermark());
        state.dropped_end.unwrap_or_default().max(unproven)
    }

    /// Takes the leader's [`Log::dropped_end`] over, as far as the next batches reach. A follower calls this
    /// before it appends them.
    pub fn inherit_dropped_end(&self, end: Offset) {
        self.state().inherited_dropped_end = end;
    }

    /// What this log's file for `snapshot` holds, if the record before `offset` is of `last_epoch`.
    pub(crate) fn tag_snapshot(
        &self,
        snapshot: Bytes,
        offset: Offset,
        last_epoch: LeaderEpoch,
    ) -> Bytes {
        if self.context.tags_snapshots.load(Ordering::Relaxed) {
            SnapshotTag::new(self.id(), offset, last_epoch).add_to(&snapshot)
        } else {
            snapshot
        }
    }

    /// Whether the folder had no marks, and was not [accepted](crate::Store::accept_adopted) since. Kafka or an
    /// older release has written it, or it has lost its hidden files.
    pub fn is_unjudged(&self) -> bool {
        self.state().is_unjudged
    }

    /// Makes the log unproven until it is copied anew. No replica may use it yet. Waits for the disk.
    pub(crate) fn note_outdated(&self) -> Result<(), StorageError> {
        let mut state = self.state();
        // An adopted start may be wrong also if it has left no record.
        let end = state.log_end.plus(state.is_unjudged.into());
        if state.live_segments()[0].base >= end {
            return Ok(());
        }
        state.has_unproven_segment = true;
        state.forget_compaction();
        let before = state.mixed_end;
        drop(state);
        self.write_number_mark(before.map(MixedEnd), MixedEnd(end))?;
        self.state().mixed_end = Some(end);
        self.folder().sync()
    }

    /// Durably stamps the log as having been through the erasures up to `erased`.
    pub(crate) async fn store_stamp(&self, erased: i64) -> Result<(), StorageError> {
        let (waiter, done) = oneshot::channel();
        {
            let mut state = self.state();
            self.check_changeable(&state)?;
            state.pending.erased = Some(erased);
            state.pending.waiters.push(waiter);
            self.queue(&mut state);
        }
        done.await.unwrap_or_else(|_| self.directory().writer_gone())
    }

    /// The latest value that [`Log::note_match`] has stored. The log may have been cut since.
    pub fn matched(&self) -> Option<Matched> {
        self.state().matched
    }

    /// Stores durably how far this log has matched that of a leader. On a disk without any room,
    /// the value is kept in memory only, so that the log can still be read. One call runs at a time.
    ///
    /// # Errors
    /// As [`Log::make_durable`].
    pub async fn note_match(&self, matched: Matched) -> Result<(), StorageError> {
        let (waiter, done) = oneshot::channel();
        {
            let mut state = self.state();
            self.check_changeable(&state)?;
            state.pending.matched = Some(matched);
            state.pending.waiters.push(waiter);
            self.queue(&mut state);
        }
        match done.await.unwrap_or_else(|_| self.directory().writer_gone()) {
            Ok(()) | Err(StorageError::NoSpace) => {}
            Err(error) => return Err(error),
        }
        self.state().matched = Some(matched);
        Ok(())
    }
}

/// Only the writer changes marks, except that `log-remover` removes those of deleted segments.
impl Log {
    /// Gives the folder this mark, with the store's stamp. The next sync of the log covers it.
    pub(crate) fn write_end_mark(&self, mark: EndMark) -> Result<(), StorageError> {
        self.write_stamped(EndMark { stamp: self.stamp_for(mark), ..mark })
    }

    /// The store's stamp. A log that has batches shows no erasure that it has yet to go through.
    fn stamp_for(&self, mark: EndMark) -> Stamp {
        let stamp = self.context.history.stamp();
        let has_batches = |mark: &EndMark| mark.without_stamp() != EndMark::NEW;
        let before = self.state().end_mark.filter(has_batches);
        match before.filter(|_| has_batches(&mark) && !self.pending_erasures().is_empty()) {
            Some(before) => Stamp { erased: before.stamp.erased, ..stamp },
            None => stamp,
        }
    }

    fn write_stamped(&self, mark: EndMark) -> Result<(), StorageError> {
        let before = self.state().end_mark;
        rename_or_create(&self.folder(), before.map(|before| before.name()), &mark.name())?;
        let mut state = self.state();
        state.end_mark = Some(mark);
        state.unsynced_dir_entries = true;
        Ok(())
    }

    /// Gives the end mark the store's stamp, with the erasures up to `erased`. The next sync of the log covers it.
    /// An unproven log keeps its stamp, which may be the only sign of that on a full disk.
    pub(crate) fn renew_stamp(&self, erased: i64) -> Result<(), StorageError> {
        let state = self.state();
        let has_batches = state.segments.iter().any(|segment| segment.size > 0);
        let mark = state.end_mark.or_else(|| has_batches.then(|| EndMark::of(&state)));
        let Some(mark) = mark.filter(|_| !state.has_unproven_segment) else { return Ok(()) };
        drop(state);
        let run = self.context.history.stamp().run;
        let stamp = Stamp { run, erased: erased.max(mark.stamp.erased) };
        if stamp == mark.stamp { Ok(()) } else { self.write_stamped(EndMark { stamp, ..mark }) }
    }

    /// Gives a log without segments the end mark of a new one, if the disk has room.
    pub(crate) fn reset_end_mark(&self) -> Result<(), StorageError> {
        match self.write_end_mark(EndMark::NEW) {
            Err(StorageError::NoSpace) => Ok(()),
            written => written,
        }
    }

    /// Allows gaps up to `end`, before compaction leaves them.
    pub(crate) fn allow_gaps(&self, end: Offset) -> Result<(), StorageError> {
        let mut state = self.state();
        state.gaps_end = state.gaps_end.max(end);
        let outdated = state.end_mark.filter(|mark| mark.gaps_end < end);
        drop(state);
        outdated.map_or(Ok(()), |mark| self.write_end_mark(EndMark { gaps_end: end, ..mark }))
    }

    /// Gives the folder the dropped mark for `end`. The next sync of the log covers it.
    pub(crate) fn write_dropped_mark(&self, end: Offset) -> Result<(), StorageError> {
        let before = self.state().dropped_mark;
        if before == Some(end) {
            return Ok(());
        }
        self.write_number_mark(before.map(DroppedEnd), DroppedEnd(end))?;
        let mut state = self.state();
        state.dropped_mark = Some(end);
        state.unsynced_dir_entries = true;
        Ok(())
    }

    /// Gives the folder the compacted mark for `end`. The next sync of the log covers it.
    pub(crate) fn write_compacted_mark(&self, end: Offset) -> Result<(), StorageError> {
        let before = self.state().compacted_mark;
        match self.write_number_mark(before.map(CompactedEnd), CompactedEnd(end)) {
            // Without a mark, the next start only compacts more.
            Err(StorageError::NoSpace) if before.is_none_or(|before| before < end) => return Ok(()),
            written => written?,
        }
        let mut state = self.state();
        state.compacted_mark = Some(end);
        state.unsynced_dir_entries = true;
        Ok(())
    }

    /// Gives the folder this matched mark. The next sync of the log covers it.
    pub(crate) fn write_matched_mark(&self, matched: Matched) -> Result<(), StorageError> {
        let before = self.state().matched_mark;
        self.write_number_mark(before, matched)?;
        let mut state = self.state();
        state.matched_mark = Some(matched);
        state.unsynced_dir_entries = true;
        Ok(())
    }

    /// Gives the folder the batches mark of the active segment, if the disk has room. A damaged log keeps its mark,
    /// which may be the only sign of the damage.
    pub(crate) fn write_batches_mark(&self) -> Result<(), StorageError> {
        let state = self.state();
        // An empty segment has no mark yet, which would describe the one before it.
        let mut newest = state.segments.iter().rev().take(2);
        let Some(segment) = newest.find(|segment| segment.size > 0) else { return Ok(()) };
        let Some(last_checksum) = segment.last_checksum else { return Ok(()) };
        let digest = segment.batches.unwrap_or(BatchDigest::UNKNOWN);
        let mark = KnownBatches { base: segment.base, end: state.log_end, last_checksum, digest };
        let before = state.batches_mark;
        let is_own = segment.mark.is_some_and(SegmentMark::is_as_appended) && !segment.ends_early;
        if !is_own || before == Some(mark) || state.damages.first().is_some() {
            return Ok(());
        }
        drop(state);
        match self.write_number_mark(before, mark) {
            Err(StorageError::NoSpace) => return Ok(()),
            written => written?,
        }
        self.state().batches_mark = Some(mark);
        Ok(())
    }

    /// Renews the batches mark after a write, if that is due. The first write makes it due: a clone of the cluster
    /// has other batches from a start on.
    pub(crate) fn renew_batches_mark(&self) -> Result<(), StorageError> {
        let now = self.context.host.clock.now();
        let mut state = self.state();
        let is_fresh = state.batches_marked_at.is_some_and(|at| now < at + BATCHES_MARK_INTERVAL);
        if is_fresh || state.active().last_checksum.is_none() {
            return Ok(());
        }
        state.batches_marked_at = Some(now);
        drop(state);
        // A folder that was removed is damage of one log, and reads find it.
        self.write_batches_mark().if_exists().map(drop)
    }

    /// Durably removes a batches mark that reaches beyond `end`, before other batches follow there.
    pub(crate) fn cut_batches_mark(&self, end: Offset) -> Result<(), StorageError> {
        let Some(mark) = self.state().batches_mark.take_if(|mark| mark.end > end) else {
            return Ok(());
        };
        self.folder().remove(&mark.name(self.id))?;
        self.folder().sync()
    }

    fn write_number_mark<M: NumberMark>(
        &self,
        before: Option<M>,
        mark: M,
    ) -> Result<(), StorageError> {
        let before = before.map(|before| before.name(self.id));
        rename_or_create(&self.folder(), before, &mark.name(self.id))
    }

    /// Notes that compaction is about to drop tombstones and markers before `end`.
    pub(crate) fn allow_drops(&self, end: Offset) -> Result<(), StorageError> {
        let mut state = self.state();
        let end = end.max(state.dropped_end.unwrap_or_default());
        state.dropped_end = Some(end);
        drop(state);
        self.write_dropped_mark(end)
    }

    /// Gives the segment at `base` its mark. The caller syncs the folder.
    pub(crate) fn write_segment_mark(&self, base: Offset) -> Result<(), StorageError> {
        let names = self.state().segment_mut(base).map(|segment| self.mark_names(segment));
        let create = |name: &String| self.folder().open(name, OpenMode::Create).map(drop);
        names.iter().flatten().try_for_each(create)
    }

    fn mark_names(&self, segment: &Segment) -> Vec<String> {
        let names = |mark: SegmentMark| mark.names(segment.base, self.id, segment.has_second_mark);
        segment.mark.map(names).unwrap_or_default()
    }

    /// Removes the mark of a closed segment. The caller syncs the folder.
    pub(crate) fn remove_segment_mark(&self, segment: &SegmentView) -> Result<(), StorageError> {
        let Some(mark) = segment.mark else { return Ok(()) };
        let names = mark.names(segment.base(), self.id, segment.has_second_mark);
        names.iter().try_for_each(|name| self.folder().remove(name))
    }

    /// Durably removes the marks of the segments from `from` on, whose files are removed or cut. The
    /// one at `from` keeps the mark `kept`.
    pub(crate) fn cut_segment_marks(
        &self,
        from: Offset,
        kept: Option<SegmentMark>,
    ) -> Result<(), StorageError> {
        let folder = self.folder();
        let kept = kept.map(|mark| mark.name(from, self.id));
        let mut names = folder.list()?;
        names.retain(|name| {
            let second = || SegmentMark::parse_second(name, self.id);
            let base = SegmentMark::parse(name, self.id).or_else(second).map(|(base, _)| base);
            base >= Some(from) && Some(name) != kept.as_ref()
        });
        let Some(first) = names.pop() else { return Ok(()) };
        // A segment that came back without its mark would pass for the right one.
        folder.sync()?;
        match kept {
            // A rename needs no free inode.
            Some(kept) => folder.rename(&first, &kept)?,
            None => folder.remove(&first)?,
        }
        names.iter().try_for_each(|name| folder.remove(name))?;
        folder.sync()
    }

    /// Durably removes the mixed mark of a log whose segments are durably gone.
    pub(crate) fn remove_mixed_mark(&self) -> Result<(), StorageError> {
        let Some(end) = self.state().mixed_end.take() else { return Ok(()) };
        // The start that the former log had adopted may be wrong.
        for name in self.folder().list()? {
            if AdoptedStart::parse(&name, self.id()).is_some() {
                self.folder().remove(&name)?;
            }
        }
        self.folder().remove(&MixedEnd(end).name(self.id))?;
        self.folder().sync()
    }

    /// Gives a copy of the log all marks. The caller syncs it.
    pub(crate) fn copy_marks(&self, to: &Folder) -> Result<(), StorageError> {
        let state = self.state();
        let mut names = Vec::from_iter(state.segments.iter().flat_map(|one| self.mark_names(one)));
        names.extend(state.end_mark.map(|mark| mark.name()));
        names.extend(state.dropped_mark.map(|end| DroppedEnd(end).name(self.id)));
        names.extend(state.compacted_mark.map(|end| CompactedEnd(end).name(self.id)));
        names.extend(state.mixed_end.map(|end| MixedEnd(end).name(self.id)));
        names.extend(state.unchecked_end.map(|end| UncheckedEnd(end).name(self.id)));
        names.extend(state.batches_mark.map(|known| known.name(self.id)));
        names.extend(state.matched_mark.map(|matched| matched.name(self.id)));
        // A full disk may have had no room for these.
        names.extend(UNJUDGED.iter().filter(|_| state.is_unjudged).map(|name| (*name).to_owned()));
        drop(state);
        // Only the folder knows these.
        names.extend(self.folder().list()?.into_iter().filter(|name| {
            start_mark::is_of(name, self.id) || AdoptedStart::parse(name, self.id).is_some()
        }));
        names.iter().try_for_each(|name| to.open(name, OpenMode::Create).map(drop))
    }
}

fn rename_or_create(
    folder: &Folder,
    before: Option<String>,
    name: &str,
) -> Result<(), StorageError> {
    let before = before.filter(|before| before != name);
    let renamed = before.map(|before| folder.rename(&before, name).if_exists());
    if renamed.transpose()?.flatten().is_none() {
        folder.open(name, OpenMode::Create)?;
    }
    Ok(())
}
