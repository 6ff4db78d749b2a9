//! The bytes of an encrypted connection.
//!
//! rustls reads 4 KiB at a time, and decrypts one record of 16 KiB at a time. [`ReadAhead`] below it
//! and [`TlsStream`] above it turn that into large reads. Writes need no help: rustls gathers the
//! caller's slices into records, and hands all records to the socket in one call.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use millrace_model::limits::TLS_BUFFER_BYTES;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, ReadBuf};

use super::error::explain;
use crate::network::{BoxStream, Stream};

/// An encrypted connection after its handshake.
pub(super) struct TlsStream {
    inner: tokio_rustls::TlsStream<ReadAhead>,
    /// An error that came after some bytes. The next read returns it.
    failure: Option<io::Error>,
}

impl TlsStream {
    pub fn new(inner: tokio_rustls::TlsStream<ReadAhead>) -> TlsStream {
        TlsStream { inner, failure: None }
    }

    fn socket(&self) -> &ReadAhead {
        self.inner.get_ref().0
    }
}

impl Stream for TlsStream {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.socket().inner.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.socket().inner.local_address()
    }

    fn unacknowledged_bytes(&self) -> Option<usize> {
        self.socket().inner.unacknowledged_bytes()
    }
}

impl AsyncRead for TlsStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let room = buf.remaining();
        while self.failure.is_none() && buf.remaining() > 0 {
            let before = buf.remaining();
            match Pin::new(&mut self.inner).poll_read(cx, buf) {
                Poll::Pending if before == room => return Poll::Pending,
                Poll::Ready(Err(error)) => self.failure = Some(error),
                Poll::Ready(Ok(())) if buf.remaining() < before && self.socket().has_bytes() => {}
                _ => break,
            }
        }
        // Many clients close without `close_notify`. Frames have lengths, so a cut shows anyway.
        match self.failure.take_if(|_| buf.remaining() == room) {
            Some(error) if error.kind() != io::ErrorKind::UnexpectedEof => {
                Poll::Ready(Err(explain(error)))
            }
            _ => Poll::Ready(Ok(())),
        }
    }
}

/// A socket that is read in large pieces while much arrives, and has no buffer otherwise.
pub(super) struct ReadAhead {
    inner: BoxStream,
    buffer: Vec<u8>,
    /// Bytes at the front of `buffer` that were handed on.
    taken: usize,
    /// Whether the last read of the socket gave at least what rustls asked for.
    is_busy: bool,
}

impl ReadAhead {
    pub fn new(inner: BoxStream) -> ReadAhead {
        ReadAhead { inner, buffer: Vec::new(), taken: 0, is_busy: false }
    }

    fn has_bytes(&self) -> bool {
        !self.buffer.is_empty()
    }
}

impl AsyncRead for ReadAhead {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        if !self.has_bytes() {
            if !self.is_busy {
                ready!(Pin::new(&mut self.inner).poll_read(cx, buf))?;
                self.is_busy = buf.remaining() == 0;
                return Poll::Ready(Ok(()));
            }
            let mut buffer = Vec::with_capacity(TLS_BUFFER_BYTES);
            let read = ready!(pin!(self.inner.read_buf(&mut buffer)).poll(cx))?;
            self.buffer = buffer;
            self.is_busy = read >= buf.remaining();
        }
        let count = buf.remaining().min(self.buffer.len() - self.taken);
        buf.put_slice(&self.buffer[self.taken..][..count]);
        self.taken += count;
        if self.taken == self.buffer.len() {
            self.buffer = Vec::new();
            self.taken = 0;
        }
        Poll::Ready(Ok(()))
    }
}

macro_rules! write_to_inner {
    ($stream:ty) => {
        impl AsyncWrite for $stream {
            fn poll_write(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                buf: &[u8],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.inner).poll_write(cx, buf)
            }

            fn poll_write_vectored(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
                bufs: &[IoSlice<'_>],
            ) -> Poll<io::Result<usize>> {
                Pin::new(&mut self.inner).poll_write_vectored(cx, bufs)
            }

            fn is_write_vectored(&self) -> bool {
                self.inner.is_write_vectored()
            }

            fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
                Pin::new(&mut self.inner).poll_flush(cx)
            }

            fn poll_shutdown(
                mut self: Pin<&mut Self>,
                cx: &mut Context<'_>,
            ) -> Poll<io::Result<()>> {
                Pin::new(&mut self.inner).poll_shutdown(cx)
            }
        }
    };
}

write_to_inner!(TlsStream);
write_to_inner!(ReadAhead);
