//! A connection that one task uses and another can end.

use std::convert::Infallible;
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::task::{Context, Poll};

use millrace_host::BoxStream;
use millrace_host::network::Stream;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::oneshot;

/// A stream that fails to read and write once its loan is dropped.
pub(super) struct LentStream {
    stream: BoxStream,
    loan: oneshot::Receiver<Infallible>,
}

impl LentStream {
    /// Lends `stream`. Also returns the loan, which closes when the stream is dropped.
    pub(super) fn new(stream: BoxStream) -> (LentStream, oneshot::Sender<Infallible>) {
        let (lender, loan) = oneshot::channel();
        (LentStream { stream, loan }, lender)
    }

    fn while_lent(&mut self, cx: &mut Context<'_>) -> io::Result<Pin<&mut BoxStream>> {
        if self.loan.is_terminated() || Pin::new(&mut self.loan).poll(cx).is_ready() {
            return Err(io::ErrorKind::ConnectionAborted.into());
        }
        Ok(Pin::new(&mut self.stream))
    }
}

impl Stream for LentStream {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.stream.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_address()
    }
}

impl AsyncRead for LentStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        self.while_lent(cx)?.poll_read(cx, buf)
    }
}

impl AsyncWrite for LentStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.while_lent(cx)?.poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.while_lent(cx)?.poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
