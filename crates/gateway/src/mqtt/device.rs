//! The protocol of one device after its CONNECT. Pure: packets, outcomes and the time come in, and
//! replies, writes and refusals go out.
//!
//! A device drops a message that gets any answer. So a message is answered only when it is written, or
//! with an error code if it can never be written. Version 3.1.1 has no such codes, so there the message
//! is written to the topic for rejected messages. Any other is tried again, and at last the connection ends without an answer.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use millrace_model::Timestamp;
use millrace_model::mqtt_topics::REJECTED;
use mqtt_proto::QoS;
use tokio::time::Instant;

use super::lane::{Outcome, Settled};
use super::limits::{DELIVERY_LIMIT, MAX_UNRELEASED, OUTPUT_BYTES, QUEUED_CHANGE_BYTES};
use super::message::Message;
use super::publication::Delivery;
use super::reason::Reason;
use super::routes::{Routes, Target};
use super::window::Window;
use super::wire::{Change, Reception, Reply, Request, Version};

/// Where a message of QoS 2 is, until its PUBREL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreleased {
    InWindow,
    Acknowledged,
}

/// How far the present change of subscriptions is.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Changing {
    Finished,
    /// Later packets wait, so that a device hears the answer to its next message. Further changes are
    /// read meanwhile, and then carried out together.
    Holding,
    /// The change takes long, so only later changes wait.
    Overdue,
}

/// Something to count and to log.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Reason,
    pub subject: Subject,
}

/// What was refused, with its MQTT topic or filter.
#[derive(Debug, PartialEq, Eq)]
pub enum Subject {
    Connection,
    Message(Arc<str>),
    Will(Arc<str>),
    Filter(Arc<str>),
}

/// See the module.
pub struct Device {
    /// The messages that have no answer yet.
    pub window: Window,
    /// What is to be sent to the device.
    pub output: Vec<u8>,
    /// What was refused since the caller last emptied this.
    pub refusals: Vec<Refusal>,
    /// What is to be written after the connection's end.
    pub will: Option<Box<Message>>,
    pub reception: Reception,
    pub version: Version,
    /// Whether a newer connection with the same client id waits for this one.
    pub has_successor: bool,
    changing: Changing,
    /// The changes that have not begun, each with its memory.
    queued_changes: VecDeque<(Change, usize)>,
    queued_bytes: usize,
    /// The memory of the changes that have begun.
    changing_bytes: usize,
    /// The packet identifiers of the messages that the device has not acknowledged, oldest first.
    in_flight: VecDeque<u16>,
    /// The connection replaces them when they change.
    pub routes: Arc<Routes>,
    keep_alive: Duration,
    heard_at: Instant,
    unreleased: BTreeMap<u16, Unreleased>,
    is_open: bool,
}

impl Device {
    /// A device that was just accepted. A `keep_alive` of zero sets no limit.
    pub fn new(
        version: Version,
        routes: Arc<Routes>,
        keep_alive: Duration,
        now: Instant,
    ) -> Device {
        Device {
            window: Window::default(),
            output: Vec::new(),
            refusals: Vec::new(),
            will: None,
            reception: Reception::default(),
            has_successor: false,
            changing: Changing::Finished,
            queued_changes: VecDeque::new(),
            queued_bytes: 0,
            changing_bytes: 0,
            in_flight: VecDeque::new(),
            version,
            routes,
            keep_alive,
            heard_at: now,
            unreleased: BTreeMap::new(),
            is_open: true,
        }
    }

    /// Whether the connection goes on. After its end the window is still written, without replies.
    pub fn is_open(&self) -> bool {
        self.is_open
    }

    /// Whether the next packet may be handled. `may_be_change` is false once it is known to be neither a
    /// SUBSCRIBE nor an UNSUBSCRIBE.
    pub fn has_room(&self, may_be_change: bool) -> bool {
        let is_held =
            self.is_holding() && !(may_be_change && self.queued_bytes < QUEUED_CHANGE_BYTES);
        self.is_open && !is_held && self.window.has_room()
    }

    /// Whether later packets wait for a change of subscriptions.
    pub fn is_holding(&self) -> bool {
        match self.changing {
            Changing::Finished => !self.queued_changes.is_empty(),
            Changing::Holding => true,
            Changing::Overdue => false,
        }
    }

    /// The memory of the packets that have no answer yet.
    pub fn bytes(&self) -> usize {
        self.window.bytes() + self.queued_bytes + self.changing_bytes
    }

