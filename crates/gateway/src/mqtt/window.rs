//! The messages of one connection that have no answer yet, in a lane for each topic. Pure.
//!
//! Messages leave in the order of their arrival. But a lane that is stalled holds no other lane back,
//! since a device stops sending when too many of its messages lack an answer.

use std::sync::Arc;

use tokio::time::Instant;

use super::lane::{Lane, Outcome, Settled, Writes};
use super::limits::{CONNECTION_BYTES, RECEIVE_MAXIMUM};
use super::message::Message;
use super::routes::{Routes, Target};

/// See the module.
#[derive(Default)]
pub struct Window {
    /// None of them is empty.
    lanes: Vec<Lane>,
    next_serial: u64,
    messages: usize,
    bytes: usize,
}

impl Window {
    /// Adds a message that takes `bytes` of memory.
    pub fn push(
        &mut self,
        id: u16,
        target: &Target,
        message: Arc<Message>,
        routes: Arc<Routes>,
        bytes: usize,
        now: Instant,
    ) {
        let known = self.lanes.iter().position(|lane| lane.target == *target);
        let index = known.unwrap_or_else(|| {
            self.lanes.push(Lane::new(target.clone()));
            self.lanes.len() - 1
        });
        self.lanes[index].push(self.next_serial, id, message, routes, bytes, now);
        self.next_serial += 1;
        self.messages += 1;
        self.bytes += bytes;
    }

    /// Whether another packet may be read. A device at its receive maximum is still read, so that its
    /// pings are answered while the cluster is slow.
    pub fn has_room(&self) -> bool {
        self.messages <= RECEIVE_MAXIMUM.into() && self.bytes < CONNECTION_BYTES
    }

    /// The memory of all messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The number of messages.
    pub fn messages(&self) -> usize {
        self.messages
    }

    /// The topics that have messages.
    pub fn topics(&self) -> Vec<String> {
        self.lanes.iter().filter_map(|lane| lane.target.topic()).map(ToString::to_string).collect()
    }

    /// Whether an outcome is due for `topic`.
    pub fn has_sent(&self, topic: &Arc<str>) -> bool {
        self.lanes.iter().any(|lane| lane.target.topic() == Some(topic) && lane.has_sent())
    }

    /// When the oldest message arrived; `None` if the window is empty.
    pub fn oldest(&self) -> Option<Instant> {
        self.lanes.iter().filter_map(Lane::oldest).min()
    }

    /// When a lane stalls, or one whose topic is not `busy` has failed messages to write again.
    pub fn wake_at(&self, busy: &[Arc<str>]) -> Option<Instant> {
        let free = self.lanes.iter().filter(|lane| !lane.is_among(busy));
        let stalls = self.lanes.iter().filter(|_| self.lanes.len() > 1).filter_map(Lane::stalls_at);
        free.filter_map(Lane::retry_at).chain(stalls).min()
    }

    /// The messages that may be sent now to one topic that is not `busy`. Each needs a call of
    /// [`Window::note`].
    pub fn take_writes(&mut self, busy: &[Arc<str>], now: Instant) -> Option<Writes> {
        let mut free = self.lanes.iter_mut().filter(|lane| !lane.is_among(busy));
        free.find_map(|lane| lane.take_writes(now))
    }

    /// Takes in the outcome of a message that was sent. Returns it if it has QoS 0 and is given up.
    pub fn note(&mut self, serial: u64, outcome: Outcome, now: Instant) -> Option<Settled> {
        let is_crowded =
            self.messages > usize::from(RECEIVE_MAXIMUM / 2) || self.bytes > CONNECTION_BYTES / 2;
        let settled =
            self.lanes.iter_mut().find_map(|lane| lane.note(serial, outcome, is_crowded, now));
        settled.inspect(|settled| self.release(settled))
    }

    /// Removes the message whose turn it is, if it is written or refused.
    pub fn pop(&mut self, now: Instant) -> Option<Settled> {
        let lanes = self.lanes.iter_mut().enumerate();
        let (_, index) = lanes.filter_map(|(index, lane)| Some((lane.turn(now)?, index))).min()?;
        self.lanes[index].pop().inspect(|settled| self.release(settled))
    }

    fn release(&mut self, settled: &Settled) {
        self.lanes.retain(|lane| lane.oldest().is_some());
        self.messages -= 1;
        self.bytes -= settled.bytes;
    }
}
