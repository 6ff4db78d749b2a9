//! The task of one connection: it moves bytes, outcomes and time into the [`Device`], and carries out
//! what that decides. After the connection's end it writes the remaining messages, and then the will.

use std::future::pending;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use millrace_host::{BoxStream, log_limited};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep_until, timeout, timeout_at};

use super::client_ids::{Claim, Successor};
use super::courier::Courier;
use super::device::Device;
use super::gateway::Gateway;
use super::greeting::{Greeted, hang_up, send};
use super::inbox::{Inbox, Need};
use super::limits::DRAIN_LIMIT;
use super::reason::Reason;
use super::window::Outcome;
use super::wire;

/// See the module.
pub struct Connection {
    gateway: Arc<Gateway>,
    peer: SocketAddr,
    client_id: Arc<str>,
    device: Device,
    inbox: Inbox,
    writing: Writing,
    claim: Claim,
    successor: Option<Successor>,
    will_delay: Duration,
}

/// The connection's side of its courier, which is either at hand or away.
struct Writing {
    at_hand: Option<Box<Courier>>,
    away: Option<JoinHandle<Box<Courier>>>,
    outcomes: UnboundedReceiver<(u64, Outcome)>,
}

impl Connection {
    /// Accepts a device, and takes its client id over.
    pub fn new(gateway: Arc<Gateway>, peer: SocketAddr, greeted: Greeted) -> Connection {
        let Greeted { version, connect, caller, input } = greeted;
        let random = &gateway.logins.host.random;
        let assigned = connect.client_id.is_empty();
        let assigned = assigned.then(|| Arc::from(format!("auto-{:016x}", random.u64())));
        let client_id = assigned.clone().unwrap_or(connect.client_id);
        let account = gateway.budget.open(&caller.principal);
        let key = (caller.principal.clone(), client_id.clone());
        let (claim, predecessor) = gateway.client_ids.claim(key, connect.clean_start);
        let mut device =
            Device::new(version, gateway.routes.clone(), connect.keep_alive, gateway.now());
        device.will = connect.will;
        device.output = wire::accept(version, gateway.max_packet_bytes, assigned);
        let (sender, outcomes) = unbounded_channel();
        let courier = Courier {
            gateway: gateway.clone(),
            caller,
            client_id: client_id.clone(),
            outcomes: sender,
            predecessor: Some(predecessor),
            writer: None,
        };
        Connection {
            inbox: Inbox::new(version, gateway.max_packet_bytes, input, account),
            writing: Writing { at_hand: Some(Box::new(courier)), away: None, outcomes },
            will_delay: connect.will_delay,
            successor: None,
            gateway,
            peer,
            client_id,
            device,
            claim,
        }
    }

    /// Serves the device until the connection has ended and all is written.
    pub async fn run(&mut self, mut stream: BoxStream) {
        self.converse(&mut stream).await;
        self.inbox.discard_input();
        hang_up(&mut stream).await;
        let gateway = self.gateway.clone();
        let has_delay = self.device.will.is_some() && !self.will_delay.is_zero();
        let delay = has_delay.then(|| gateway.delayed_wills.try_acquire().ok()).flatten();
        let will_at = gateway.now() + self.will_delay;
        if delay.is_none() {
            self.device.publish_will(gateway.now());
        }
        // The stream counts as a connection until here, which bounds the number of these tasks.
        let is_drained = self.drain().await;
        drop(stream);
        if is_drained && delay.is_some() {
            if self.successor.is_none() {
                let successor = timeout_at(will_at, &mut self.claim.successor).await;
                self.successor = successor.ok().and_then(Result::ok);
            }
            if self.successor.as_ref().is_none_or(|successor| successor.clean_start) {
                self.device.publish_will(gateway.now());
                self.drain().await;
            }
        }
    }

