//! The active controller: the one task that decides, on the node that leads the quorum.
//!
//! One batch of records is in flight at a time. Requests that arrive meanwhile are decided in order, each
//! on the image that the previous one leaves, and proposed as the next batch. A batch applies only to the
//! image that it was decided on; otherwise its requests are decided again.
//!
//! The task runs on the control thread and keeps the brokers' sessions. It hands each `round` of decisions
//! to the metadata thread, and answers heartbeats meanwhile.

mod active;
mod pending;
mod round;

use millrace_metadata::Refusal;
use millrace_metadata::decide::{Heartbeat, HeartbeatReply, Registration};
use millrace_model::{BrokerEpoch, BrokerId};
use tokio::sync::{mpsc, oneshot, watch};

use self::active::ActiveController;
use self::pending::decision_for;
pub(crate) use self::pending::{DecisionResult, PendingDecision, new_decision};
pub(crate) use self::round::Priority;
use crate::error::DecideError;
use crate::member::Member;
use crate::membership;
use crate::state_machine::Published;
use crate::types::AppliedState;

/// Requests that wait for the controller; further callers wait until there is room.
const INBOX_CAPACITY: usize = 4096;

/// What reaches the controller task.
pub(crate) enum ControllerEvent {
    Decide(Priority, Box<dyn PendingDecision>),
    Session(SessionRequest),
    /// A session stream counts only in the controller's `term` in which it opened.
    StreamOpened {
        id: BrokerId,
        epoch: BrokerEpoch,
        term: Option<u64>,
    },
    StreamClosed {
        id: BrokerId,
        epoch: BrokerEpoch,
        term: Option<u64>,
    },
    /// A probe has found the broker dead.
    BrokerDead(BrokerId, BrokerEpoch),
}

/// A message of a broker's session, and where its answer goes.
pub(crate) enum SessionRequest {
    Register(Box<Registration>, SessionAnswer<BrokerEpoch>),
    Heartbeat(Box<Heartbeat>, SessionAnswer<HeartbeatReply>),
}

type SessionAnswer<T> = oneshot::Sender<DecisionResult<Result<T, Refusal>>>;

impl SessionRequest {
    fn broker(&self) -> BrokerId {
        match self {
            SessionRequest::Register(registration, _) => registration.id,
            SessionRequest::Heartbeat(beat, _) => beat.id,
        }
    }

    fn refuse(self, error: DecideError) {
        // The broker may have given up.
        match self {
            SessionRequest::Register(_, answer) => _ = answer.send(Err(error)),
            SessionRequest::Heartbeat(_, answer) => _ = answer.send(Err(error)),
        }
    }
}

/// How the rest of the node reaches the controller task.
#[derive(Clone)]
pub(crate) struct ControllerHandle {
    inbox: mpsc::Sender<ControllerEvent>,
    /// The term in which this node is the active controller.
    pub(crate) active: watch::Receiver<Option<u64>>,
}

impl ControllerHandle {
    /// Drops the event if the task has ended.
    pub(crate) async fn send(&self, event: ControllerEvent) {
        let _ = self.inbox.send(event).await;
    }

    /// Sends an event that holds a request, and waits for its answer.
    pub(crate) async fn ask<T>(
        &self,
        event: ControllerEvent,
        answer: oneshot::Receiver<DecisionResult<T>>,
    ) -> DecisionResult<T> {
        self.send(event).await;
        answer.await.unwrap_or(Err(DecideError::NotController { leader: None }))
    }
}

/// The task; it runs as long as openraft does.
pub(crate) struct ControllerTask {
    member: Member,
    applied: watch::Receiver<AppliedState>,
    events: mpsc::Receiver<ControllerEvent>,
    /// Probes send their results to the task through this.
    inbox: mpsc::WeakSender<ControllerEvent>,
    active: watch::Sender<Option<u64>>,
}

impl ControllerTask {
    pub(crate) fn start(member: &Member, published: &Published) -> ControllerHandle {
        let (inbox, events) = mpsc::channel(INBOX_CAPACITY);
        let (active, is_active) = watch::channel(None);
        let controller = ControllerTask {
            member: member.clone(),
            applied: published.applied.subscribe(),
            events,
            inbox: inbox.downgrade(),
            active,
        };
        member.spawn("controller", controller.run());
        ControllerHandle { inbox, active: is_active }
    }

    async fn run(mut self) {
        while let Some(term) = self.wait_for_leadership().await {
            if self.wait_until_caught_up(term).await.is_none() {
                continue;
            }
            tracing::info!(term, "this node is the active controller");
            self.active.send_replace(Some(term));
            self.member.host.control.spawn(membership::finish_change(self.member.clone()));
            ActiveController::new(&mut self, term).run().await;
            tracing::info!(term, "this node is no longer the active controller");
            self.active.send_replace(None);
        }
    }

    fn refuse(&self, event: ControllerEvent) {
        match event {
            ControllerEvent::Decide(_, pending) => {
                pending.resolve(Err(self.member.not_controller()));
            }
            ControllerEvent::Session(request) => request.refuse(self.member.not_controller()),
            ControllerEvent::StreamOpened { .. }
            | ControllerEvent::StreamClosed { .. }
            | ControllerEvent::BrokerDead(..) => {}
        }
    }

    /// Waits until openraft makes this node the leader; refuses all requests until then.
    async fn wait_for_leadership(&mut self) -> Option<u64> {
        loop {
            let status = self.member.running_status().filter(|_| !self.events.is_closed())?;
            if let Some(term) = status.leads() {
                return Some(term);
            }
            tokio::select! {
                biased;
                changed = self.member.status.changed() => changed.ok()?,
                event = self.events.recv() => self.refuse(event?),
            }
        }
    }

    /// A leader decides nothing before it has applied an entry of its own term: only then does its
    /// image hold all that was ever confirmed. Requests wait meanwhile.
    async fn wait_until_caught_up(&mut self, term: u64) -> Option<()> {
        loop {
            let last = self.applied.borrow_and_update().last;
            if last.is_some_and(|last| last.leader_id.term == term) {
                return Some(());
            }
            if self.member.status.borrow_and_update().leads() != Some(term) {
                return None;
            }
            tokio::select! {
                biased;
                changed = self.member.status.changed() => changed.ok()?,
                changed = self.applied.changed() => changed.ok()?,
            }
        }
    }
}
