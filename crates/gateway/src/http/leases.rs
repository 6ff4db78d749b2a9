//! The receipts of queues that this gateway has given, and has not seen settled (GATE-13).

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_client::LeaseHold;
use millrace_host::Mutex;
use millrace_model::Principal;
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::call::Call;
use super::error::{Error, Result};
use super::limits::{
    LEASE_CHECK_INTERVAL, LEASE_CHECK_WAIT, LEASE_LIFETIME, MAX_LEASES, MAX_LEASES_PER_PRINCIPAL,
};

/// The open receipts.
#[derive(Default)]
pub struct Leases {
    by_member: Mutex<BTreeMap<String, OpenLease>>,
    /// When the last round of checks began. It is locked during a round.
    checked_at: tokio::sync::Mutex<Option<Instant>>,
}

/// Dropping it ends the task that holds the lease's connection.
struct OpenLease {
    principal: Principal,
    /// Has that task ask the leader. The task drops the message when it has the answer.
    checks: mpsc::Sender<oneshot::Sender<()>>,
}

impl Leases {
    /// Refuses a caller who has no room for a receipt. First it frees the room of the receipts that
    /// other gateways have settled.
    pub async fn admit(&self, call: &Call) -> Result<()> {
        if self.has_room(call) {
            return Ok(());
        }
        let arrived_at = call.state.now();
        let mut checked_at = self.checked_at.lock().await;
        if !self.has_room(call) && checked_at.is_none_or(|at| at <= arrived_at) {
            sleep_until(checked_at.map_or(arrived_at, |at| at + LEASE_CHECK_INTERVAL)).await;
            *checked_at = Some(call.state.now());
            let answers = Vec::from_iter(self.by_member.lock().values().filter_map(|lease| {
                let (check, answer) = oneshot::channel();
                lease.checks.try_send(check).ok().map(|()| answer)
            }));
            // The receipts of a silent leader keep their room.
            drop(timeout(LEASE_CHECK_WAIT, join_all(answers)).await);
        }
        self.has_room(call).then_some(()).ok_or_else(|| Error::busy("open receipts"))
    }

    /// Holds a lease's connection until the lease is known to be settled, or its time is over.
    pub fn keep(&self, call: &Call, member: String, mut hold: LeaseHold) {
        let (checks, mut asked) = mpsc::channel(1);
        let lease = OpenLease { principal: call.caller.principal.clone(), checks };
        self.by_member.lock().insert(member.clone(), lease);
        let state = call.state.clone();
        let deadline = state.now() + LEASE_LIFETIME;
        call.state.logins.host.tasks.spawn(async move {
            while state.now() < deadline
                && let Ok(check) = timeout_at(deadline, asked.recv()).await
            {
                if check.is_none() || Box::pin(hold.has_ended()).await {
                    return state.leases.forget(&member);
                }
            }
            state.leases.forget(&member);
            Box::pin(hold.end()).await;
        });
    }

    /// Frees the room of a receipt.
    pub fn forget(&self, member: &str) {
        self.by_member.lock().remove(member);
    }

    fn has_room(&self, call: &Call) -> bool {
        let leases = self.by_member.lock();
        let own = leases.values().filter(|lease| lease.principal == call.caller.principal).count();
        leases.len() < MAX_LEASES
            && (own < MAX_LEASES_PER_PRINCIPAL || !call.state.logins.are_required())
    }
}
