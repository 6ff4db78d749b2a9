//! A connection's side of its writes: one trip of the courier at a time for each topic.

use std::borrow::Cow;
use std::sync::Arc;

use futures::StreamExt;
use futures::future::OptionFuture;
use futures::stream::FuturesUnordered;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::sync::watch;

use super::client_ids::{Turn, Unfinished};
use super::courier::{Courier, HeldWriter};
use super::device::Device;
use super::gateway::Gateway;
use super::identity::Identity;
use super::job::{Job, until};
use super::lane::Outcome;
use super::reason::Reason;
use super::wire::Version;
use crate::logins::Caller;

/// See the module.
pub struct Writing {
    courier: Arc<Courier>,
    /// Runs until the earlier connections with this client id have finished.
    turn: Option<Job<Turn>>,
    /// The topics that wait for the turn.
    barred: watch::Receiver<Unfinished>,
    trips: FuturesUnordered<Job<(Arc<str>, Option<HeldWriter>)>>,
    /// The topics of the trips.
    busy: Vec<Arc<str>>,
    /// The producers that have messages in flight. Another one could overtake them.
    writers: Vec<(Arc<str>, HeldWriter)>,
    outcomes: UnboundedReceiver<(u64, Outcome)>,
}

impl Writing {
    /// Nothing is written to the `barred` topics before `turn` has ended.
    pub fn new(
        gateway: Arc<Gateway>,
        caller: Arc<Caller>,
        identity: Arc<Identity>,
        client_id: Arc<str>,
        version: Version,
        turn: Job<Turn>,
        barred: watch::Receiver<Unfinished>,
    ) -> Writing {
        let (sender, outcomes) = unbounded_channel();
        Writing {
            courier: Arc::new(Courier {
                gateway,
                caller,
                identity,
                client_id,
                version,
                outcomes: sender,
            }),
            turn: Some(turn),
            barred,
            trips: FuturesUnordered::new(),
            busy: Vec::new(),
            writers: Vec::new(),
            outcomes,
        }
    }

    /// Sends the courier off with what may be written.
    pub fn dispatch(&mut self, device: &mut Device) {
        if self.turn.is_some() && self.barred.borrow().is_none() {
            return;
        }
        let gateway = &self.courier.gateway;
        self.writers.retain(|(topic, _)| device.window.has_sent(topic));
        while let Some(writes) = device.window.take_writes(&self.blocked(), gateway.now()) {
            let held = self.writers.iter().position(|(topic, _)| *topic == writes.topic);
            let held = held.map(|index| self.writers.swap_remove(index).1);
            self.busy.push(writes.topic.clone());
            self.trips.push(gateway.spawn(self.courier.clone().carry(writes, held)));
        }
    }

    /// The topics for which no trip may begin.
    fn blocked(&self) -> Cow<'_, [Arc<str>]> {
        let mut topics = Cow::from(&self.busy[..]);
        if self.turn.is_some() {
            let barred = self.barred.borrow();
            topics.to_mut().extend(barred.iter().flatten().map(|topic| Arc::from(topic.as_str())));
        }
        topics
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
        let wake_at = device.window.wake_at(&self.blocked());
        let awaits_turn = self.turn.is_some();
        tokio::select! {
            biased;
            Some(turn) = OptionFuture::from(self.turn.as_mut()) => {
                self.turn = None;
                if turn == Some(Turn::Superseded) {
                    device.refuse(Reason::TakenOver);
                }
            }
            Ok(()) = self.barred.changed(), if awaits_turn => {}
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
            () = until(wake_at) => device.answer(gateway.now()),
        }
        // A failure must be known before the courier leaves again.
        while let Ok((serial, outcome)) = self.outcomes.try_recv() {
            device.note(serial, outcome, gateway.now());
        }
    }
}
