//! Splits the bytes of a connection into frames. A frame is four bytes of length, and its content.
//!
//! An idle connection holds no buffer: bytes are read into a buffer of the thread and copied to their
//! frame. The rest of a large frame is read into its own memory directly. Each frame is a separate
//! allocation, so that a small batch in a log's memory does not keep other requests in memory.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::future::poll_fn;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Poll, ready};

use bytes::{BufMut, BytesMut};
use futures::FutureExt;
use millrace_host::{BoxStream, Budget, Reservation};
use millrace_model::limits::{
    BUSY_BYTES, FRAME_RESERVE_BYTES, READ_AHEAD_BYTES, READ_AHEAD_REQUESTS, REFUSED_HEADER_BYTES,
};
use tokio::io::{AsyncRead, AsyncReadExt, ReadBuf};

const SCRATCH_BYTES: usize = 64 * 1024;

/// A frame of which so much has arrived may reserve one part in `FREE_MEMORY_PARTS` of the free
/// memory for requests: 4 MiB by default.
const UNDER_WAY_BYTES: usize = 16 * 1024;
const FREE_MEMORY_PARTS: usize = 256;

thread_local! {
    static SCRATCH: RefCell<Vec<u8>> = RefCell::new(vec![0; SCRATCH_BYTES]);
}

/// One request without its length. The reservation is held until it is answered.
pub struct Frame {
    /// Header and body.
    pub bytes: BytesMut,
    /// The frame's share of the request memory.
    pub reservation: Reservation,
}

/// Why no further frame can be read.
#[derive(Debug, thiserror::Error)]
pub enum FrameError {
    /// The length is negative or above the limit.
    #[error("frame length {length} is not within 0 to {limit}")]
    Length {
        /// The length as the client sent it.
        length: i32,
        /// `socket.request.max.bytes`.
        limit: usize,
        /// The beginning of the frame, from its length on, as far as it was received.
        start: Vec<u8>,
    },
    /// The socket failed.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// What a connection receives. It tells a stalled client from one that the broker makes wait.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Reading {
    /// Nothing, or a frame that needs no room.
    #[default]
    Little,
    /// The large frame with this number, of which so many bytes have arrived.
    LargeFrame(u64, usize),
    /// A frame that waits for room.
    Blocked,
}

/// Frames that were received and not taken yet, and the one that is being received.
pub struct FrameReader {
    memory: Arc<Budget>,
    max_frame_bytes: usize,
    /// A frame of up to this size needs no room.
    own_bytes: usize,
    length: [u8; 4],
    length_received: usize,
    body: Option<PartialFrame>,
    begun_frames: u64,
    ready: VecDeque<Frame>,
    /// How many of the first frames in `ready` were previewed.
    previewed: usize,
    /// The error of a read ahead. The next read reports it, so the frames before it are served.
    failure: Option<FrameError>,
    /// See [`FrameReader::take_received_bytes`].
    received_bytes: usize,
}

struct PartialFrame {
    frame: Frame,
    expected: usize,
    /// Whether it has all the room that it gets.
    is_admitted: bool,
}

impl PartialFrame {
    fn missing(&self) -> usize {
        self.expected - self.frame.bytes.len()
    }

    /// Makes room for the next bytes, of which `arrived` are there: for the whole of a small frame,
    /// else for as many bytes as have been received already. While memory is plentiful, a frame that
    /// is well under way gets more, so that it need not be copied as it grows.
    fn reserve(&mut self, arrived: usize, own_bytes: usize, memory: &Budget) {
        let bytes = &mut self.frame.bytes;
        if bytes.len() == bytes.capacity() {
            let is_short = memory.is_short();
            let least = if is_short { arrived.max(own_bytes) } else { FRAME_RESERVE_BYTES };
            let mut more = bytes.len().max(least);
            if bytes.len() + arrived >= UNDER_WAY_BYTES && !is_short {
                more = more.max(memory.free() / FREE_MEMORY_PARTS);
            }
            let mut larger = BytesMut::with_capacity(self.expected.min(bytes.len() + more));
            larger.extend_from_slice(bytes);
            *bytes = larger;
            let capacity = bytes.capacity();
            if !self.is_admitted && !self.frame.reservation.try_grow_to(capacity) {
                let least = self.frame.reservation.amount() + SCRATCH_BYTES;
                self.frame.reservation.grow_to(self.fair_part(memory).max(least).min(capacity));
            }
        }
    }

