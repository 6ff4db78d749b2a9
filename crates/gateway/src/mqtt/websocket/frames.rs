//! The binary frames of a WebSocket as a stream of bytes (RFC 6455, section 5).
//!
//! No frame is gathered: its bytes go straight into the reader's buffer, which the gateway's budget
//! covers. A library would hold each whole frame outside that budget, even before the login.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use millrace_host::BoxStream;
use millrace_host::network::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::mqtt::limits::OUTPUT_BYTES;

/// The first bytes of frames. A fragment lacks the bit `FINAL`.
const FINAL: u8 = 0x80;
const CONTINUATION: u8 = 0x80;
const BINARY: u8 = 0x82;
const CLOSE: u8 = 0x88;
const PING: u8 = 0x89;
const PONG: u8 = 0x8A;

/// The longest payload whose length fits into the second byte, and the longest of a control frame.
const SHORT_BYTES: usize = 125;
const MASK_BYTES: usize = 4;
const NORMAL_CLOSURE: u16 = 1000;

/// See the module.
pub struct Frames {
    stream: BoxStream,
    /// The incomplete header of a data frame, or an incomplete control frame.
    head: Vec<u8>,
    /// What is left of the payload of a data frame.
    left_bytes: u64,
    /// It is rotated so that it begins at the next byte.
    mask: [u8; MASK_BYTES],
    unsent: Vec<u8>,
    /// Whether a pong may not have left yet. Further pings get none meanwhile.
    owes_flush: bool,
    has_sent_close: bool,
}

impl Frames {
    /// The server's side, after the handshake.
    pub fn new(stream: BoxStream) -> Frames {
        Frames {
            stream,
            head: Vec::new(),
            left_bytes: 0,
            mask: [0; MASK_BYTES],
            unsent: Vec::new(),
            owes_flush: false,
            has_sent_close: false,
        }
    }

    /// The whole length of `head`, as far as its bytes tell it.
    fn head_bytes(&self) -> io::Result<usize> {
        let [first, second, ..] = self.head[..] else { return Ok(2) };
        let is_masked = second & 0x80 != 0;
        let is_data = matches!(first | FINAL, CONTINUATION | BINARY);
        let further = match (is_masked, first, usize::from(second & 0x7F)) {
            (true, CLOSE | PING | PONG, length @ ..=SHORT_BYTES) => length,
            (true, _, ..=SHORT_BYTES) if is_data => 0,
            (true, _, 126) if is_data => 2,
            (true, _, _) if is_data => 8,
            _ => return Err(io::ErrorKind::InvalidData.into()),
        };
        Ok(2 + MASK_BYTES + further)
    }

    /// Reads up to the payload of a data frame. Returns false at the end of the stream.
    fn poll_payload(&mut self, context: &mut Context<'_>) -> Poll<io::Result<bool>> {
        while self.left_bytes == 0 {
            // A pong that waits for room must not keep the device from being heard.
            if self.owes_flush {
                let _ = Pin::new(&mut *self).poll_flush(context)?;
            }
            let missing = self.head_bytes()? - self.head.len();
            if missing > 0 {
                let mut bytes = [0; MASK_BYTES + SHORT_BYTES];
                let mut buffer = ReadBuf::new(&mut bytes[..missing]);
                ready!(Pin::new(&mut self.stream).poll_read(context, &mut buffer))?;
                if buffer.filled().is_empty() {
                    return Poll::Ready(Ok(false));
                }
                self.head.extend(buffer.filled());
            } else if self.head[0] == CLOSE {
                return Poll::Ready(Ok(false));
            } else {
                self.begin_frame();
            }
        }
        Poll::Ready(Ok(true))
    }

    fn begin_frame(&mut self) {
        let mut head = std::mem::take(&mut self.head);
        match head[0] {
            PING if !self.has_sent_close && !self.owes_flush => {
                let (mask, payload) = head[2..].split_at_mut(MASK_BYTES);
                unmask(payload, mask);
                self.queue(PONG, payload);
                self.owes_flush = true;
            }
            PING | PONG => {}
            _ => {
                let (length, mask) = head[2..].split_at(head.len() - 2 - MASK_BYTES);
                let long =
                    length.iter().map(|byte| u64::from(*byte)).reduce(|sum, byte| sum << 8 | byte);
                self.left_bytes = long.unwrap_or_else(|| u64::from(head[1] & 0x7F));
                self.mask.copy_from_slice(mask);
            }
        }
    }

    /// The payload has at most [`OUTPUT_BYTES`].
    fn queue(&mut self, first: u8, payload: &[u8]) {
        if payload.len() <= SHORT_BYTES {
            self.unsent.extend([first, payload.len() as u8]);
        } else {
            self.unsent.extend([first, 126]);
            self.unsent.extend((payload.len() as u16).to_be_bytes());
        }
        self.unsent.extend(payload);
    }

    fn poll_send(&mut self, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        while !self.unsent.is_empty() {
            match ready!(Pin::new(&mut self.stream).poll_write(context, &self.unsent))? {
                0 => return Poll::Ready(Err(io::ErrorKind::WriteZero.into())),
                sent => self.unsent = self.unsent[sent..].to_vec(),
            }
        }
        Poll::Ready(Ok(()))
    }
}

fn unmask(bytes: &mut [u8], mask: &mut [u8]) {
    bytes.iter_mut().zip(mask.iter().cycle()).for_each(|(byte, mask)| *byte ^= mask);
    mask.rotate_left(bytes.len() % MASK_BYTES);
}

impl AsyncRead for Frames {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !ready!(self.poll_payload(context))? {
            return Poll::Ready(Ok(()));
        }
        let most = self.left_bytes.min(buffer.remaining().min(OUTPUT_BYTES) as u64) as usize;
        let mut part = ReadBuf::new(buffer.initialize_unfilled_to(most));
        ready!(Pin::new(&mut self.stream).poll_read(context, &mut part))?;
        unmask(part.filled_mut(), &mut self.mask);
        let read = part.filled().len();
        self.left_bytes -= read as u64;
        buffer.advance(read);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for Frames {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        ready!(self.poll_send(context))?;
        let taken = bytes.len().min(OUTPUT_BYTES);
        self.queue(BINARY, &bytes[..taken]);
        Poll::Ready(Ok(taken))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        ready!(self.poll_send(context))?;
        ready!(Pin::new(&mut self.stream).poll_flush(context))?;
        self.owes_flush = false;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        if !std::mem::replace(&mut self.has_sent_close, true) {
            self.queue(CLOSE, &NORMAL_CLOSURE.to_be_bytes());
        }
        ready!(self.poll_send(context))?;
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

impl Stream for Frames {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.stream.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_address()
    }
}
