//! One simulated connection: the buffers of both sides and the segments in flight.

use std::collections::VecDeque;
use std::io;
use std::net::SocketAddr;
use std::task::Waker;
use std::time::Duration;

use bytes::Bytes;

use super::state::MachineId;

/// Distinguishes the connections of a simulation.
pub(super) type ConnectionId = u64;

/// An end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Side {
    /// The end that connected.
    Client = 0,
    /// The end that accepted.
    Server = 1,
}

impl Side {
    pub(super) fn other(self) -> Side {
        match self {
            Side::Client => Side::Server,
            Side::Server => Side::Client,
        }
    }
}

/// The state of the handshake.
#[derive(Debug)]
pub(super) enum Handshake {
    /// The dialer still waits for an answer.
    Pending,
    /// The connection is established.
    Connected,
    /// The port has no listener.
    Refused,
}

#[derive(Clone, Debug)]
pub(super) enum Segment {
    /// Bytes of the stream.
    Data(Bytes),
    /// The stream ends here.
    Fin,
}

/// One side of a connection.
pub(super) struct Endpoint {
    pub(super) machine: MachineId,
    pub(super) address: SocketAddr,
    /// Bytes that have arrived and are not read yet.
    pub(super) receive_buffer: VecDeque<Bytes>,
    pub(super) read_waker: Option<Waker>,
    pub(super) write_waker: Option<Waker>,
    /// The peer has ended its stream.
    pub(super) fin_received: bool,
    /// The peer or the network reset the connection.
    pub(super) reset: bool,
    /// The process closed it, or its machine lost power.
    pub(super) closed: bool,
    /// This side has ended its stream.
    pub(super) fin_sent: bool,
    /// Segments from this side that have not arrived yet.
    pub(super) send_buffer: SendBuffer,
}

/// One direction of a connection.
#[derive(Default)]
pub(super) struct SendBuffer {
    /// Segments that have not arrived yet, in order.
    pub(super) queue: VecDeque<Segment>,
    /// How many segments at the front of `queue` are in flight. The rest wait to be sent again.
    pub(super) in_flight: usize,
    /// Raised when all segments in flight are lost: arrivals of older rounds are ignored.
    pub(super) generation: u32,
    /// The arrival time of the last segment in flight. Later segments do not overtake it.
    pub(super) last_arrival: Duration,
    /// The pause before segments are sent again.
    pub(super) retransmit_delay: Option<Duration>,
    /// Bytes sent that the receiving process has not read.
    pub(super) unread_bytes: usize,
    /// Bytes read whose acknowledgement is held up by a cut link.
    pub(super) unacked_bytes: usize,
}

impl Endpoint {
    pub(super) fn new(machine: MachineId, address: SocketAddr) -> Endpoint {
        Endpoint {
            machine,
            address,
            receive_buffer: VecDeque::new(),
            read_waker: None,
            write_waker: None,
            fin_received: false,
            reset: false,
            closed: false,
            fin_sent: false,
            send_buffer: SendBuffer::default(),
        }
    }

    /// Wakers of this side's readers and writers.
    pub(super) fn take_wakers(&mut self, into: &mut Vec<Waker>) {
        into.extend(self.read_waker.take());
        into.extend(self.write_waker.take());
    }

    /// This side sees a reset.
    pub(super) fn mark_reset(&mut self, wakers: &mut Vec<Waker>) {
        self.reset = true;
        self.receive_buffer.clear();
        self.send_buffer.discard();
        self.take_wakers(wakers);
    }
}

impl SendBuffer {
    /// No more bytes will arrive.
    pub(super) fn discard(&mut self) {
        self.queue.clear();
        self.in_flight = 0;
        self.generation += 1;
        self.unread_bytes = 0;
    }
}

pub(super) struct Connection {
    pub(super) endpoints: [Endpoint; 2],
    pub(super) handshake: Handshake,
    /// Whether the listening process has accepted it.
    pub(super) accepted: bool,
}

impl Connection {
    pub(super) fn endpoint(&mut self, side: Side) -> &mut Endpoint {
        &mut self.endpoints[side as usize]
    }

    /// Whether both sides are done with it, so that it can be removed.
    pub(super) fn is_closed(&self) -> bool {
        let over = |endpoint: &Endpoint| {
            endpoint.closed && (endpoint.reset || endpoint.send_buffer.queue.is_empty())
        };
        self.endpoints.iter().all(over)
    }
}

/// Copies as many bytes as fit.
pub(super) fn copy_up_to(bufs: &[io::IoSlice<'_>], room: usize) -> Vec<u8> {
    let total: usize = bufs.iter().map(|buf| buf.len()).sum();
    let mut bytes = Vec::with_capacity(total.min(room));
    for buf in bufs {
        let left = room - bytes.len();
        bytes.extend_from_slice(&buf[..buf.len().min(left)]);
    }
    bytes
}