    /// Handles a packet, for which `bytes` of memory are reserved.
    pub fn handle(&mut self, request: Request, bytes: usize, now: Instant) {
        self.heard_at = now;
        match request {
            Request::Publish { id, message } => {
                let target = match self.routes.target_of(&message.name) {
                    Target::NoRoute if self.stores_if_rejected(&message) => {
                        Target::Topic(REJECTED.into())
                    }
                    target => target.clone(),
                };
                self.publish(id, &target, message, bytes, now);
            }
            Request::Oversized { id, message } => {
                let target = if self.stores_if_rejected(&message) {
                    Target::Topic(REJECTED.into())
                } else if message.cannot_be_refused(self.version) {
                    Target::Dropped
                } else {
                    Target::Oversized
                };
                self.publish(id, &target, message, bytes, now);
            }
            Request::Release { id } => match self.unreleased.remove(&id) {
                // PUBCOMP would tell the device that the message is safe.
                Some(Unreleased::InWindow) => self.refuse(Reason::ProtocolError),
                known => self.reply(Reply::Pubcomp { id, is_known: known.is_some() }),
            },
            Request::Acknowledge { id } => {
                if let Some(index) = self.in_flight.iter().position(|sent| *sent == id) {
                    self.in_flight.remove(index);
                }
            }
            Request::Change(change) => self.queue_change(change, bytes),
            Request::Ping => self.reply(Reply::Pong),
            Request::Disconnect { keeps_will } => {
                self.will.take_if(|_| !keeps_will);
                self.close();
            }
        }
    }

    /// Whether the message goes to the topic for rejected messages if no other topic takes it.
    pub fn stores_if_rejected(&self, message: &Message) -> bool {
        message.cannot_be_refused(self.version)
            && *self.routes.target_of(&message.name) != Target::Dropped
    }

    fn queue_change(&mut self, mut change: Change, bytes: usize) {
        if self.queued_bytes >= QUEUED_CHANGE_BYTES {
            return self.refuse(Reason::Unavailable);
        }
        if let Change::Subscribe { subscriptions, .. } = &mut change {
            for subscription in subscriptions {
                subscription.options.no_local |= self.reception.is_bridge;
                subscription.options.keeps_retain |= self.reception.is_bridge;
            }
        }
        self.queued_bytes += bytes;
        self.queued_changes.push_back((change, bytes));
    }

    /// The next changes for the caller to carry out together: one UNSUBSCRIBE, or a run of SUBSCRIBEs.
    /// Unless there is none, they end with [`Device::finish_changes`].
    pub fn begin_changes(&mut self) -> Vec<Change> {
        if self.changing != Changing::Finished || self.queued_changes.is_empty() || !self.is_open {
            return Vec::new();
        }
        let queued = self.queued_changes.iter();
        let run =
            queued.take_while(|(change, _)| matches!(change, Change::Subscribe { .. })).count();
        let (changes, bytes): (Vec<_>, Vec<usize>) =
            self.queued_changes.drain(..run.max(1)).unzip();
        if self.queued_changes.is_empty() {
            self.queued_changes.shrink_to_fit();
        }
        self.changing = Changing::Holding;
        self.changing_bytes = bytes.iter().sum();
        self.queued_bytes -= self.changing_bytes;
        changes
    }

    /// Forgets the changes of subscriptions, whose answers the device can no longer get.
    pub fn drop_changes(&mut self) {
        self.queued_changes.clear();
        self.queued_bytes = 0;
        self.finish_changes(Vec::new());
    }

    /// Goes on with later packets, although the change of subscriptions has no answer yet.
    pub fn pass_change(&mut self) {
        self.changing = Changing::Overdue;
    }

    /// Answers the changes of subscriptions, and goes on with later packets.
    pub fn finish_changes(&mut self, replies: Vec<Reply>) {
        self.changing = Changing::Finished;
        self.changing_bytes = 0;
        replies.into_iter().for_each(|reply| self.reply(reply));
    }

    /// Whether the device takes another message of QoS 1.
    pub fn can_receive(&self) -> bool {
        self.in_flight.len() < self.reception.max_in_flight.into()
            && self.in_flight.front() != Some(&self.next_id())
    }

    fn next_id(&self) -> u16 {
        self.in_flight.back().and_then(|last| last.checked_add(1)).unwrap_or(1)
    }

    /// Adds a message to the output, unless it has expired or is too large for the device. Returns true
    /// if its tail is long, and is left for the caller to send.
    pub fn deliver(&mut self, delivery: &Delivery, now: Timestamp) -> bool {
        let id = self.next_id();
        let tail = delivery.publication.tail(self.version);
        let Some(head) = delivery.head(self.version, id, now) else { return false };
        if head.len() + tail.len() > self.reception.max_packet_bytes {
            let subject = Subject::Message(delivery.publication.name.clone());
            self.refusals.push(Refusal { reason: Reason::AboveDeviceLimit, subject });
            return false;
        }
        self.in_flight.extend(delivery.is_acknowledged.then_some(id));
        self.output.extend(head);
        let is_long = tail.len() > OUTPUT_BYTES;
        if !is_long {
            self.output.extend(tail);
        }
        is_long
    }

