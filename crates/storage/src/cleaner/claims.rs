//! Which logs the cleaner is rewriting. One job has a log at a time: a compaction or an erasure.

use std::collections::BTreeMap;
use std::sync::{Arc, MutexGuard};

use millrace_host::Mutex;
use tokio::sync::watch;

use crate::agenda::Duty;
use crate::log::Log;

/// The claimed logs by their numbers. Each has the sender that asks its job to give way.
#[derive(Default)]
pub(crate) struct Claims(Mutex<BTreeMap<u64, watch::Sender<bool>>>);

/// The right to rewrite the segments of a log, until it is dropped.
pub(super) struct Claim {
    claims: Arc<Claims>,
    pub(super) log: Arc<Log>,
    /// Whether an erasure waits for the log.
    is_wanted: watch::Receiver<bool>,
}

/// While this is held, no job begins or ends.
pub(crate) struct LockedClaims<'a>(MutexGuard<'a, BTreeMap<u64, watch::Sender<bool>>>);

impl LockedClaims<'_> {
    pub(crate) fn has(&self, log: &Log) -> bool {
        self.0.contains_key(&log.number)
    }
}

impl Claims {
    pub(crate) fn lock(&self) -> LockedClaims<'_> {
        LockedClaims(self.0.lock())
    }

    /// Claims a log, unless another job has it.
    pub(super) fn try_claim(self: &Arc<Self>, log: &Arc<Log>) -> Option<Claim> {
        self.claim_or_find(log).ok()
    }

    /// Claims a log. A running compaction is asked to give way, and begins anew later.
    pub(super) async fn take_over(self: &Arc<Self>, log: &Arc<Log>) -> Claim {
        loop {
            match self.claim_or_find(log) {
                Ok(claim) => return claim,
                Err(holder) => {
                    holder.send_replace(true);
                    holder.closed().await;
                }
            }
        }
    }

    fn claim_or_find(self: &Arc<Self>, log: &Arc<Log>) -> Result<Claim, watch::Sender<bool>> {
        let mut claimed = self.0.lock();
        if let Some(holder) = claimed.get(&log.number) {
            return Err(holder.clone());
        }
        let (sender, is_wanted) = watch::channel(false);
        claimed.insert(log.number, sender);
        Ok(Claim { claims: self.clone(), log: log.clone(), is_wanted })
    }
}

impl Claim {
    /// Whether an erasure waits for the log.
    pub(super) fn is_wanted(&self) -> bool {
        *self.is_wanted.borrow()
    }

    /// Runs `pause`, but only until an erasure waits for the log.
    pub(super) async fn unless_wanted(&mut self, pause: impl Future<Output = ()>) {
        tokio::select! {
            biased;
            _ = self.is_wanted.wait_for(|is_wanted| *is_wanted) => {}
            () = pause => {}
        }
    }
}

impl Drop for Claim {
    // The receiver is dropped after this, so a job that it wakes finds the log free.
    fn drop(&mut self) {
        self.claims.0.lock().remove(&self.log.number);
        self.log.list(&[Duty::Compaction]);
    }
}
