//! The answers to heartbeats, and to registrations of brokers that are registered already.
//!
//! They wait for no decision: they tell the broker's state in the applied image. A change that a heartbeat
//! asks for is queued, and a later answer shows it.
//!
//! The answer to a heartbeat promises that the controller does not end the broker's session for a session timeout (REPL-1).
//! A round decides on a copy of the sessions, and cannot see a later heartbeat. So a broker that the
//! running round may fence or replace gets its answer after that round.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::decide::{self, Heartbeat};
use millrace_model::BrokerId;
use millrace_model::liveness::PeerState;
use tokio::sync::oneshot::error::TryRecvError;

use super::ActiveController;
use crate::controller::{Priority, SessionRequest, decision_for};

/// How long a new registration may wait for its round.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(5);

impl ActiveController<'_> {
    /// A heartbeat counts from its arrival, however long its answer waits.
    pub(super) fn receive(&mut self, request: SessionRequest) {
        if let SessionRequest::Heartbeat(beat, _) = &request {
            let now = self.clock.now();
            let asks_for_change =
                decide::note_heartbeat(&self.member.images.borrow(), &mut self.sessions, beat, now);
            if asks_for_change && !self.has_queued_heartbeat(beat.id) {
                self.queue_heartbeat(Heartbeat::clone(beat));
            }
        }
        self.answer(request);
    }

    /// Answers the requests that were held, as far as they need not wait any longer.
    pub(super) fn answer_held(&mut self) {
        std::mem::take(&mut self.held).into_iter().for_each(|request| self.answer(request));
    }

    fn answer(&mut self, request: SessionRequest) {
        if self.waits_for_majority() || self.at_stake.contains(&request.broker()) {
            return self.held.push(request);
        }
        if self.majority() == PeerState::Dead {
            return request.refuse(self.member.not_controller());
        }
        // A broker that has given up gets no answer.
        match request {
            SessionRequest::Heartbeat(beat, answer) => {
                let is_undecided = self.has_queued_heartbeat(beat.id);
                let image = self.member.images.borrow();
                let mut reply =
                    decide::heartbeat_reply(&image, &self.sessions, &beat, self.clock.now());
                if let Ok(reply) = &mut reply {
                    // An earlier heartbeat may still unfence the broker.
                    reply.should_stop &= !is_undecided;
                }
                let _ = answer.send(Ok((reply, image.version())));
            }
            SessionRequest::Register(registration, answer) => {
                let image = self.member.images.borrow();
                let known = image.broker(registration.id);
                let same = known.filter(|known| known.incarnation == registration.incarnation);
                let resumed = same.map(|known| (Ok(known.epoch), image.version()));
                drop(image);
                if let Some(resumed) = resumed {
                    let _ = answer.send(Ok(resumed));
                    return;
                }
                let deadline = self.member.host.clock.now() + REGISTRATION_TIMEOUT;
                self.registering.insert(registration.id);
                let pending = decision_for(answer, deadline, move |image, sessions, now| {
                    decide::register_broker(image, sessions, &registration, now)
                });
                self.queue.push(Priority::Urgent, pending);
            }
        }
    }

    /// The brokers whose session a round that begins `now` may end: by a fence, or by the registration of
    /// another process.
    pub(super) fn sessions_at_stake(&self, now: Duration) -> BTreeSet<BrokerId> {
        let mut at_stake = self.registering.clone();
        at_stake.retain(|id| !self.sessions.is_taken(*id, now));
        at_stake.extend(self.sessions.expired(&self.member.images.borrow(), now));
        at_stake
    }

    fn has_queued_heartbeat(&mut self, id: BrokerId) -> bool {
        let answer = self.queued_heartbeats.get_mut(&id);
        let is_queued = answer.is_some_and(|answer| answer.try_recv() == Err(TryRecvError::Empty));
        if !is_queued {
            self.queued_heartbeats.remove(&id);
        }
        is_queued
    }

    /// The broker repeats its wish with each heartbeat, so one decision at a time is enough.
    fn queue_heartbeat(&mut self, beat: Heartbeat) {
        let id = beat.id;
        let answer = self.queue_own_decision(Priority::Urgent, move |image, sessions, now| {
            decide::heartbeat(image, sessions, &beat, now).map(drop)
        });
        self.queued_heartbeats.insert(id, answer);
    }
}