    fn publish(
        &mut self,
        id: u16,
        target: &Target,
        message: Arc<Message>,
        bytes: usize,
        now: Instant,
    ) {
        if message.qos == QoS::Level2 {
            match self.unreleased.get(&id) {
                // The answer to the first copy serves both.
                Some(Unreleased::InWindow) => return,
                Some(Unreleased::Acknowledged) => return self.reply(Reply::Pubrec(id, None)),
                None if self.unreleased.len() >= MAX_UNRELEASED => {
                    return self.refuse(Reason::TooManyUnreleased);
                }
                None => self.unreleased.insert(id, Unreleased::InWindow),
            };
        }
        self.window.push(id, target, message, self.routes.clone(), bytes, now);
        self.answer(now);
    }

    /// Drops a will without a route now, so that the operator learns of it before it is needed.
    pub fn check_will(&mut self) {
        if let Some(will) =
            self.will.take_if(|will| *self.routes.target_of(&will.name) == Target::NoRoute)
        {
            self.refusals
                .push(Refusal { reason: Reason::NoRoute, subject: Subject::Will(will.name) });
        }
    }

    /// Puts the will behind the other messages. Call it after the connection's end.
    pub fn publish_will(&mut self, now: Instant) {
        if let Some(will) = self.will.take() {
            let target = self.routes.target_of(&will.name);
            self.window.push(0, target, will.into(), self.routes.clone(), 0, now);
            self.answer(now);
        }
    }

    /// Takes in the outcome of a write.
    pub fn note(&mut self, serial: u64, outcome: Outcome, now: Instant) {
        let outcome = match outcome {
            Outcome::NoTopic if self.has_successor => Outcome::Abandoned,
            // Version 3.1.1 cannot refuse a message, and the topic may still be created.
            Outcome::NoTopic if self.version == Version::V3 => Outcome::Failed,
            other => other,
        };
        if outcome == Outcome::LoggedOut {
            self.refuse(Reason::NotAuthorized);
        }
        if let Some(Settled { message, refusal: Some(reason), .. }) =
            self.window.note(serial, outcome, now)
        {
            self.refusals.push(Refusal { reason, subject: Subject::Message(message.name.clone()) });
        }
        self.answer(now);
    }

    /// Answers the messages whose turn has come.
    pub fn answer(&mut self, now: Instant) {
        while let Some(Settled { id, message, refusal, .. }) = self.window.pop(now) {
            if let Some(reason) = refusal {
                let subject = if message.is_will { Subject::Will } else { Subject::Message };
                self.refusals.push(Refusal { reason, subject: subject(message.name.clone()) });
            }
            match (message.qos, refusal) {
                (QoS::Level0, _) => {}
                // A right can be granted, and the device then still has the message.
                (_, Some(_)) if self.version == Version::V3 => self.close(),
                (QoS::Level1, _) => self.reply(Reply::Puback(id, refusal)),
                (QoS::Level2, _) => {
                    match refusal {
                        None => self.unreleased.insert(id, Unreleased::Acknowledged),
                        Some(_) => self.unreleased.remove(&id),
                    };
                    self.reply(Reply::Pubrec(id, refusal));
                }
            }
        }
    }

    /// Notes that the device's silence does not count until now: bytes came, or it was not read.
    pub fn excuse_silence(&mut self, now: Instant) {
        self.heard_at = now;
    }

    /// When the connection ends unless something happens, and why. `is_read` says whether the gateway
    /// would hear the device.
    pub fn deadline(&self, is_read: bool) -> Option<(Instant, Reason)> {
        let silent = (is_read && !self.keep_alive.is_zero())
            .then(|| (self.heard_at + self.keep_alive * 3 / 2, Reason::Silent));
        let stuck = self.window.oldest().map(|since| (since + DELIVERY_LIMIT, Reason::Unavailable));
        silent.into_iter().chain(stuck).min_by_key(|(due, _)| *due)
    }

    /// Ends the connection, and tells a device of version 5 why.
    pub fn refuse(&mut self, reason: Reason) {
        if self.is_open {
            self.reply(Reply::Disconnect(reason));
            self.refusals.push(Refusal { reason, subject: Subject::Connection });
            self.close();
        }
    }

    /// Ends the connection without a word.
    pub fn close(&mut self) {
        self.is_open = false;
    }

    fn reply(&mut self, reply: Reply) {
        if self.is_open {
            reply.write(self.version, &mut self.output);
        }
    }
}
