//! Finds the segments that another program has written.
//!
//! A file may have valid batches of another log, with this log's offsets, epochs and sizes. Only the digest in a mark
//! tells them apart, and to compare it takes a read of the whole segment. So after its last write to a segment, the
//! writer sets the time of the segment's mark: it lies before the segment's own time by a distance that follows from
//! the digest. A segment whose mark has another time is verified before its first batch is served, compacted or cut off.
//!
//! A `chown`, and a copy that keeps times, leave both times as they are. Any other copy costs one read of each
//! segment. While a log is open, each read of a closed segment also compares the times of its file with the last known ones.
//! There a `chown` or a new hard link costs one read too.

use std::time::Duration;

use millrace_host::DiskFile;
use millrace_host::disk::FileTimes;
use millrace_model::{Offset, PartitionId};

use super::{Log, LogState};
use crate::error::StorageError;
use crate::files::Folder;
use crate::names::FileKind;
use crate::segment_files::SegmentFiles;
use crate::segment_mark::{BatchDigest, FOREIGN, SegmentMark};
use crate::segment_view::SegmentView;

/// How many distances there are between the times of a segment and of its mark. They are whole seconds, since
/// some archives keep no fractions.
const DISTANCES: u32 = 1 << 16;

/// The time that the mark of a segment must have.
fn time_of_mark(segment: FileTimes, digest: BatchDigest) -> Duration {
    segment.written.saturating_sub(Duration::from_secs(u64::from(1 + digest.0 % DISTANCES)))
}

impl LogState {
    /// Sets `was_changed` and `modified` in the segments of a log that is being opened; may wait for the disk.
    pub(crate) fn find_changed_files(&mut self, folder: &Folder, id: PartitionId) {
        for place in 0..self.segments.len() {
            let is_closed = place + 1 < self.segments.len();
            let Some(digest) = self.marked_digest(place) else { continue };
            let segment = &mut self.segments[place];
            let Some(name) = segment.mark.map(|mark| mark.name(segment.base, id)) else { continue };
            let Some(file) = folder.disk.times(&segment.files.path(FileKind::Log)) else {
                continue;
            };
            let mark = folder.disk.times(&folder.path.join(name));
            segment.was_changed =
                mark.is_some_and(|mark| mark.written != time_of_mark(file, digest));
            segment.modified = is_closed.then(|| file.modified());
        }
    }

    /// The digest of the segment at `place`, unless that was rewritten.
    pub(crate) fn appended_digest(&self, place: usize) -> Option<BatchDigest> {
        let segment = &self.segments[place];
        let by_next_mark = || Some(segment.closed_by(self.segments.get(place + 1)?)?.batches);
        let digest = segment
            .batches
            .or_else(by_next_mark)
            .filter(|_| segment.mark.is_some_and(SegmentMark::is_as_appended));
        digest.filter(|digest| *digest != BatchDigest::UNKNOWN)
    }

    /// The digest that a mark has of the segment at `place`.
    fn marked_digest(&self, place: usize) -> Option<BatchDigest> {
        let segment = &self.segments[place];
        let by_other_mark = || match self.segments.get(place + 1).filter(|next| next.mark.is_some())
        {
            Some(next) => segment.closed_by(next).map(|closed| closed.batches),
            None => self
                .batches_mark
                .filter(|known| known.base == segment.base)
                .map(|known| known.digest),
        };
        let digest = segment.mark?.rewritten_batches().or_else(by_other_mark);
        digest.filter(|digest| *digest != BatchDigest::UNKNOWN)
    }
}

impl SegmentView {
    /// Whether another program may have written the segment, whose open file this is.
    pub(crate) fn is_changed(&self, file: Option<&dyn DiskFile>) -> bool {
        let known = self.modified.zip(file);
        self.was_changed
            || known.is_some_and(|(known, file)| file.modified().is_ok_and(|time| time != known))
    }

    /// Like [`SegmentView::is_changed`], but opens the file; may wait for the disk.
    fn finds_change(&self) -> bool {
        self.is_changed(self.modified.and_then(|_| self.files.open(FileKind::Log).ok()).as_deref())
    }
}

