//! A connection's side of its writes: one trip of the courier at a time for each topic.

use std::sync::Arc;

use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::client_ids::Turn;
use super::courier::{Courier, HeldWriter};
use super::device::Device;
use super::gateway::Gateway;
use super::job::{Job, until};
use super::lane::Outcome;
use super::reason::Reason;
use crate::logins::Caller;

/// See the module.
pub struct Writing {
    courier: Arc<Courier>,
    /// Runs until the earlier connections with this client id have finished.
    turn: Option<Job<Turn>>,
    trips: FuturesUnordered<Job<(Arc<str>, Option<HeldWriter>)>>,
    /// The topics of the trips.
    busy: Vec<Arc<str>>,
    /// The producers that have messages in flight. Another one could overtake them.
    writers: Vec<(Arc<str>, HeldWriter)>,
    outcomes: UnboundedReceiver<(u64, Outcome)>,
}

impl Writing {
    /// Nothing is written before `turn` has ended.
    pub fn new(
        gateway: Arc<Gateway>,
        caller: Arc<Caller>,
        client_id: Arc<str>,
        turn: Job<Turn>,
    ) -> Writing {
        let (sender, outcomes) = unbounded_channel();
        Writing {
            courier: Arc::new(Courier { gateway, caller, client_id, outcomes: sender }),
            turn: Some(turn),
            trips: FuturesUnordered::new(),
            busy: Vec::new(),
            writers: Vec::new(),
            outcomes,
        }
    }

    /// Sends the courier off with what may be written.
    pub fn dispatch(&mut self, device: &mut Device) {
        if self.turn.is_some() {
            return;
        }
        let gateway = &self.courier.gateway;
        self.writers.retain(|(topic, _)| device.window.has_sent(topic));
        while let Some(writes) = device.window.take_writes(&self.busy, gateway.now()) {
            let held = self.writers.iter().position(|(topic, _)| *topic == writes.topic);
            let held = held.map(|index| self.writers.swap_remove(index).1);
            self.busy.push(writes.topic.clone());
            self.trips.push(gateway.spawn(self.courier.clone().carry(writes, held)));
        }
    }

    /// Waits until the earlier connections with this client id have finished.
    pub async fn wait_for_turn(&mut self) {
        OptionFuture::from(self.turn.take()).await;
    }

    /// Hands over no further message.
    pub fn give_up(&mut self) {
        self.trips.clear();
    }

    /// Waits for the turn, outcomes, the courier, or the time of a retry. Cancelling loses nothing.
    pub async fn progress(&mut self, device: &mut Device) {
        let gateway = &self.courier.gateway;
        tokio::select! {
            biased;
            Some(turn) = OptionFuture::from(self.turn.as_mut()) => {
                self.turn = None;
                if turn == Some(Turn::Superseded) {
                    device.refuse(Reason::TakenOver);
                }
            }
            Some(trip) = self.trips.next() => match trip {
                Some((topic, held)) => {
                    self.busy.retain(|other| *other != topic);
                    self.writers.extend(held.map(|held| (topic, held)));
                }
                None => device.refuse(Reason::Unavailable),
            },
            Some((serial, outcome)) = self.outcomes.recv() => {
                device.note(serial, outcome, gateway.now());
            }
            () = until(device.window.wake_at(&self.busy)) => device.answer(gateway.now()),
        }
        // A failure must be known before the courier leaves again.
        while let Ok((serial, outcome)) = self.outcomes.try_recv() {
            device.note(serial, outcome, gateway.now());
        }
    }
}
