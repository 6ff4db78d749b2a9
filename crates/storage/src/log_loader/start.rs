//! Finds that the first segments of a log are missing.
//!
//! Other replicas take over a later log start, and delete their records before it. So a log start must
//! be one that was decided, and never follows from an absent file.

use std::ops::Range;

use millrace_host::disk::OpenMode;
use millrace_host::{DiskFile, log_grouped};
use millrace_model::{LeaderEpoch, Offset};

use super::{LogLoader, gaps};
use crate::error::StorageError;
use crate::names::{self, FileKind};
use crate::number_mark::{AdoptedStart, NumberMark};
use crate::text_files::LogCheckpoint;
use crate::{segment, start_mark};

/// What becomes of a log start that has no tag.
enum UntaggedStart {
    /// Kafka or an older release has left it.
    Adopted,
    /// It may be right. It holds on this node, and reaches no other replica.
    Unproven,
    Ignored,
}

impl LogLoader<'_> {
    /// Drops the checkpoint's log start if it has no tag, and nothing in the folder confirms it.
    ///
    /// Only Kafka and older releases write no tag, and they remove all marks. The next start marks their log start
    /// before anything else. So beside marks, any other one is that of a former topic, of another checkpoint file,
    /// or of another store.
    pub(super) fn check_start(
        &mut self,
        checkpoint: &mut LogCheckpoint,
    ) -> Result<(), StorageError> {
        let untagged = checkpoint.log_start.filter(|_| checkpoint.start_tag.is_none());
        let Some(start) = untagged.filter(|start| *start > Offset::ZERO) else { return Ok(()) };
        let adopted = AdoptedStart(start).name(self.marks.id);
        // The mark is a leftover once the checkpoint has a tag.
        if self.names.remove(&adopted) {
            self.marks.has_adopted_start = true;
            return Ok(());
        }
        match self.judge_start(start, checkpoint.start_run.is_some())? {
            UntaggedStart::Adopted => {
                self.marks.has_adopted_start = true;
                match self.doubt_guess().and_then(|()| self.folder.open(&adopted, OpenMode::Create))
                {
                    // The log must open all the same. The other marks find no room either.
                    Err(StorageError::NoSpace) => {}
                    made => made.and_then(|_| self.folder.sync())?,
                }
            }
            UntaggedStart::Unproven => {
                self.marks.has_foreign_start = self.marks.start < Some(start)
            }
            UntaggedStart::Ignored => {
                log_grouped!(warn, self.folder.path.display(), "ignoring a stored log start that the files of this log do not confirm", %start);
                checkpoint.log_start = None;
            }
        }
        Ok(())
    }

    /// Judges a `start` that has neither a tag nor a mark. With `is_foreign`, another store has written it.
    fn judge_start(&self, start: Offset, is_foreign: bool) -> Result<UntaggedStart, StorageError> {
        let has_marks =
            self.marks.start.is_some() || self.end_mark.is_some() || self.marks.prove_own_log();
        if !is_foreign && !has_marks && !self.needs_marks()? {
            return Ok(UntaggedStart::Adopted);
        }
        let is_confirmed = self.epoch_file.start() >= Some(start);
        // An earlier format may have adopted the start, and have been killed before it wrote the tag. It has
        // then appended at or behind that offset, and has written no epoch before it.
        let first_epoch = self.epoch_file.start().filter(|_| self.epoch_file.has_tag);
        let first_own = first_epoch.or_else(|| self.marks.first_appended());
        let is_possible = !is_foreign && first_own.is_none_or(|own| own >= start);
        let history = &self.params.directory.context.history;
        let may_be_adopted = is_possible && history.may_have_unmarked_starts();
        let stays_unproven = is_possible && self.marks.is_mixed();
        // No file of this node can tell such a start from a false one, so it never reaches another replica.
        Ok(if may_be_adopted || stays_unproven || (is_confirmed && self.epoch_file.has_tag) {
            UntaggedStart::Unproven
        } else {
            UntaggedStart::Ignored
        })
    }

    /// Moves the log start to the start mark, if a crash has come before the checkpoint. A mark without its
    /// segment may be from before the log began anew at a lower offset.
    ///
    /// The removal begins with the marks of the segments. While they all have theirs, nothing confirms the start mark,
    /// which may be that of a clone in an older format. It goes back to the first segment then.
    pub(super) fn follow_start_mark(
        &mut self,
        bases: &[Offset],
        checkpoint: &mut LogCheckpoint,
    ) -> Result<(), StorageError> {
        let mut marked = self.marks.start.filter(|marked| bases.contains(marked));
        let earlier = &bases[..bases.partition_point(|base| Some(*base) < marked)];
        if let Some(first) = earlier.first().copied()
            && marked > checkpoint.log_start
            && earlier.iter().all(|base| self.marks.first_base(*base..base.next()).is_some())
        {
            let history = &self.params.directory.context.history;
            start_mark::write(self.folder, self.marks.id, first, history)?;
            self.folder.sync()?;
            marked = Some(first).filter(|first| *first > Offset::ZERO);
            self.marks.start = marked;
        }
        checkpoint.log_start = checkpoint.log_start.max(marked);
        self.log_start = checkpoint.log_start.unwrap_or_default();
        Ok(())
    }

    /// If no record explains where the first segment begins, an empty one takes the place of the missing
    /// ones. The gap then lies between two segments, and stays known.
    ///
    /// `deleted` is the base of the last segment that Kafka or an older release may have deleted just
    /// before a crash. They write the log start afterwards.
    pub(super) fn mark_missing_start(
        &mut self,
        bases: &mut Vec<Offset>,
        deleted: Option<Offset>,
    ) -> Result<(), StorageError> {
        let first = bases.first().copied().unwrap_or(self.log_start);
        let start = self.recorded_start(first)?;
        let is_recorded = start >= first || self.may_lack_records(start..first, deleted)?;
        self.renew_start_mark(bases, if is_recorded { first } else { start })?;
        if !is_recorded {
            for name in [names::missing_start(start), names::file(start, FileKind::Log)] {
                self.folder.open(&name, OpenMode::Create)?;
                self.names.insert(name);
            }
            self.folder.sync()?;
            bases.insert(0, start);
        } else if let Ok(place @ 1..) = bases.binary_search(&start)
            && self.is_covered(bases[place - 1], start)?
        {
            // An operator has put the missing segment back.
            self.remove(&names::file(start, FileKind::Log))?;
            self.folder.sync()?;
            bases.remove(place);
        }
        self.forget_former_losses(bases)
    }

    /// The offset before which a record says that the segments were deleted. They begin at `first`.
    fn recorded_start(&self, first: Offset) -> Result<Offset, StorageError> {
        let start = self.log_start.max(self.marks.start.unwrap_or_default().min(first));
        if start >= first || self.needs_marks()? {
            return Ok(start);
        }
        // These files name no partition. So they count only where Kafka or an older release has run last.
        let unbound = self.names.iter().filter_map(|name| names::parse_unbound_start(name)).max();
        // Kafka leaves a log start out of its checkpoint if a segment begins there.
        let of_kafka = self.epoch_file.start().filter(|_| self.epoch_file.lacks_checksum());
        Ok(start.max(unbound.unwrap_or_default().min(first)).max(of_kafka.unwrap_or_default()))
    }

    /// Whether the offsets `lacking` were deleted, although no log start says so.
    fn may_lack_records(
        &self,
        lacking: Range<Offset>,
        deleted: Option<Offset>,
    ) -> Result<bool, StorageError> {
        // Epochs are dropped when a log start is durable. But a rebuilt file lacks them too, so it proves nothing
        // to other replicas; see `renew_start_mark`.
        let has_no_epoch = self.epoch_file.start() >= Some(lacking.end);
        if self.needs_marks()? {
            let has_mark = self.marks.first_base(lacking).is_some();
            return Ok(has_no_epoch && self.epoch_file.has_tag && !has_mark);
        }
        let has_kafkas_start = self.params.clean && self.epoch_file.lacks_checksum();
        let is_foreign = self.adopted_gaps.is_some() && !has_kafkas_start;
        Ok(has_no_epoch || is_foreign || deleted.is_some_and(|base| lacking.contains(&base)))
    }

    /// Makes the start mark say `start`, if no checkpoint does, or if the log has begun anew before the mark.
    /// Removes the start marks of older formats.
    fn renew_start_mark(&mut self, bases: &[Offset], start: Offset) -> Result<(), StorageError> {
        let marked = self.marks.start.unwrap_or_default();
        let is_stale = marked > start && !bases.contains(&marked);
        if is_stale || start > marked.max(self.log_start) {
            let doubted = if !is_stale {
                // Only derived files say so, and an earlier start may have made them from the segments.
                self.doubt()
            } else if start > self.log_start {
                self.doubt_guess()
            } else {
                Ok(())
            };
            let history = &self.params.directory.context.history;
            match doubted
                .and_then(|()| start_mark::write(self.folder, self.marks.id, start, history))
            {
                Err(StorageError::NoSpace) if !is_stale => {
                    // The log must open all the same, so that retention can make room.
                    self.marks.lacks_room = true;
                    return Ok(());
                }
                written => written?,
            }
            self.folder.sync()?;
        }
        self.remove_where(|name| names::parse_unbound_start(name).is_some())
    }

    /// Removes the notes of missing segments that are back, or lie before the log start now.
    fn forget_former_losses(&mut self, bases: &[Offset]) -> Result<(), StorageError> {
        let noted = self.names.iter().filter_map(|name| names::parse_missing_start(name));
        for base in Vec::from_iter(noted) {
            if !bases.contains(&base) || self.size(base)? > 0 {
                self.remove(&names::missing_start(base))?;
            }
        }
        Ok(())
    }

    /// Whether the first batch has a leader epoch and lies before `first_epoch`. That is so if the
    /// checkpoint of the log start is lost: deleted records are back, and their epochs are not.
    pub(super) fn begins_before(
        &self,
        bases: &[Offset],
        first_epoch: Option<Offset>,
    ) -> Result<bool, StorageError> {
        let firsts = bases.first().zip(first_epoch);
        let Some((base, start)) = firsts.filter(|(base, start)| *base < start) else {
            return Ok(false);
        };
        let file = self.folder.reader(*base, FileKind::Log)?;
        let first = file.read(|file: &dyn DiskFile| segment::first_header(file, file.len()?))?;
        Ok(first.is_some_and(|header| {
            header.base_offset < start && header.leader_epoch != LeaderEpoch::NONE
        }))
    }

    /// Whether the segment at `base` is empty, and the one at `before` reaches beyond it.
    pub(super) fn is_covered(&self, before: Offset, base: Offset) -> Result<bool, StorageError> {
        if self.size(base)? > 0 {
            return Ok(false);
        }
        let last = gaps::last_batch(&self.files(before), self.size(before)?)?;
        Ok(last.is_some_and(|last| last.next_offset() > base))
    }
}
