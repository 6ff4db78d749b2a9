//! The protocol of one device after its CONNECT. Pure: packets, outcomes and the time come in, and
//! replies, writes and refusals go out.
//!
//! A device drops a message that gets any answer. So only a written message is acknowledged, and only
//! one that can never be written is refused. Any other is tried again, and at last the connection
//! ends without an answer.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use mqtt_proto::QoS;
use tokio::time::Instant;

use super::limits::{DELIVERY_LIMIT, MAX_UNRELEASED};
use super::message::Message;
use super::reason::Reason;
use super::routes::Routes;
use super::window::{Outcome, Settled, Window};
use super::wire::{Reply, Request, Version};

/// Where a message of QoS 2 is, until its PUBREL.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreleased {
    InWindow,
    Acknowledged,
}

/// Something to count and to log.
#[derive(Debug, PartialEq, Eq)]
pub struct Refusal {
    pub reason: Reason,
    /// The MQTT topic, if a message was refused and not the connection.
    pub name: Option<Arc<str>>,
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
    version: Version,
    routes: Arc<Routes>,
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

    /// Whether the next packet may be handled.
    pub fn has_room(&self) -> bool {
        self.is_open && self.window.has_room()
    }

    /// Handles a packet, for which `bytes` of memory are reserved.
    pub fn handle(&mut self, request: Request, bytes: usize, now: Instant) {
        self.heard_at = now;
        match request {
            Request::Publish { id, message } => self.publish(id, message, bytes, now),
            Request::Release { id } => match self.unreleased.remove(&id) {
                // PUBCOMP would tell the device that the message is safe.
                Some(Unreleased::InWindow) => self.refuse(Reason::ProtocolError),
                known => self.reply(Reply::Pubcomp { id, is_known: known.is_some() }),
            },
            Request::Subscribe { id, filters } => {
                self.reply(Reply::RefuseSubscribe { id, filters })
            }
            Request::Unsubscribe { id, filters } => self.reply(Reply::Unsuback { id, filters }),
            Request::Ping => self.reply(Reply::Pong),
            Request::Disconnect { keeps_will } => {
                self.will.take_if(|_| !keeps_will);
                self.close();
            }
        }
    }

    fn publish(&mut self, id: u16, message: Arc<Message>, bytes: usize, now: Instant) {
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
        let topic = self.routes.topic_of(&message.name).cloned();
        self.window.push(id, topic, message, bytes, now);
        self.answer();
    }

    /// Puts the will behind the other messages. Call it after the connection's end.
    pub fn publish_will(&mut self, now: Instant) {
        if let Some(will) = self.will.take() {
            let topic = self.routes.topic_of(&will.name).cloned();
            self.window.push(0, topic, will.into(), 0, now);
            self.answer();
        }
    }

    /// Takes in the outcome of a write.
    pub fn note(&mut self, serial: u64, outcome: Outcome, now: Instant) {
        if outcome == Outcome::LoggedOut {
            self.refuse(Reason::NotAuthorized);
        }
        self.window.note(serial, outcome, now);
        self.answer();
    }

    fn answer(&mut self) {
        while let Some(Settled { id, message, refusal }) = self.window.pop() {
            match (message.qos, refusal) {
                (QoS::Level0, None) => {}
                (QoS::Level0, Some(reason)) => self.reply(Reply::Disconnect(reason)),
                (QoS::Level1, _) => self.reply(Reply::Puback(id, refusal)),
                (QoS::Level2, _) => {
                    match refusal {
                        None => self.unreleased.insert(id, Unreleased::Acknowledged),
                        Some(_) => self.unreleased.remove(&id),
                    };
                    self.reply(Reply::Pubrec(id, refusal));
                }
            }
            if let Some(reason) = refusal {
                self.refusals.push(Refusal { reason, name: Some(message.name.clone()) });
                if self.version == Version::V3 || message.qos == QoS::Level0 {
                    self.close();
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
            self.refusals.push(Refusal { reason, name: None });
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