    /// What a frame is charged that is larger than the free memory. It leaves room for other clients.
    fn fair_part(&self, memory: &Budget) -> usize {
        self.frame.reservation.amount() + memory.free() / 4 * 3
    }

    /// Takes room for the whole frame. One that does not fit passes while the others hold little.
    fn admit(&mut self, memory: &Budget) -> bool {
        let fits = self.expected.saturating_sub(self.frame.reservation.amount()) <= memory.free();
        let part = self.fair_part(memory);
        self.is_admitted = self.frame.reservation.admit_to(self.expected);
        if self.is_admitted && !fits {
            self.frame.reservation.shrink_to(part);
        }
        self.is_admitted
    }
}

impl FrameReader {
    /// A reader that refuses frames above `max_frame_bytes`.
    pub fn new(max_frame_bytes: usize, own_bytes: usize, memory: Arc<Budget>) -> FrameReader {
        FrameReader {
            memory,
            max_frame_bytes,
            own_bytes,
            length: [0; 4],
            length_received: 0,
            body: None,
            begun_frames: 0,
            ready: VecDeque::new(),
            previewed: 0,
            failure: None,
            received_bytes: 0,
        }
    }

    /// The next whole frame.
    pub fn next_frame(&mut self) -> Option<Frame> {
        self.previewed = self.previewed.saturating_sub(1);
        self.ready.pop_front()
    }

