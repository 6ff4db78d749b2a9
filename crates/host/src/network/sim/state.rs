//! The state of the network: machines, links, connections and scheduled events.

mod handshake;
mod links;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::task::{Poll, Waker};
use std::time::Duration;

use bytes::{Buf, Bytes};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tokio::io::ReadBuf;

use super::LinkProperties;
use super::connection::{Connection, ConnectionId, Handshake, Segment, Side, copy_up_to};

/// Distinguishes machines.
pub(super) type MachineId = usize;

/// Bytes that one side may have sent and the other not read: the socket buffers of both kernels.
const SOCKET_BUFFER_BYTES: usize = 2 << 20;
/// Largest segment, as kernels hand it to a network card.
const SEGMENT_BYTES: usize = 64 * 1024;
/// Connections that may wait to be accepted.
const BACKLOG: usize = 1024;
/// The first pause before a segment is sent again, and the longest.
const RETRANSMIT_DELAY: Duration = Duration::from_millis(200);
const MAX_RETRANSMIT_DELAY: Duration = Duration::from_secs(2);
/// The first pause before a connection attempt is repeated, and the longest.
const SYN_RETRY_DELAY: Duration = Duration::from_secs(1);
const MAX_SYN_RETRY_DELAY: Duration = Duration::from_secs(4);
/// The delay until later segments reveal a lost one. Without later segments a timeout does.
const FAST_RETRANSMIT_DELAY: Duration = Duration::from_millis(5);

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NetworkEvent {
    /// The next segment from `sender` arrives.
    Segment(ConnectionId, u8, u32),
    /// Segments that were held up are sent again.
    Retransmit(ConnectionId, u8, u32),
    /// The first message of a handshake arrives; `attempt` counts the earlier ones.
    Syn(ConnectionId, u32),
    /// The answer to a `Syn` arrives.
    SynReply(ConnectionId, bool),
    /// No answer arrived in time.
    RetrySyn(ConnectionId, u32),
    /// One side learns that the connection is broken.
    Reset(ConnectionId, u8),
}

struct Machine {
    name: String,
    powered: bool,
    next_port: u16,
}

struct LinkState {
    link: LinkProperties,
    busy_until: Duration,
}

#[derive(Default)]
struct AcceptQueue {
    waiting: VecDeque<ConnectionId>,
    accept_waker: Option<Waker>,
}

pub(super) struct NetworkState {
    now: Duration,
    rng: StdRng,
    machines: Vec<Machine>,
    links: BTreeMap<(MachineId, MachineId), LinkState>,
    listeners: BTreeMap<SocketAddr, AcceptQueue>,
    connections: BTreeMap<ConnectionId, Connection>,
    next_id: ConnectionId,
    events: BinaryHeap<Reverse<(Duration, u64, NetworkEvent)>>,
    next_event_id: u64,
    wakers: Vec<Waker>,
    digest: u64,
    delivered_segments: u64,
}

impl NetworkState {
    pub(super) fn new(seed: u64) -> NetworkState {
        NetworkState {
            now: Duration::ZERO,
            rng: StdRng::seed_from_u64(seed),
            machines: Vec::new(),
            links: BTreeMap::new(),
            listeners: BTreeMap::new(),
            connections: BTreeMap::new(),
            next_id: 0,
            events: BinaryHeap::new(),
            next_event_id: 0,
            wakers: Vec::new(),
            digest: 0,
            delivered_segments: 0,
        }
    }

    pub(super) fn take_wakers(&mut self) -> Vec<Waker> {
        std::mem::take(&mut self.wakers)
    }

    pub(super) fn digest(&self) -> u64 {
        self.digest
    }

    pub(super) fn delivered_segments(&self) -> u64 {
        self.delivered_segments
    }

    pub(super) fn connection_count(&self) -> usize {
        self.connections.len()
    }

    pub(super) fn is_retransmitting(&self) -> bool {
        let endpoints = self.connections.values().flat_map(|c| &c.endpoints);
        let mut send_buffers = endpoints.map(|endpoint| &endpoint.send_buffer);
        send_buffers.any(|send_buffer| {
            send_buffer.retransmit_delay.is_some() && !send_buffer.queue.is_empty()
        })
    }

