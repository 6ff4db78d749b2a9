//! Waiting for a replica that is about to lead.

use std::time::Duration;

use millrace_model::LeaderEpoch;
use tokio::time::{Instant, timeout_at};

use super::Replica;
use crate::core::Role;
use crate::waiting::Waiter;

impl Replica {
    /// Whether the replica leads and takes requests.
    pub fn serves(&self) -> bool {
        self.lock().core.serving().is_some()
    }

    /// The leader epoch in which the replica leads, also if it takes no requests yet.
    pub fn leads_in(&self) -> Option<LeaderEpoch> {
        let inner = self.lock();
        matches!(inner.core.role(), Role::Leader { .. }).then(|| inner.core.epoch())
    }

    /// Notes the time at which a leadership was assigned.
    pub(crate) fn assigned_leadership(&self, epoch: LeaderEpoch) {
        let mut inner = self.lock();
        if inner.assigned_leadership.is_none_or(|(known, _)| known < epoch) {
            inner.assigned_leadership = Some((epoch, self.shared.host.clock.now()));
        }
    }

    /// Waits until this replica takes requests as leader of `epoch`, or has failed; see
    /// [`crate::Replicas::wait_until_serving`].
    pub(crate) async fn wait_until_serving(
        &self,
        epoch: LeaderEpoch,
        patience: Duration,
        deadline: Instant,
    ) {
        let waiter = Waiter::new();
        self.watch(&waiter);
        loop {
            let assigned = {
                let inner = self.lock();
                if matches!(inner.core.role(), Role::Leader { serving: true } | Role::Offline) {
                    return;
                }
                inner.assigned_leadership.filter(|(known, _)| *known >= epoch)
            };
            let until = assigned.map_or(deadline, |(_, since)| deadline.min(since + patience));
            if timeout_at(until, waiter.woken()).await.is_err() {
                return;
            }
        }
    }
}