    /// Reads what has arrived, without waiting, up to the limits for that. Returns the whole frames that no
    /// earlier call has returned. They still wait to be taken.
    pub fn read_ahead(&mut self, stream: &mut BoxStream) -> impl Iterator<Item = &[u8]> + use<'_> {
        while self.may_read_ahead() {
            match self.fill(stream).now_or_never() {
                Some(Ok(true)) => {}
                Some(Ok(false)) | None => break,
                Some(Err(error)) => self.failure = Some(error),
            }
        }
        let first = std::mem::replace(&mut self.previewed, self.ready.len());
        self.ready.range(first..).map(|frame| &frame.bytes[..])
    }

    fn may_read_ahead(&self) -> bool {
        let sizes = self.ready.iter().map(|frame| frame.bytes.len());
        self.failure.is_none()
            && !self.memory.is_short()
            && self.ready.len() < READ_AHEAD_REQUESTS
            && sizes.sum::<usize>() + self.expected_bytes() < READ_AHEAD_BYTES
    }

    /// How many whole frames wait.
    pub fn whole_frames(&self) -> usize {
        self.ready.len()
    }

    /// How many bytes were read from the stream since the last call.
    pub fn take_received_bytes(&mut self) -> usize {
        std::mem::take(&mut self.received_bytes)
    }

    /// Whether a frame has begun and is not whole yet.
    pub fn is_within_frame(&self) -> bool {
        self.length_received > 0
    }

    /// The length of the frame that is being received, or 0 while it is not known.
    pub fn expected_bytes(&self) -> usize {
        self.body.as_ref().map_or(0, |body| body.expected)
    }

    /// What the reader does, unless it waits for room.
    pub fn reading(&self) -> Reading {
        match &self.body {
            Some(body) if body.expected > self.own_bytes => {
                Reading::LargeFrame(self.begun_frames, body.frame.bytes.len())
            }
            _ => Reading::Little,
        }
    }

    /// Whether the next bytes may be read. While memory is short, a large frame needs room for all that it
    /// lacks. Otherwise begun frames could fill the budget, and none of them could end.
    pub fn make_room(&mut self) -> bool {
        match &mut self.body {
            Some(body) if body.expected > self.own_bytes => {
                body.is_admitted || !self.memory.is_short() || body.admit(&self.memory)
            }
            Some(_) => true,
            None => self.memory.used() <= self.own_bytes || self.memory.free() > 0,
        }
    }

    /// Reads once; false at the end of the stream. Cancelling loses nothing.
    pub async fn fill(&mut self, stream: &mut BoxStream) -> Result<bool, FrameError> {
        if let Some(error) = self.failure.take() {
            return Err(error);
        }
        if let Some(body) = &mut self.body
            && body.missing() >= SCRATCH_BYTES
        {
            body.reserve(0, self.own_bytes, &self.memory);
            let room = body.missing().min(BUSY_BYTES);
            let read = stream.read_buf(&mut (&mut body.frame.bytes).limit(room)).await?;
            self.received_bytes += read;
            self.complete_body();
            return Ok(read > 0);
        }
        poll_fn(|cx| {
            SCRATCH.with_borrow_mut(|scratch| {
                // The budget may have run short while this connection was idle.
                let most = if self.memory.is_short() { self.own_bytes } else { SCRATCH_BYTES };
                let mut buffer = ReadBuf::new(&mut scratch[..most]);
                ready!(Pin::new(&mut *stream).poll_read(cx, &mut buffer))?;
                let received = buffer.filled();
                self.received_bytes += received.len();
                Poll::Ready(self.feed(received).map(|()| !received.is_empty()))
            })
        })
        .await
    }

    /// Adds bytes of the stream, in their order.
    pub fn feed(&mut self, mut received: &[u8]) -> Result<(), FrameError> {
        while !received.is_empty() {
            match &mut self.body {
                None => {
                    let take = (4 - self.length_received).min(received.len());
                    self.length[self.length_received..][..take].copy_from_slice(&received[..take]);
                    self.length_received += take;
                    received = &received[take..];
                    if self.length_received == 4 {
                        self.begin_body(received)?;
                    }
                }
                Some(body) => {
                    body.reserve(received.len(), self.own_bytes, &self.memory);
                    let room = body.frame.bytes.capacity() - body.frame.bytes.len();
                    let take = body.missing().min(room).min(received.len());
                    body.frame.bytes.extend_from_slice(&received[..take]);
                    received = &received[take..];
                    self.complete_body();
                }
            }
        }
        Ok(())
    }

    /// Begins the frame whose length was just read. `following` are the bytes that were received
    /// behind the length.
    fn begin_body(&mut self, following: &[u8]) -> Result<(), FrameError> {
        let length = i32::from_be_bytes(self.length);
        let limit = self.max_frame_bytes;
        let Some(expected) = usize::try_from(length).ok().filter(|expected| *expected <= limit)
        else {
            let start = self.length.iter().chain(following).take(REFUSED_HEADER_BYTES);
            return Err(FrameError::Length { length, limit, start: start.copied().collect() });
        };
        let reservation = Reservation::empty(&self.memory);
        let frame = Frame { bytes: BytesMut::new(), reservation };
        self.begun_frames += 1;
        self.body = Some(PartialFrame { frame, expected, is_admitted: false });
        self.complete_body();
        Ok(())
    }

    fn complete_body(&mut self) {
        if let Some(body) = self.body.take_if(|body| body.missing() == 0) {
            self.length_received = 0;
            self.ready.push_back(body.frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::limits::OWN_BYTES;

    use super::*;

    fn reader(limit: usize) -> FrameReader {
        FrameReader::new(limit, OWN_BYTES, Budget::new(usize::MAX))
    }

    fn framed(body: &[u8]) -> Vec<u8> {
        let mut frame = u32::try_from(body.len()).unwrap().to_be_bytes().to_vec();
        frame.extend_from_slice(body);
        frame
    }

    #[test]
    fn frames_are_found_however_the_bytes_come() {
        let bodies: Vec<Vec<u8>> = [0, 1, 5, 700, 300_000]
            .iter()
            .map(|len| (0..*len).map(|n: u32| n as u8).collect())
            .collect();
        let stream: Vec<u8> = bodies.iter().flat_map(|body| framed(body)).collect();
        for piece in [1, 3, 4, 5, 1000, stream.len()] {
            let mut reader = reader(1 << 20);
            for chunk in stream.chunks(piece) {
                reader.feed(chunk).unwrap();
            }
            for body in &bodies {
                assert_eq!(reader.next_frame().unwrap().bytes, body[..], "pieces of {piece}");
            }
            assert!(reader.next_frame().is_none() && !reader.is_within_frame());
        }
    }

    #[test]
    fn a_hostile_length_is_refused_before_anything_is_allocated() {
        for length in [i32::MAX, -1, i32::MIN, 1025] {
            let mut reader = reader(1024);
            let refused = reader.feed(&length.to_be_bytes());
            assert!(matches!(refused, Err(FrameError::Length { .. })));
        }
    }

    #[test]
    fn a_claimed_length_costs_only_what_has_come() {
        let memory = Budget::new(usize::MAX);
        let mut reader = FrameReader::new(100 << 20, OWN_BYTES, memory.clone());
        reader.feed(&(100i32 << 20).to_be_bytes()).unwrap();
        assert_eq!(memory.used(), 0);
        reader.feed(&[1; 10]).unwrap();
        assert!(memory.used() <= 2 * FRAME_RESERVE_BYTES);
        drop(reader);
        assert_eq!(memory.used(), 0);
    }

    #[test]
    fn a_frame_under_way_is_allocated_once_only_while_memory_is_plentiful() {
        let frame = framed(&vec![1; 3 << 20]);
        for (budget, reserved) in [(1 << 30, 3 << 20), (16 << 20, FRAME_RESERVE_BYTES)] {
            let memory = Budget::new(budget);
            let mut reader = FrameReader::new(100 << 20, OWN_BYTES, memory.clone());
            reader.feed(&frame[..SCRATCH_BYTES]).unwrap();
            assert_eq!(memory.used(), reserved);
            reader.feed(&frame[SCRATCH_BYTES..]).unwrap();
            assert_eq!(memory.used(), 3 << 20);
        }
    }

    #[test]
    fn an_oversized_frame_passes_and_leaves_room_for_others() {
        let memory = Budget::new(8 << 20);
        let begin = |length: i32| {
            let mut reader = FrameReader::new(usize::MAX, OWN_BYTES, memory.clone());
            reader.feed(&length.to_be_bytes()).unwrap();
            reader
        };
        let mut oversized = begin(100 << 20);
        for _ in 0..2_000 {
            assert!(oversized.make_room());
            oversized.feed(&[0; 10_000]).unwrap();
        }
        assert!(begin(100_000).make_room() && !begin(100 << 20).make_room());
    }

    #[tokio::test]
    async fn large_frames_are_read_from_the_stream() {
        use tokio::io::AsyncWriteExt;
        let body: Vec<u8> = (0..1_000_000u32).map(|n| (n / 7) as u8).collect();
        let network = millrace_host::network::RealNetwork;
        let mut listener = millrace_host::Network::listen(&network, "127.0.0.1", 0).await.unwrap();
        let port = listener.local_address().unwrap().port();
        let sent = [framed(&body), framed(b"after")].concat();
        let client = tokio::spawn(async move {
            let mut stream =
                millrace_host::Network::connect(&network, "127.0.0.1", port).await.unwrap();
            stream.write_all(&sent).await.unwrap();
        });
        let mut stream = listener.accept().await.unwrap();
        let mut reader = reader(1 << 20);
        while reader.fill(&mut stream).await.unwrap() {}
        assert_eq!(reader.next_frame().unwrap().bytes, body[..]);
        assert_eq!(reader.next_frame().unwrap().bytes, b"after"[..]);
        client.await.unwrap();
    }
}
