//! Finds the segments that another program has written.
//!
//! A file may have valid batches of another log, with this log's offsets, epochs and sizes. Only the digest in a mark
//! tells them apart, and to compare it takes a read of the whole segment. The mark with the digest is made after the
//! segment's last write. So a start or a wake compares the times of the two files, and a segment that is newer than
//! its mark is verified before its first batch is served.
//!
//! The times prove no damage. A wrong clock or a copy of the whole folder costs one read of a segment.

use std::time::Duration;

use millrace_host::disk::{FileTimes, OpenMode};
use millrace_model::PartitionId;

use super::{Log, LogState};
use crate::files::Folder;
use crate::names::FileKind;
use crate::number_mark::NumberMark;
use crate::segment_files::SegmentFiles;
use crate::segment_mark::BatchDigest;

/// The name or the owner of a segment may change so long after its mark. Compaction renames a segment behind its
/// mark, and `chown -R` visits the files of a folder in any order.
const RENAME_TIME: Duration = Duration::from_secs(2);

impl LogState {
    /// Sets `was_changed` in the segments of a log that is being opened; may wait for the disk.
    pub(crate) fn find_changed_files(&mut self, folder: &Folder, id: PartitionId) {
        for place in 0..self.segments.len() {
            let Some(name) = mark_with_digest(self, place, id) else { continue };
            let segment = &mut self.segments[place];
            let file = folder.disk.times(&segment.files.path(FileKind::Log));
            let mark = folder.disk.times(&folder.path.join(name));
            segment.was_changed = file.zip(mark).is_some_and(|(file, mark)| is_newer(file, mark));
        }
    }
}

fn is_newer(segment: FileTimes, mark: FileTimes) -> bool {
    segment.written > mark.changed || segment.changed > mark.changed + RENAME_TIME
}

/// The name of the mark that has the digest of the segment at `place`.
fn mark_with_digest(state: &LogState, place: usize, id: PartitionId) -> Option<String> {
    let segment = &state.segments[place];
    let own = segment.mark?;
    if own.is_rewritten() {
        return Some(own.name(segment.base, id));
    }
    let Some(next) = state.segments.get(place + 1).filter(|next| next.mark.is_some()) else {
        return segment.known_batches.and(state.batches_mark).map(|known| known.name(id));
    };
    segment.closed_by(next).filter(|closed| closed.batches != BatchDigest::UNKNOWN)?;
    Some(next.mark?.name(next.base, id))
}

impl Log {
    /// Notes that a changed segment was verified. If it `is_sound`, its mark gets a new time, so that the next start
    /// does not verify it again. May wait for the disk.
    pub(crate) fn note_changed_file_verified(&self, files: &SegmentFiles, is_sound: bool) {
        let mut state = self.state();
        let Some(place) = state.place_of(files) else { return };
        state.segments[place].was_changed = false;
        let name = mark_with_digest(&state, place, self.id());
        // The mark of a rewritten segment also has the digest of the segment before it.
        let is_needed = (place.saturating_sub(1)..state.segments.len().min(place + 2))
            .filter(|other| state.segments[*other].was_changed)
            .any(|other| mark_with_digest(&state, other, self.id()) == name);
        drop(state);
        if let Some(name) = name.filter(|_| is_sound && !is_needed) {
            // If this fails, the next start only verifies the segment again.
            let _ = self.folder().open(&name, OpenMode::ReadWrite).and_then(|mark| mark.set_len(0));
        }
    }
}
