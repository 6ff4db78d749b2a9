//! The messages of one connection that have no answer yet. Pure.
//!
//! - Messages leave in the order of their arrival, each once it is written or refused for good.
//! - After a failure nothing is sent until every outcome is in. Then the failed messages go again, and
//!   with them the later ones of the same MQTT topic, so that the newest message is written last.
//! - Devices share batches, so a rejection may be meant for another device's message. A message is
//!   refused only when it was rejected alone.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use tokio::time::Instant;

use super::limits::{CONNECTION_BYTES, RECEIVE_MAXIMUM, RETRY_PAUSE};
use super::message::Message;
use super::reason::Reason;

/// A message is sent alone after so many rejections in shared batches.
const SHARED_REJECTIONS: u8 = 2;

/// What became of one attempt to write a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// All in-sync replicas have it.
    Written,
    /// It may or may not be written, and another attempt may succeed.
    Failed,
    /// The cluster does not take its batch, or an earlier batch of the same producer.
    Rejected,
    /// The user may not write to the topic.
    Forbidden,
    /// The user's login holds no longer.
    LoggedOut,
}

/// A message to be written. Its outcome is reported under `serial`.
#[derive(Debug)]
pub struct Write {
    pub serial: u64,
    pub topic: Arc<str>,
    pub message: Arc<Message>,
}

/// Messages to be written in this order.
#[derive(Debug)]
pub struct Writes {
    pub messages: Vec<Write>,
    /// Whether the one message needs a producer of its own.
    pub is_alone: bool,
}

/// A message that leaves the window.
pub struct Settled {
    /// The packet identifier; 0 if the device expects no answer.
    pub id: u16,
    pub message: Arc<Message>,
    pub refusal: Option<Reason>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum State {
    Waiting,
    Sent,
    Failed,
    Written,
    Refused(Reason),
}

struct Entry {
    id: u16,
    /// `None` without a route.
    topic: Option<Arc<str>>,
    message: Arc<Message>,
    bytes: usize,
    arrived_at: Instant,
    rejections: u8,
    state: State,
}

/// See the module.
#[derive(Default)]
pub struct Window {
    entries: VecDeque<Entry>,
    first_serial: u64,
    bytes: usize,
    sent: usize,
    /// Set from a failure until the failed messages wait again.
    retry_at: Option<Instant>,
}

impl Window {
    /// Adds a message that takes `bytes` of memory. Without a topic it is refused in its turn.
    pub fn push(
        &mut self,
        id: u16,
        topic: Option<Arc<str>>,
        message: Arc<Message>,
        bytes: usize,
        now: Instant,
    ) {
        let state = if topic.is_some() { State::Waiting } else { State::Refused(Reason::NoRoute) };
        self.bytes += bytes;
        let entry = Entry { id, topic, message, bytes, arrived_at: now, rejections: 0, state };
        self.entries.push_back(entry);
    }

    /// Whether another packet may be read. A device at its receive maximum is still read, so that its
    /// pings are answered while the cluster is slow.
    pub fn has_room(&self) -> bool {
        self.entries.len() <= RECEIVE_MAXIMUM.into() && self.bytes < CONNECTION_BYTES
    }

    /// The memory of all messages.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Whether an outcome is due.
    pub fn has_sent(&self) -> bool {
        self.sent > 0
    }

    /// When the oldest message arrived; `None` if the window is empty.
    pub fn oldest(&self) -> Option<Instant> {
        self.entries.front().map(|entry| entry.arrived_at)
    }

    /// When [`Window::take_writes`] has the failed messages again.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at.filter(|_| self.sent == 0)
    }

    /// The messages that may be sent now. Each needs a call of [`Window::note`].
    pub fn take_writes(&mut self, now: Instant) -> Option<Writes> {
        if self.retry_at().is_some_and(|due| due <= now) {
            self.requeue();
        }
        if self.retry_at.is_some() {
            return None;
        }
        let mut writes = Writes { messages: Vec::new(), is_alone: false };
        for (serial, entry) in (self.first_serial..).zip(&mut self.entries) {
            let is_suspect = entry.rejections >= SHARED_REJECTIONS;
            if is_suspect && entry.state == State::Sent {
                break;
            }
            let (State::Waiting, Some(topic)) = (entry.state, &entry.topic) else { continue };
            if is_suspect && self.sent > 0 {
                break;
            }
            entry.state = State::Sent;
            self.sent += 1;
            let message = entry.message.clone();
            writes.messages.push(Write { serial, topic: topic.clone(), message });
            if is_suspect {
                writes.is_alone = true;
                break;
            }
        }
        (!writes.messages.is_empty()).then_some(writes)
    }

    fn requeue(&mut self) {
        self.retry_at = None;
        let mut names = BTreeSet::new();
        for entry in &mut self.entries {
            let has_overtaken =
                entry.state == State::Written && names.contains(&entry.message.name);
            if entry.state == State::Failed || has_overtaken {
                names.insert(entry.message.name.clone());
                entry.state = State::Waiting;
            }
        }
    }

    /// Takes in the outcome of a message that was sent.
    pub fn note(&mut self, serial: u64, outcome: Outcome, now: Instant) {
        let entry = &mut self.entries[(serial - self.first_serial) as usize];
        debug_assert!(entry.state == State::Sent);
        self.sent -= 1;
        entry.state = match outcome {
            Outcome::Written => State::Written,
            Outcome::Forbidden | Outcome::LoggedOut => State::Refused(Reason::NotAuthorized),
            Outcome::Rejected if entry.rejections >= SHARED_REJECTIONS => {
                State::Refused(Reason::Rejected)
            }
            Outcome::Rejected | Outcome::Failed => {
                entry.rejections += u8::from(outcome == Outcome::Rejected);
                self.retry_at = Some(now + RETRY_PAUSE);
                State::Failed
            }
        };
    }

    /// Removes the oldest message, if it is written or refused.
    pub fn pop(&mut self) -> Option<Settled> {
        let refusal = match self.entries.front()?.state {
            State::Written => None,
            State::Refused(reason) => Some(reason),
            State::Waiting | State::Sent | State::Failed => return None,
        };
        let Entry { id, message, bytes, .. } = self.entries.pop_front()?;
        self.first_serial += 1;
        self.bytes -= bytes;
        if self.entries.is_empty() {
            self.entries.shrink_to(4);
        }
        Some(Settled { id, message, refusal })
    }
}
