//! The messages of one connection to one topic that have no answer yet. Pure.
//!
//! - Messages leave in the order of their arrival, each once it is written or refused for good.
//! - After a failure nothing is sent until every outcome is in. Then the failed messages go again, and
//!   with them the later ones of the same MQTT topic, so that the newest message is written last.
//! - Devices share batches, so a rejection may be meant for another device's message. A message is
//!   refused only when it was rejected alone.
//! - A message keeps the routes of its arrival. Messages under different routes are never on their way together,
//!   because they may need different producers.

use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;

use millrace_model::dev_assert;
use mqtt_proto::QoS;
use tokio::time::Instant;

use super::limits::{RETRY_PAUSE, STALL, UNACKNOWLEDGED_LIMIT};
use super::message::Message;
use super::reason::Reason;
use super::routes::{Routes, Target};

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
    /// The topic has been missing for some time, and no fallback topic takes the message.
    NoTopic,
    /// The topic is missing as for `NoTopic`, and a retry would hold up a newer connection.
    Abandoned,
    /// The user may not write to the topic.
    Forbidden,
    /// The user's login holds no longer.
    LoggedOut,
}

/// A message to be written. Its outcome is reported under `serial`.
#[derive(Debug)]
pub struct Write {
    pub serial: u64,
    pub message: Arc<Message>,
}

/// Messages to be written in this order.
#[derive(Debug)]
pub struct Writes {
    pub topic: Arc<str>,
    /// The routes under which the messages arrived.
    pub routes: Arc<Routes>,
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
    pub bytes: usize,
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
    serial: u64,
    message: Arc<Message>,
    routes: Arc<Routes>,
    bytes: usize,
    arrived_at: Instant,
    rejections: u8,
    state: State,
}

/// See the module.
pub struct Lane {
    pub target: Target,
    entries: VecDeque<Entry>,
    sent: usize,
    /// Set from a failure until the failed messages wait again.
    retry_at: Option<Instant>,
    /// Whether the oldest message had waited for [`STALL`] at the last look.
    is_stalled: bool,
}

impl Lane {
    /// An empty lane.
    pub fn new(target: Target) -> Lane {
        Lane { target, entries: VecDeque::new(), sent: 0, retry_at: None, is_stalled: false }
    }

    /// Adds a message that takes `bytes` of memory. Without a topic it is settled at once.
    pub fn push(
        &mut self,
        serial: u64,
        id: u16,
        message: Arc<Message>,
        routes: Arc<Routes>,
        bytes: usize,
        now: Instant,
    ) {
        let state = match self.target {
            Target::Topic(_) => State::Waiting,
            Target::Dropped => State::Written,
            Target::NoRoute => State::Refused(Reason::NoRoute),
            Target::Oversized => State::Refused(Reason::Oversized),
        };
        let entry =
            Entry { id, serial, message, routes, bytes, arrived_at: now, rejections: 0, state };
        self.entries.push_back(entry);
    }

    /// Whether the lane's topic is one of these.
    pub fn is_among(&self, topics: &[Arc<str>]) -> bool {
        self.target.topic().is_some_and(|topic| topics.contains(topic))
    }

    /// The serial of the oldest message, unless later messages of other lanes may pass it.
    pub fn turn(&mut self, now: Instant) -> Option<u64> {
        let first = self.entries.front()?;
        self.is_stalled = first.arrived_at + STALL <= now;
        let is_settled = matches!(first.state, State::Written | State::Refused(_));
        (is_settled || !self.is_stalled).then_some(first.serial)
    }

    /// When the answer of [`Lane::turn`] changes by itself.
    pub fn stalls_at(&self) -> Option<Instant> {
        self.oldest().filter(|_| !self.is_stalled).map(|since| since + STALL)
    }

    /// Whether an outcome is due.
    pub fn has_sent(&self) -> bool {
        self.sent > 0
    }

    /// When the oldest message arrived; `None` if the lane is empty.
    pub fn oldest(&self) -> Option<Instant> {
        self.entries.front().map(|entry| entry.arrived_at)
    }

    /// When [`Lane::take_writes`] has the failed messages again.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at.filter(|_| self.sent == 0)
    }

    /// The messages that may be sent now. Each needs a call of [`Lane::note`].
    pub fn take_writes(&mut self, now: Instant) -> Option<Writes> {
        if self.retry_at().is_some_and(|due| due <= now) {
            self.requeue();
        }
        if self.retry_at.is_some() {
            return None;
        }
        let topic = self.target.topic()?.clone();
        let is_open = |entry: &&Entry| matches!(entry.state, State::Sent | State::Waiting);
        let routes = self.entries.iter().find(is_open)?.routes.clone();
        let mut writes = Writes { topic, routes, messages: Vec::new(), is_alone: false };
        for entry in &mut self.entries {
            let is_suspect = entry.rejections >= SHARED_REJECTIONS;
            if is_suspect && entry.state == State::Sent {
                break;
            }
            if entry.state != State::Waiting {
                continue;
            }
            if (is_suspect && self.sent > 0) || !Arc::ptr_eq(&entry.routes, &writes.routes) {
                break;
            }
            entry.state = State::Sent;
            self.sent += 1;
            let message = entry.message.clone();
            writes.messages.push(Write { serial: entry.serial, message });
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

    /// Takes in the outcome of a message that was sent, if it is in this lane. A message of QoS 0 that
    /// keeps failing leaves out of turn, and is returned. That is soon if the window `is_crowded`.
    pub fn note(
        &mut self,
        serial: u64,
        outcome: Outcome,
        is_crowded: bool,
        now: Instant,
    ) -> Option<Settled> {
        let index = self.entries.binary_search_by_key(&serial, |entry| entry.serial).ok()?;
        let entry = &mut self.entries[index];
        let patience = if is_crowded { STALL } else { UNACKNOWLEDGED_LIMIT };
        let gives_way = entry.message.qos == QoS::Level0
            && !entry.message.is_will
            && entry.arrived_at + patience <= now;
        dev_assert!(entry.state == State::Sent);
        self.sent -= 1;
        entry.state = match outcome {
            Outcome::Written => State::Written,
            Outcome::Forbidden | Outcome::LoggedOut => State::Refused(Reason::NotAuthorized),
            Outcome::Rejected if entry.rejections >= SHARED_REJECTIONS => {
                State::Refused(Reason::Rejected)
            }
            Outcome::Abandoned => State::Refused(Reason::NoTopic),
            // Only a device that waits for an answer learns of a refusal.
            Outcome::NoTopic if entry.id != 0 => State::Refused(Reason::NoTopic),
            Outcome::Failed | Outcome::NoTopic if gives_way => {
                return self.remove(index, Some(Reason::TopicFails));
            }
            Outcome::Rejected | Outcome::Failed | Outcome::NoTopic => {
                entry.rejections += u8::from(outcome == Outcome::Rejected);
                self.retry_at = Some(now + RETRY_PAUSE);
                State::Failed
            }
        };
        None
    }

    /// Removes the oldest message, if it is written or refused.
    pub fn pop(&mut self) -> Option<Settled> {
        let refusal = match self.entries.front()?.state {
            State::Written => None,
            State::Refused(reason) => Some(reason),
            State::Waiting | State::Sent | State::Failed => return None,
        };
        self.remove(0, refusal)
    }

    fn remove(&mut self, index: usize, refusal: Option<Reason>) -> Option<Settled> {
        let Entry { id, message, bytes, .. } = self.entries.remove(index)?;
        Some(Settled { id, message, refusal, bytes })
    }
}
