//! The task of one connection: it moves bytes, outcomes and time into the [`Device`], and carries out
//! what that decides. After the connection's end it writes the remaining messages, and then the will.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use futures::FutureExt;
use futures::future::OptionFuture;
use millrace_host::{BoxStream, log_limited};
use millrace_model::mqtt_routes::Placeholder;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::{timeout, timeout_at};

use super::client_ids::{Claim, Claimant};
use super::device::{Device, Refusal, Subject};
use super::gateway::Gateway;
use super::greeting::Greeted;
use super::identity::Identity;
use super::inbox::{Inbox, Need};
use super::job::until;
use super::limits::{DRAIN_LIMIT, LAST_PACKET_PAUSE, LINGER, MAX_UNSENT_REPLY_BYTES, STALL};
use super::outbox::Outbox;
use super::reason::Reason;
use super::routes::Routes;
use super::stream::hang_up;
use super::subscriber::Subscriber;
use super::wire;
use super::writing::Writing;
use crate::logins::Caller;

/// See the module.
pub struct Connection {
    gateway: Arc<Gateway>,
    peer: SocketAddr,
    caller: Arc<Caller>,
    identity: Arc<Identity>,
    client_id: Arc<str>,
    device: Device,
    inbox: Inbox,
    outbox: Outbox,
    writing: Writing,
    /// `None` until the device changes a subscription.
    subscriber: Option<Box<Subscriber>>,
    claim: Claim,
    /// Once a newer connection has taken the client id: whether it has a clean start.
    successor: Option<bool>,
    will_delay: Duration,
}

impl Connection {
    /// Accepts a device, and takes its client id over.
    pub fn new(gateway: Arc<Gateway>, peer: SocketAddr, greeted: Greeted) -> Connection {
        let Greeted { version, connect, caller, identity, input } = greeted;
        let caller = Arc::new(caller);
        let identity = Arc::new(identity);
        let routes = gateway.routes();
        let host = &gateway.logins.host;
        let assigned = connect.client_id.is_empty();
        let assigned = assigned.then(|| Arc::from(format!("auto-{:016x}", host.random.u64())));
        let client_id = assigned.clone().unwrap_or(connect.client_id);
        let (claim, turn) = gateway.client_ids.claim(Claimant {
            key: (owner_of_ids(&caller, &identity, &routes), client_id.to_string()),
            stamp: (host.clock.wall().get(), host.random.u64()),
            clean_start: connect.clean_start,
        });
        let turn = gateway.spawn(turn);
        let mut device = Device::new(version, routes, connect.keep_alive, gateway.now());
        device.will = connect.will;
        device.reception = connect.reception;
        device.output = wire::accept(version, gateway.max_packet_bytes, assigned);
        device.check_will();
        Connection {
            inbox: Inbox::new(
                version,
                gateway.max_packet_bytes,
                input,
                &gateway.budget,
                &caller.principal,
            ),
            writing: Writing::new(
                gateway.clone(),
                caller.clone(),
                identity.clone(),
                client_id.clone(),
                version,
                turn,
                claim.barred.clone(),
            ),
            will_delay: connect.will_delay,
            subscriber: None,
            outbox: Outbox::default(),
            successor: None,
            gateway,
            peer,
            caller,
            identity,
            client_id,
            device,
            claim,
        }
    }

    /// Serves the device until the connection has ended and all is written.
    pub async fn run(&mut self, mut stream: BoxStream) {
        match self.converse(&mut stream).await {
            Ok(()) => drop(Box::pin(timeout(LINGER, self.send_last_replies(&mut stream))).await),
            Err(error) => {
                if error.kind() == io::ErrorKind::TimedOut && self.subscriber.is_some() {
                    self.device.refuse(Reason::TooSlow);
                }
                Box::pin(self.read_last_packets(&mut stream)).await;
                self.device.close();
            }
        }
        self.subscriber = None;
        self.outbox = Outbox::default();
        self.inbox.discard_input();
        Box::pin(self.finish(stream)).await;
    }

