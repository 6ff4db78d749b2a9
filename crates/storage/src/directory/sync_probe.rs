//! Times the sync of one byte, to tell a slow disk from a large group commit.

use bytes::Bytes;
use millrace_host::disk::OpenMode;

use super::Directory;
use crate::names::SOUND;

impl Directory {
    /// Starts a probe beside the writer, and gives its time to the directory's health.
    pub(super) fn probe_sync(&self) {
        let host = self.context.host.clone();
        let root = self.context.folder(&self.path);
        let sync_health = self.sync_health.clone();
        // The byte exists since the start, so its sync waits for no commit of the journal.
        let probe = move || {
            let file = root.open(SOUND, OpenMode::ReadWrite)?;
            file.write_at(Bytes::from_static(b"\n"), 0)?;
            file.sync()
        };
        self.context.host.tasks.spawn(async move {
            let began = host.clock.now();
            let synced = host.tasks.blocking(probe).await;
            let now = host.clock.now();
            sync_health.lock().probed(synced.ok().map(|()| now - began), now);
        });
    }
}
