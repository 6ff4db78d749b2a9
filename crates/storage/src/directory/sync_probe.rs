//! Times the sync of one byte, to tell a slow disk from a large group commit.

use std::time::Duration;

use bytes::Bytes;
use millrace_host::disk::OpenMode;
use millrace_model::sickness::SyncTime;
use tokio::time::Instant;

use super::Directory;
use crate::names::SOUND;

impl Directory {
    /// How long a small sync takes. The call also starts the next reading, if one is due.
    pub(crate) fn sync_time(&self) -> Option<SyncTime> {
        let (wait, committed_at) = self.sync_health.lock().latest_commit()?;
        let now = self.context.host.clock.now();
        let needs_probe = self.sync_times.lock().read(wait, committed_at, now);
        if needs_probe {
            let sync_times = self.sync_times.clone();
            self.probe_sync(move |took, now| sync_times.lock().probed(took, now));
        }
        let (time, is_conclusive) = self.sync_times.lock().median(now)?;
        Some(SyncTime { directory: self.id, time, is_conclusive })
    }

    /// Starts a probe beside the writer. `report` gets its duration, or `None` if it failed, and the time of its end.
    pub(super) fn probe_sync(
        &self,
        report: impl FnOnce(Option<Duration>, Instant) + Send + 'static,
    ) {
        let host = self.context.host.clone();
        let root = self.context.folder(&self.path);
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
            report(synced.ok().map(|()| now - began), now);
        });
    }
}