impl Log {
    /// Verifies a segment if another program may have written it, and returns whether that was so. May wait for the
    /// disk for long.
    pub(crate) fn verify_if_changed(&self, segment: &SegmentView) -> Result<bool, StorageError> {
        if !segment.finds_change() {
            return Ok(false);
        }
        let _verifying = segment.files.verifying.lock();
        let state = self.state();
        let current = state.view(state.place_of(&segment.files).ok_or(StorageError::Replaced)?);
        drop(state);
        if current.finds_change() {
            self.verify_segment(&segment.files)?;
        }
        Ok(true)
    }

    /// Fails if another program has written the segment, and it is damaged. May wait for the disk for long.
    pub(crate) fn check_unchanged(&self, segment: &SegmentView) -> Result<(), StorageError> {
        if self.verify_if_changed(segment)? && self.state().damages.is_in(segment.base()) {
            return Err(StorageError::corrupt(&segment.files.path(FileKind::Log), FOREIGN));
        }
        Ok(())
    }

    /// Like [`Log::check_unchanged`], for what a truncation to `to` keeps of a segment. That loses its digest.
    pub(super) async fn check_unchanged_before(&self, to: Offset) -> Result<(), StorageError> {
        let segment = {
            let state = self.state();
            let segment = state.view(state.floor(to));
            let may_be_changed = segment.was_changed || segment.modified.is_some();
            if !may_be_changed || to <= segment.base().max(state.log_start) {
                return Ok(());
            }
            segment
        };
        let log = self.arc();
        match self.context.host.tasks.blocking(move || log.check_unchanged(&segment)).await {
            Err(StorageError::Replaced) => Err(StorageError::Busy),
            Err(error) if error.is_wrong_file() => Err(StorageError::DamagedBeforeCut),
            checked => checked,
        }
    }

    /// Notes that a whole segment was verified; may wait for the disk.
    pub(crate) fn note_file_verified(&self, files: &SegmentFiles, is_sound: bool) {
        let modified = files.folder.disk.times(&files.path(FileKind::Log)).map(FileTimes::modified);
        let mut state = self.state();
        let Ok(segment) = state.segment_of(files) else { return };
        let is_newer = segment.modified.is_some() && segment.modified != modified;
        let was_changed = std::mem::take(&mut segment.was_changed);
        if is_newer {
            segment.modified = modified;
        }
        drop(state);
        if is_newer {
            // The open file may no longer be the one with this name.
            files.open_anew();
        }
        if is_sound && (was_changed || is_newer) {
            self.note_last_write(files.base);
        }
    }

    /// Notes the time of a segment that has the batches of its digest, unless it is in doubt; may wait for the disk.
    pub(crate) fn note_last_write(&self, base: Offset) {
        let state = self.state();
        let place = state.floor(base);
        let segment = &state.segments[place];
        let is_in_doubt = segment.was_changed || state.damages.is_in(base);
        let Some(mark) = segment.mark.filter(|_| segment.base == base && !is_in_doubt) else {
            return;
        };
        // A segment may be closed before the next one has a batch, and so a mark.
        let awaits_next_mark =
            state.segments.get(place + 1).is_some_and(|next| next.mark.is_none());
        let appended = segment.batches.filter(|_| awaits_next_mark && !mark.is_rewritten());
        let digest = appended.or_else(|| state.marked_digest(place));
        let is_closed = place + 1 < state.segments.len();
        let files = segment.files.clone();
        drop(state);
        let Folder { disk, path, .. } = &*files.folder;
        let Some((digest, file)) = digest.zip(disk.times(&files.path(FileKind::Log))) else {
            return;
        };
        // If this fails, the next start only verifies the segment again.
        let _ =
            disk.set_written(&path.join(mark.name(base, self.id())), time_of_mark(file, digest));
        if is_closed && let Ok(segment) = self.state().segment_of(&files) {
            segment.modified = Some(file.modified());
        }
    }

    /// Notes which files have changed while the log was open, before a move gives all of them new times.
    pub(crate) fn find_changes_since_open(&self) {
        let state = self.state();
        let views = Vec::from_iter((0..state.segments.len()).map(|place| state.view(place)));
        drop(state);
        for changed in views.iter().filter(|view| view.finds_change()) {
            if let Ok(segment) = self.state().segment_of(&changed.files) {
                segment.was_changed = true;
            }
        }
    }

    /// Notes the times of the closed segments in the log's new directory.
    pub(crate) fn note_files_moved(&self) {
        let bases = Vec::from_iter(self.state().segments.iter().map(|segment| segment.base));
        bases.into_iter().rev().skip(1).for_each(|base| self.note_last_write(base));
    }
}
