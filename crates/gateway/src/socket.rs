//! A gateway's port. It refuses connections above its limit at once, and ends those whose peer has
//! stopped reading.
//!
//! The kernels at both ends buffer megabytes, so a peer that reads slowly can look silent for
//! minutes. A write therefore waits until a peer at the minimum rate would have read all earlier bytes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_host::network::{Listener, Stream};
use millrace_host::{BoxListener, BoxStream, Clock, log_limited};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Instant, Sleep, sleep, sleep_until};

use crate::counters::{Counters, count};
use crate::limits::{ACCEPT_RETRY, MAX_WRITE_STALL, WRITE_STALL};
use crate::pace::postponed;

/// A bound port. Its connections are not encrypted yet.
pub struct Socket {
    listener: BoxListener,
    max_connections: usize,
    /// What a connection above the limit is sent before it is closed.
    refusal: &'static [u8],
    counters: Arc<Counters>,
    clock: Clock,
}

/// A connection that counts as open until it is dropped.
struct Counted {
    stream: BoxStream,
    counters: Arc<Counters>,
    clock: Clock,
    /// When a write that makes no progress fails.
    write_deadline: Instant,
    /// Runs while a write makes no progress.
    stall: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    /// Limits the connections of `listener`.
    pub fn new(
        listener: BoxListener,
        max_connections: usize,
        refusal: &'static [u8],
        counters: Arc<Counters>,
        clock: Clock,
    ) -> Socket {
        Socket { listener, max_connections, refusal, counters, clock }
    }

    /// The next connection within the limit. Cancelling loses none.
    pub async fn next(&mut self) -> BoxStream {
        loop {
            let Ok(mut stream) = self.listener.accept().await else {
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            let limit = self.max_connections;
            if self.counters.connections.load(Ordering::Relaxed) < limit as u64 {
                return Box::new(Counted::new(stream, self.counters.clone(), self.clock.clone()));
            }
            count(&self.counters.refused_connections);
            log_limited!(
                warn,
                limit,
                limit,
                "a gateway refuses connections; raise its max.connections"
            );
            // A new connection has room for a few bytes, so this waits only until it is registered.
            drop(tokio::time::timeout(ACCEPT_RETRY, stream.write_all(self.refusal)).await);
        }
    }
}

impl Listener for Socket {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxStream>> {
        Box::pin(self.next().map(Ok))
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}

impl Counted {
    fn new(stream: BoxStream, counters: Arc<Counters>, clock: Clock) -> Counted {
        count(&counters.connections);
        Counted { stream, counters, write_deadline: clock.now() + WRITE_STALL, clock, stall: None }
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.counters.connections.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Stream for Counted {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.stream.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_address()
    }
}

impl AsyncRead for Counted {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for Counted {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes);
        let Counted { clock, write_deadline, stall, .. } = &mut *self;
        if let Poll::Ready(written) = written {
            let now = clock.now();
            let earlier = (*write_deadline).max(now + WRITE_STALL);
            *write_deadline =
                postponed(earlier, *written.as_ref().unwrap_or(&0), now + MAX_WRITE_STALL);
            *stall = None;
            return Poll::Ready(written);
        }
        ready!(
            stall.get_or_insert_with(|| Box::pin(sleep_until(*write_deadline))).poll_unpin(context)
        );
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A socket as Linux has it: once its buffer is full, it takes bytes again when a third is free.
    struct Buffered {
        capacity: usize,
        free: usize,
        /// The rate at which the peer reads.
        bytes_per_second: usize,
        draining: Option<Pin<Box<Sleep>>>,
    }

    impl Stream for Buffered {
        fn peer_address(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }

        fn local_address(&self) -> io::Result<SocketAddr> {
            Err(io::ErrorKind::Unsupported.into())
        }
    }

    impl AsyncRead for Buffered {
        fn poll_read(
            self: Pin<&mut Self>,
            _: &mut Context<'_>,
            _: &mut ReadBuf<'_>,
        ) -> Poll<io::Result<()>> {
            Poll::Pending
        }
    }

    impl AsyncWrite for Buffered {
        fn poll_write(
            mut self: Pin<&mut Self>,
            context: &mut Context<'_>,
            bytes: &[u8],
        ) -> Poll<io::Result<usize>> {
            if self.free == 0 {
                let third = self.capacity / 3;
                let Some(millis) = (1000 * third).checked_div(self.bytes_per_second) else {
                    return Poll::Pending;
                };
                let draining = || Box::pin(sleep(Duration::from_millis(millis as u64)));
                ready!(self.draining.get_or_insert_with(draining).poll_unpin(context));
                self.draining = None;
                self.free = third;
            }
            let taken = bytes.len().min(self.free);
            self.free -= taken;
            Poll::Ready(Ok(taken))
        }

        fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }

        fn poll_shutdown(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
            Poll::Ready(Ok(()))
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_reader_gets_everything_and_a_stalled_one_is_disconnected() {
        // The socket's buffer, the reader's rate, and the seconds after which it is disconnected.
        for (capacity, bytes_per_second, expected) in [
            (64 << 10, 4096, None),
            (4 << 20, 4096, None),
            (64 << 10, 0, Some(76)),
            (64 << 10, 100, Some(76)),
            (4 << 20, 0, Some(600)),
        ] {
            let clock = Clock::real();
            let began = clock.now();
            let socket = Buffered { capacity, free: capacity, bytes_per_second, draining: None };
            let mut stream = Counted::new(Box::new(socket), Arc::default(), clock.clone());
            let failure = stream.write_all(&vec![0; 16 << 20]).await.err();
            let seconds = failure.map(|_| (clock.now() - began).as_secs());
            assert_eq!(seconds, expected, "{capacity} bytes, read at {bytes_per_second} a second");
        }
    }
}
