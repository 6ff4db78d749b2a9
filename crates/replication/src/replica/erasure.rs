//! What a replica does for an erasure (`crates/ERASURE.md`).

use std::sync::Arc;
use std::time::Duration;

use millrace_model::ErasureEnd;
use millrace_storage::Log;

use super::Replica;
use crate::core::LogView;

/// The delay before looking again whether the log is erased.
const RETRY: Duration = Duration::from_millis(20);

impl Replica {
    /// Keeps the replica closed while its log has yet to follow an order that the start has found.
    pub(super) async fn wait_for_erasure(self: &Arc<Self>, log: &Log) {
        while log.awaits_erasure() && self.is_current() && !log.is_offline() {
            tokio::time::sleep(RETRY).await;
        }
    }

    /// To be called before the log stops filtering for a complete order. If this replica follows and
    /// has not reached `end`, it joins again: batches that its leader read before it knew the order may
    /// still be on their way.
    pub fn drop_batches_before(self: &Arc<Self>, end: ErasureEnd) {
        self.act(|inner, log, _, fx| {
            let reached = ErasureEnd { epoch: log.last_epoch(), offset: log.bounds().log_end };
            if reached < end {
                inner.core.join_later(fx);
            }
        });
    }
}