    /// Returns when the connection has ended. After a failed write a packet may be cut short, so
    /// nothing more can be sent.
    async fn converse(&mut self, stream: &mut BoxStream) -> io::Result<()> {
        let (mut reader, mut writer) = tokio::io::split(stream);
        let version = self.device.version;
        let mut was_read = true;
        loop {
            if !was_read {
                self.device.excuse_silence(self.gateway.now());
            }
            if self.successor.is_some() {
                Box::pin(self.read_last_packets(&mut reader)).await;
            }
            let need = self.handle_packets();
            self.dispatch();
            self.send_without_waiting(&mut writer)?;
            if !self.device.is_open() {
                return Ok(());
            }
            let is_sending = !self.outbox.is_empty() || !self.device.output.is_empty();
            let is_full = self.device.output.len() >= MAX_UNSENT_REPLY_BYTES;
            let need = if is_full { Need::Room } else { need };
            was_read = need == Need::Bytes;
            let deadlines = [self.device.deadline(was_read), self.inbox.deadline()];
            let deadline = deadlines.into_iter().flatten().min_by_key(|(due, _)| *due);
            let can_receive = self.device.can_receive();
            let subscriber = self
                .subscriber
                .as_mut()
                .map(|subscriber| subscriber.next(!is_sending, can_receive));
            tokio::select! {
                biased;
                clean_start = &mut self.claim.successor => {
                    self.successor = Some(clean_start.unwrap_or(true));
                }
                () = self.writing.progress(&mut self.device) => {}
                is_connected = self.inbox.wait(need, &mut reader) => {
                    self.device.excuse_silence(self.gateway.now());
                    if !is_connected {
                        self.device.close();
                    }
                }
                () = until(deadline.map(|(due, _)| due)) => {
                    self.device.refuse(deadline.map_or(Reason::Silent, |(_, reason)| reason));
                }
                Some(event) = OptionFuture::from(subscriber) => {
                    if let Some((subscriber, event)) = self.subscriber.as_mut().zip(event) {
                        subscriber.handle(event, &mut self.device);
                    }
                }
                sent = self.outbox.send(&mut writer, version), if is_sending => sent?,
            }
        }
    }

    fn handle_packets(&mut self) -> Need {
        self.device.routes = self.gateway.routes();
        loop {
            let need = self.inbox.deliver(&mut self.device, self.gateway.now());
            let changes = self.device.begin_changes();
            if changes.is_empty() {
                return need;
            }
            let subscriber = self.subscriber.get_or_insert_with(|| {
                Box::new(Subscriber::new(
                    self.gateway.clone(),
                    self.caller.clone(),
                    self.identity.clone(),
                    self.client_id.clone(),
                ))
            });
            subscriber.change(changes, &mut self.device);
        }
    }

    /// Sends the replies and some of the messages that wait, as far as the socket takes them at once.
    fn send_without_waiting(&mut self, stream: &mut (impl AsyncWrite + Unpin)) -> io::Result<()> {
        if let Some(reason) = self.subscriber.as_ref().and_then(|own| own.member.mailbox.ended()) {
            self.device.refuse(reason);
        }
        if self.outbox.is_empty() {
            let large =
                self.subscriber.as_mut().and_then(|subscriber| subscriber.fill(&mut self.device));
            self.outbox = Outbox::new(std::mem::take(&mut self.device.output), large);
        }
        self.report_refusals();
        self.outbox.send(stream, self.device.version).now_or_never().transpose()?;
        if let Some(subscriber) = self.subscriber.as_ref().filter(|_| self.outbox.is_empty()) {
            subscriber.member.mailbox.note_sent();
        }
        Ok(())
    }

    async fn send_last_replies(&mut self, stream: &mut BoxStream) -> io::Result<()> {
        self.subscriber = None;
        self.outbox.send(stream, self.device.version).await?;
        let replies = std::mem::take(&mut self.device.output);
        Outbox::new(replies, None).send(stream, self.device.version).await
    }

    /// Handles the packets that have arrived on a connection that is lost or taken over, without answers.
    /// A device may have sent messages and a DISCONNECT after a SUBSCRIBE, and have left at once.
    async fn read_last_packets(&mut self, stream: &mut (impl AsyncRead + Unpin)) {
        self.subscriber = None;
        let limit = if self.successor.is_some() { STALL } else { DRAIN_LIMIT };
        let reading = timeout(limit, async {
            while self.device.is_open() {
                self.device.drop_changes();
                let need = self.inbox.deliver(&mut self.device, self.gateway.now());
                self.dispatch();
                self.device.output.clear();
                if self.device.is_holding() || !self.device.is_open() {
                    continue;
                }
                let quiet_at =
                    (need == Need::Bytes).then(|| self.gateway.now() + LAST_PACKET_PAUSE);
                tokio::select! {
                    biased;
                    () = self.writing.progress(&mut self.device) => {}
                    is_connected = self.inbox.wait(need, stream) => if !is_connected { break },
                    () = until(quiet_at) => break,
                }
            }
        });
        drop(reading.await);
        if self.successor.is_some() {
            self.device.refuse(Reason::TakenOver);
        }
    }