    fn fold_into_digest(&mut self, what: u64) {
        self.digest = (self.digest.rotate_left(5) ^ what).wrapping_mul(0x517c_c1b7_2722_0a95);
    }

    fn fold_bytes_into_digest(&mut self, bytes: &[u8]) {
        self.fold_into_digest(bytes.len() as u64);
        let (words, rest) = bytes.as_chunks::<8>();
        for word in words {
            self.fold_into_digest(u64::from_le_bytes(*word));
        }
        let mut last = [0; 8];
        last[..rest.len()].copy_from_slice(rest);
        self.fold_into_digest(u64::from_le_bytes(last));
    }

    fn schedule(&mut self, at: Duration, event: NetworkEvent) {
        self.next_event_id += 1;
        self.events.push(Reverse((at, self.next_event_id, event)));
    }

    pub(super) fn advance(&mut self, to: Duration) {
        while let Some(Reverse((at, _, event))) = self.events.peek().copied() {
            if at > to {
                break;
            }
            self.events.pop();
            self.now = self.now.max(at);
            match event {
                NetworkEvent::Segment(id, side, generation) => {
                    self.receive_segment(id, side_from_index(side), generation)
                }
                NetworkEvent::Retransmit(id, side, generation) => {
                    self.retransmit(id, side_from_index(side), generation)
                }
                NetworkEvent::Syn(id, attempt) => self.receive_syn(id, attempt),
                NetworkEvent::SynReply(id, accepted) => self.receive_syn_reply(id, accepted),
                NetworkEvent::RetrySyn(id, attempt) => self.retry_syn(id, attempt),
                NetworkEvent::Reset(id, side) => self.receive_reset(id, side_from_index(side)),
            }
        }
        self.now = self.now.max(to);
    }

    pub(super) fn poll_read(
        &mut self,
        id: ConnectionId,
        side: Side,
        buf: &mut ReadBuf<'_>,
        waker: &Waker,
    ) -> Poll<io::Result<()>> {
        let Some([a, b]) = self.endpoint_machines(id) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let (own, peers) = if side == Side::Client { (a, b) } else { (b, a) };
        let acks_blocked = self.is_cut(own, peers);
        let connection = self.connections.get_mut(&id).expect("it was just found");
        let endpoint = connection.endpoint(side);
        if endpoint.reset {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        }
        let mut read = 0;
        while let Some(first) = endpoint.receive_buffer.front_mut() {
            let fits = first.len().min(buf.remaining());
            buf.put_slice(&first[..fits]);
            read += fits;
            first.advance(fits);
            if !first.is_empty() {
                break;
            }
            endpoint.receive_buffer.pop_front();
        }
        if read == 0 && !endpoint.fin_received && buf.remaining() > 0 {
            endpoint.read_waker = Some(waker.clone());
            return Poll::Pending;
        }
        let sender = connection.endpoint(side.other());
        if acks_blocked {
            sender.send_buffer.unacked_bytes += read;
        } else {
            sender.send_buffer.unread_bytes -=
                (read + sender.send_buffer.unacked_bytes).min(sender.send_buffer.unread_bytes);
            sender.send_buffer.unacked_bytes = 0;
            if read > 0 {
                self.wakers.extend(sender.write_waker.take());
            }
        }
        Poll::Ready(Ok(()))
    }

    pub(super) fn poll_write(
        &mut self,
        id: ConnectionId,
        side: Side,
        bufs: &[io::IoSlice<'_>],
        waker: &Waker,
    ) -> Poll<io::Result<usize>> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Poll::Ready(Err(io::ErrorKind::ConnectionReset.into()));
        };
        let endpoint = connection.endpoint(side);
        if endpoint.reset || endpoint.fin_sent {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        if bufs.iter().all(|buf| buf.is_empty()) {
            return Poll::Ready(Ok(0));
        }
        let room = SOCKET_BUFFER_BYTES
            .saturating_sub(endpoint.send_buffer.unread_bytes)
            .min(SEGMENT_BYTES);
        if room == 0 {
            endpoint.write_waker = Some(waker.clone());
            return Poll::Pending;
        }
        let bytes = Bytes::from(copy_up_to(bufs, room));
        let written = bytes.len();
        endpoint.send_buffer.unread_bytes += written;
        self.fold_into_digest(id * 2 + side as u64);
        self.fold_bytes_into_digest(&bytes);
        self.send(id, side, Segment::Data(bytes));
        Poll::Ready(Ok(written))
    }

