//! The logs that have asked for a visit of the task that writes key indexes.

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::Mutex;

use crate::agenda::LogRef;

/// The logs that wait for the indexer, by their numbers.
#[derive(Default)]
pub(crate) struct IndexerQueue {
    pub(crate) logs: Mutex<BTreeMap<u64, LogRef>>,
    pub(crate) wakeup: Arc<tokio::sync::Notify>,
}

/// Ends the task when its store is gone.
impl Drop for IndexerQueue {
    fn drop(&mut self) {
        self.wakeup.notify_one();
    }
}
