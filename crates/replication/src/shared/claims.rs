//! Sends the claims of followers to the controller (REPL-28).

use std::collections::BTreeMap;
use std::sync::Arc;

use millrace_host::{Mutex, log_grouped};
use millrace_model::PartitionId;
use millrace_model::limits::MAX_CLAIMS;
use tokio::sync::Notify;

use super::{CONTROLLER_TIMEOUT, ReplicationContext};
use crate::core::Claim;

/// The claims that wait to be sent, one for each partition at most.
#[derive(Default)]
pub(crate) struct Claims {
    waiting: Mutex<BTreeMap<PartitionId, Claim>>,
    added: Notify,
}

impl Claims {
    pub(crate) fn add(&self, claim: Claim) {
        self.waiting.lock().insert(claim.id, claim);
        self.added.notify_one();
    }

    fn take(&self) -> Vec<Claim> {
        let mut waiting = self.waiting.lock();
        let claims = std::iter::from_fn(|| waiting.pop_first());
        claims.take(MAX_CLAIMS).map(|(_, claim)| claim).collect()
    }
}

/// Runs until replication stops. A claim that is not granted is dropped, since its follower repeats it.
pub(crate) async fn send(shared: Arc<ReplicationContext>) {
    loop {
        let claims = shared.claims.take();
        if claims.is_empty() {
            shared.claims.added.notified().await;
            continue;
        }
        let answer = shared.link.claim_leaderships(claims.clone());
        let granted = tokio::time::timeout(CONTROLLER_TIMEOUT, answer).await.unwrap_or_default();
        for (claim, _) in claims.iter().zip(granted).filter(|(_, granted)| *granted) {
            log_grouped!(
                info,
                claim.id,
                "taking over the leadership, since this replica has records that the leader lacks"
            );
        }
    }
}