    pub(super) fn shutdown(&mut self, id: ConnectionId, side: Side) -> io::Result<()> {
        let Some(connection) = self.connections.get_mut(&id) else {
            return Ok(());
        };
        let endpoint = connection.endpoint(side);
        if endpoint.reset || endpoint.fin_sent {
            return Ok(());
        }
        endpoint.fin_sent = true;
        self.send(id, side, Segment::Fin);
        Ok(())
    }

    /// The process closes its side.
    pub(super) fn close(&mut self, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let endpoint = connection.endpoint(side);
        if !endpoint.closed {
            endpoint.closed = true;
            let unread = !endpoint.receive_buffer.is_empty();
            endpoint.receive_buffer.clear();
            let reset = endpoint.reset;
            if matches!(connection.handshake, Handshake::Pending) && side == Side::Client {
                // The listening side notices at once if the reset reaches it, otherwise when it sends.
                self.schedule(self.now, NetworkEvent::Reset(id, Side::Server as u8));
            } else if unread && !reset {
                self.send_reset(id, side.other());
            } else if !reset {
                let _ = self.shutdown(id, side);
            }
        }
        self.clean_up(id);
    }

    fn clean_up(&mut self, id: ConnectionId) {
        let was_refused =
            |c: &Connection| c.endpoints[0].closed && matches!(c.handshake, Handshake::Refused);
        let connection = self.connections.get(&id);
        if connection.is_some_and(|c| c.is_closed() || was_refused(c)) {
            self.connections.remove(&id);
        }
    }

