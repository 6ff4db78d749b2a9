//! What a checkpoint of the journal does with the logs of a directory.

use millrace_model::Planted;

use crate::agenda::Duty;
use crate::directory::Directory;
use crate::error::StorageError;
use crate::file_syncs::FileSyncs;
use crate::journal::{JournalOwner, JournaledLog};
use crate::log::Log;

impl JournalOwner for Directory {
    fn sync_names(&self) -> Result<(), StorageError> {
        Directory::sync_names(self)
    }

    fn sync_segments(&self, logs: &[JournaledLog]) -> Result<(), StorageError> {
        self.check_online()?;
        if Planted::JournalFreedBeforeSync.is_here() {
            return Ok(());
        }
        let mut syncs = FileSyncs::default();
        logs.iter().for_each(|log| syncs.add_batches(&log.segment));
        self.sync_in_background(syncs)?;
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
        let end = state.durable_end.min(*end);
        state.raise_synced_end(end);
        log.list(&[Duty::HighWatermark]);
    }
}