    async fn converse(&mut self, stream: &mut BoxStream) {
        let mut was_read = true;
        loop {
            let now = self.gateway.now();
            if !was_read {
                self.device.excuse_silence(now);
            }
            let need = self.inbox.deliver(&mut self.device, now);
            was_read = need == Need::Bytes;
            self.dispatch();
            let output = std::mem::take(&mut self.device.output);
            if !output.is_empty() && !send(stream, &output).await {
                self.device.close();
            }
            drop(output);
            if !self.device.is_open() {
                return;
            }
            let deadlines = self.device.deadline(was_read).into_iter().chain(self.inbox.deadline());
            let deadline = deadlines.min_by_key(|(due, _)| *due);
            tokio::select! {
                biased;
                successor = &mut self.claim.successor => {
                    self.successor = successor.ok();
                    self.device.refuse(Reason::TakenOver);
                }
                () = self.writing.progress(&mut self.device, &self.gateway) => {}
                is_connected = self.inbox.wait(need, stream) => {
                    self.device.excuse_silence(self.gateway.now());
                    if !is_connected {
                        self.device.close();
                    }
                }
                () = until(deadline.map(|(due, _)| due)) => {
                    self.device.refuse(deadline.map_or(Reason::Silent, |(_, reason)| reason));
                }
            }
        }
    }

    /// Writes what the window has. Returns false if the cluster did not take it in time.
    async fn drain(&mut self) -> bool {
        let drained = timeout(DRAIN_LIMIT, async {
            loop {
                self.dispatch();
                self.inbox.keep(self.device.window.bytes());
                if self.device.window.oldest().is_none() {
                    break;
                }
                self.writing.progress(&mut self.device, &self.gateway).await;
            }
            // A successor waits only for this connection, which must therefore outlast earlier ones.
            let courier = self.writing.at_hand.as_mut();
            if let Some(predecessor) = courier.and_then(|courier| courier.predecessor.take()) {
                predecessor.await.ok();
            }
        });
        let is_drained = drained.await.is_ok() || self.device.window.oldest().is_none();
        if !is_drained {
            self.writing.away.iter().for_each(JoinHandle::abort);
            log_limited!(warn, "", peer = %self.peer,
                "gave up the will or unacknowledged messages of an MQTT connection that has ended");
        }
        is_drained
    }

    /// Sends the courier off with what may be written, and reports refusals.
    fn dispatch(&mut self) {
        for refusal in std::mem::take(&mut self.device.refusals) {
            self.gateway.note(refusal, self.peer, &self.client_id);
        }
        let Some(mut courier) = self.writing.at_hand.take() else { return };
        if !self.device.window.has_sent() {
            courier.writer = None;
        }
        match self.device.window.take_writes(self.gateway.now()) {
            Some(writes) => {
                let tasks = &self.gateway.logins.host.tasks;
                self.writing.away = Some(tasks.spawn(courier.carry(writes)));
            }
            None => self.writing.at_hand = Some(courier),
        }
    }
}

impl Writing {
    /// Waits for outcomes, for the courier, or for the time of a retry. Cancelling loses nothing.
    async fn progress(&mut self, device: &mut Device, gateway: &Gateway) {
        let retry_at = device.window.retry_at().filter(|_| self.at_hand.is_some());
        let returned = async {
            match &mut self.away {
                Some(task) => task.await,
                None => pending().await,
            }
        };
        tokio::select! {
            biased;
            courier = returned => {
                self.away = None;
                self.at_hand = courier.ok();
                if self.at_hand.is_none() {
                    device.refuse(Reason::Unavailable);
                }
            }
            Some((serial, outcome)) = self.outcomes.recv() => {
                device.note(serial, outcome, gateway.now());
            }
            () = until(retry_at) => {}
        }
        // A failure must be known before the courier leaves again.
        while let Ok((serial, outcome)) = self.outcomes.try_recv() {
            device.note(serial, outcome, gateway.now());
        }
    }
}

async fn until(due: Option<Instant>) {
    match due {
        Some(due) => sleep_until(due).await,
        None => pending().await,
    }
}
