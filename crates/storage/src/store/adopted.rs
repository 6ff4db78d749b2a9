//! Ends the doubt about folders that had no marks. Only the owner of the store knows whether Kafka or an older
//! release can have written them last.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::Store;
use crate::log::Log;

impl Store {
    /// Durably ends [`Log::is_unjudged`] for these logs. The next checkpoint takes their log starts over, unless
    /// they are unproven. No replica may use them yet. Logs that open later are accepted at once, or are unproven
    /// after [`Store::enable_snapshot_tags`].
    pub async fn accept_adopted(&self, logs: Vec<Arc<Log>>) {
        self.0.context.accepts_adopted.store(true, Ordering::Relaxed);
        if !logs.is_empty() {
            self.0.blocking(move |_| accept(&logs)).await;
        }
    }
}

fn accept(logs: &[Arc<Log>]) {
    // All removals come first, so that their syncs share a commit of the journal.
    let removed = Vec::from_iter(logs.iter().map(|log| log.folder().end_doubt()));
    for (log, removed) in logs.iter().zip(removed) {
        if let Err(error) = removed.and_then(|()| log.folder().sync()) {
            log.directory().fail_if_broken(&error);
        }
        log.state().is_unjudged = false;
        log.note_change();
        log.directory().mark_log_starts_changed();
    }
}
