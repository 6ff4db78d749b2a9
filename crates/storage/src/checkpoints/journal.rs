//! What a checkpoint of the journal does with the logs of a directory.

use millrace_model::Planted;

use crate::agenda::Duty;
use crate::directory::Directory;
use crate::error::{IoContext, StorageError};
use crate::journal::{JournalOwner, JournaledLog};
use crate::log::Log;
use crate::names::FileKind;

/// A checkpoint writes so many segments at a time. All at once would fill the queue of the disk, and commits would
/// wait for them.
const SEGMENTS_WRITTEN_AT_ONCE: usize = 8;

impl JournalOwner for Directory {
    fn sync_names(&self) -> Result<(), StorageError> {
        Directory::sync_names(self)
    }

    /// The descriptors of the segments may be closed by now, so only a sync of the file system reports each failed
    /// write.
    fn sync_segments(&self, logs: &[JournaledLog]) -> Result<(), StorageError> {
        self.check_online()?;
        if Planted::JournalFreedBeforeSync.is_here() {
            return Ok(());
        }
        for group in logs.chunks(SEGMENTS_WRITTEN_AT_ONCE) {
            let open = group.iter().filter_map(|log| log.segment.cached(FileKind::Log));
            let files = Vec::from_iter(open);
            files.iter().for_each(|file| file.begin_writeback(0, 0));
            for file in files {
                file.wait_for_writeback(0, 0).doing("writing a segment in", &self.path)?;
            }
        }
        self.sync_all()?;
        // Another thread may have got the report of a failed write. The next start then needs the journal.
        self.check_online()?;
        logs.iter().for_each(note_synced);
        self.mark_rows_changed();
        Ok(())
    }

    fn fail(&self, error: &StorageError) {
        Directory::fail(self, error);
    }
}

fn note_synced(JournaledLog { log, segment, end, .. }: &JournaledLog) {
    let Some(log) = log.upgrade().and_then(|log| log.downcast::<Log>().ok()) else { return };
    let mut state = log.state();
    // A truncation or a move has retired the segment, and has set the end itself.
    if state.place_of(segment).is_some() {
        state.synced_end = state.synced_end.max(state.durable_end.min(*end));
        log.list(&[Duty::HighWatermark]);
    }
}