    async fn finish(&mut self, mut stream: BoxStream) {
        self.report_refusals();
        hang_up(&mut stream).await;
        let gateway = self.gateway.clone();
        let has_delay = self.device.will.is_some() && !self.will_delay.is_zero();
        let delay = has_delay.then(|| gateway.delayed_wills.try_acquire().ok()).flatten();
        let will_at = gateway.now() + self.will_delay;
        // A successor waits only for this connection, which must therefore outlast earlier ones.
        self.writing.wait_for_turn().await;
        let has_will = delay.is_none() && self.publish_will().await;
        // The stream counts as a connection until here, which bounds the number of these tasks.
        let is_drained = self.drain().await;
        if has_will {
            self.correct_late_will().await;
        }
        drop(stream);
        if is_drained && delay.is_some() {
            if self.successor.is_none() {
                let successor = timeout_at(will_at, &mut self.claim.successor).await;
                self.successor = successor.ok().map(|clean_start| clean_start.unwrap_or(true));
            }
            if self.successor.is_none_or(|clean_start| clean_start) {
                let has_will = self.publish_will().await;
                self.drain().await;
                if has_will {
                    self.correct_late_will().await;
                }
            }
        }
    }

    async fn correct_late_will(&mut self) {
        if self.claim.end_overtaker().await {
            log_limited!(warn, "", client_id = ?self.client_id,
                "an MQTT will may have followed the messages of a newer connection; that one is ended, so that its device connects again");
        }
    }

    /// Returns whether a will has entered the window.
    async fn publish_will(&mut self) -> bool {
        let is_overtaken = self.device.will.is_some() && self.claim.is_overtaken().await;
        if let Some(will) = self.device.will.take_if(|_| is_overtaken) {
            let subject = Subject::Will(will.name);
            self.device.refusals.push(Refusal { reason: Reason::TakenOver, subject });
        }
        let has_will = self.device.will.is_some();
        self.device.routes = self.gateway.routes();
        self.device.publish_will(self.gateway.now());
        has_will
    }

    /// Writes what the window has. Returns false if the cluster did not take it in time.
    async fn drain(&mut self) -> bool {
        let mut stalls_at = Some(self.gateway.now() + STALL);
        let drained = timeout(DRAIN_LIMIT, async {
            loop {
                self.dispatch();
                self.inbox.keep(self.device.window.bytes());
                if self.device.window.oldest().is_none() {
                    break;
                }
                // A delayed will is not in the window yet, and must precede a successor's messages.
                if stalls_at.is_none() && self.device.will.is_none() {
                    self.claim.narrow_to(self.device.window.topics());
                }
                self.device.has_successor = self.successor.is_some();
                tokio::select! {
                    biased;
                    clean_start = &mut self.claim.successor, if self.successor.is_none() => {
                        self.successor = Some(clean_start.unwrap_or(true));
                    }
                    () = until(stalls_at) => stalls_at = None,
                    () = self.writing.progress(&mut self.device) => {}
                }
            }
        });
        let is_drained = drained.await.is_ok();
        if !is_drained {
            self.writing.give_up();
            let messages = self.device.window.messages() as u64;
            self.gateway.logins.counters.dropped_messages.fetch_add(messages, Ordering::Relaxed);
            log_limited!(warn, "", peer = %self.peer, messages,
                "gave up the will or unacknowledged messages of an MQTT connection that has ended");
        }
        is_drained
    }

    /// Reports refusals, and starts what may be written.
    fn dispatch(&mut self) {
        self.report_refusals();
        self.writing.dispatch(&mut self.device);
    }

    fn report_refusals(&mut self) {
        for refusal in std::mem::take(&mut self.device.refusals) {
            self.gateway.audit(&refusal, &self.caller);
            self.gateway.note(refusal, self.peer, &self.client_id);
        }
    }
}

/// Whose client ids a connection can take over. Devices that share a login must not disconnect each other if the routes
/// tell them apart by their certificates.
fn owner_of_ids(caller: &Caller, identity: &Identity, routes: &Routes) -> String {
    match identity.name(Placeholder::CommonName).filter(|_| routes.uses(Placeholder::CommonName)) {
        Some(name) => format!("{}\0{name}", caller.principal),
        None => caller.principal.to_string(),
    }
}