    fn send(&mut self, id: ConnectionId, side: Side, segment: Segment) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        let send_buffer = &mut connection.endpoint(side).send_buffer;
        send_buffer.queue.push_back(segment);
        // Later segments wait behind one that is held up.
        if send_buffer.in_flight + 1 == send_buffer.queue.len() {
            self.send_queued(id, side);
        }
    }

    /// Sends all waiting segments.
    fn send_queued(&mut self, id: ConnectionId, side: Side) {
        let Some([a, b]) = self.endpoint_machines(id) else {
            return;
        };
        let (from, to) = if side == Side::Client { (a, b) } else { (b, a) };
        loop {
            let send_buffer = &mut self.send_buffer(id, side);
            let generation = send_buffer.generation;
            let Some(next) = send_buffer.queue.get(send_buffer.in_flight) else {
                return;
            };
            let bytes = match next {
                Segment::Data(bytes) => bytes.len(),
                Segment::Fin => 0,
            };
            let arrival = self.arrival_time(from, to, bytes);
            let cut = self.is_cut(from, to);
            let send_buffer = self.send_buffer(id, side);
            let Some(mut at) = arrival else {
                let is_first = send_buffer.in_flight == 0;
                let pause = match send_buffer.retransmit_delay {
                    None if !is_first && !cut => FAST_RETRANSMIT_DELAY,
                    None => RETRANSMIT_DELAY,
                    Some(pause) => (pause * 2).min(MAX_RETRANSMIT_DELAY),
                };
                send_buffer.retransmit_delay = Some(pause);
                let again = self.now + pause;
                return self.schedule(again, NetworkEvent::Retransmit(id, side as u8, generation));
            };
            at = at.max(send_buffer.last_arrival);
            send_buffer.last_arrival = at;
            send_buffer.in_flight += 1;
            send_buffer.retransmit_delay = None;
            self.schedule(at, NetworkEvent::Segment(id, side as u8, generation));
        }
    }

    fn send_buffer(&mut self, id: ConnectionId, side: Side) -> &mut super::connection::SendBuffer {
        let connection = self.connections.get_mut(&id);
        &mut connection.expect("callers looked").endpoint(side).send_buffer
    }

    fn retransmit(&mut self, id: ConnectionId, side: Side, generation: u32) {
        let connection = self.connections.get_mut(&id);
        if connection.is_some_and(|c| c.endpoint(side).send_buffer.generation == generation) {
            self.send_queued(id, side);
        }
    }

    /// A segment from `sender` arrives.
    fn receive_segment(&mut self, id: ConnectionId, sender: Side, generation: u32) {
        let Some([a, b]) = self.endpoint_machines(id) else {
            return;
        };
        let (from, to) = if sender == Side::Client { (a, b) } else { (b, a) };
        if self.send_buffer(id, sender).generation != generation {
            return;
        }
        if self.is_cut(from, to) {
            // The link is cut, so this segment and all segments behind it are lost.
            let send_buffer = self.send_buffer(id, sender);
            send_buffer.in_flight = 0;
            send_buffer.generation += 1;
            send_buffer.last_arrival = Duration::ZERO;
            return self.send_queued(id, sender);
        }
        let send_buffer = self.send_buffer(id, sender);
        send_buffer.in_flight -= 1;
        let segment = send_buffer.queue.pop_front().expect("what was on its way is queued");
        self.delivered_segments += 1;
        let connection = self.connections.get_mut(&id).expect("it was just found");
        let receiver = connection.endpoint(sender.other());
        match segment {
            Segment::Data(_) if receiver.closed || receiver.reset => self.send_reset(id, sender),
            Segment::Data(bytes) => {
                receiver.receive_buffer.push_back(bytes);
                self.wakers.extend(receiver.read_waker.take());
            }
            Segment::Fin => {
                receiver.fin_received = true;
                self.wakers.extend(receiver.read_waker.take());
            }
        }
        self.clean_up(id);
    }

    /// Marks the connection as broken for one side.
    fn send_reset(&mut self, id: ConnectionId, side: Side) {
        let Some([a, b]) = self.endpoint_machines(id) else {
            return;
        };
        let (from, to) = if side == Side::Client { (b, a) } else { (a, b) };
        match self.arrival_time(from, to, 0) {
            Some(at) => self.schedule(at, NetworkEvent::Reset(id, side as u8)),
            // The reset is lost. The side's next send provokes another.
            None => {
                let send_buffer = self.send_buffer(id, side);
                send_buffer.queue.push_front(Segment::Data(Bytes::new()));
                send_buffer.in_flight = 0;
                send_buffer.generation += 1;
                let generation = send_buffer.generation;
                let again = self.now + RETRANSMIT_DELAY;
                self.schedule(again, NetworkEvent::Retransmit(id, side as u8, generation));
            }
        }
    }

    fn receive_reset(&mut self, id: ConnectionId, side: Side) {
        let Some(connection) = self.connections.get_mut(&id) else {
            return;
        };
        connection.endpoint(side).mark_reset(&mut self.wakers);
        if side == Side::Server && !connection.accepted {
            // A closed connection needs no accept.
            let at = connection.endpoint(side).address;
            connection.endpoint(side).closed = true;
            if let Some(queue) = self.listeners.get_mut(&at) {
                queue.waiting.retain(|waiting| *waiting != id);
            }
        }
        self.clean_up(id);
    }
}

fn side_from_index(number: u8) -> Side {
    match number {
        0 => Side::Client,
        _ => Side::Server,
    }
}

fn address(machine: MachineId, port: u16) -> SocketAddr {
    let low = u8::try_from(machine + 1).unwrap_or(u8::MAX);
    SocketAddr::from((Ipv4Addr::new(10, 0, 0, low), port))
}

fn machine_at(address: SocketAddr) -> MachineId {
    match address {
        SocketAddr::V4(v4) => usize::from(v4.ip().octets()[3]) - 1,
        SocketAddr::V6(_) => usize::MAX,
    }
}
