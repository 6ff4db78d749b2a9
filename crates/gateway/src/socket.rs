//! A gateway's port. It refuses connections above its limit at once, and ends those whose peer has
//! stopped reading.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_host::network::{Listener, Stream};
use millrace_host::pace::{ReadingPace, Tolerance};
use millrace_host::{BoxListener, BoxStream, log_limited};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::counters::count;
use crate::limits::{ACCEPT_RETRY, READING_CHECK_INTERVAL};
use crate::logins::Logins;

/// A bound port. Its connections are not encrypted yet.
pub struct Socket {
    listener: BoxListener,
    max_connections: usize,
    /// What a connection above the limit is sent before it is closed.
    refusal: &'static [u8],
    logins: Arc<Logins>,
}

/// A connection that counts as open until it is dropped.
struct Counted {
    stream: BoxStream,
    logins: Arc<Logins>,
    pace: ReadingPace,
    /// Runs while a write is blocked.
    next_check: Option<Pin<Box<Sleep>>>,
}

impl Socket {
    /// Limits the connections of `listener`.
    pub fn new(
        listener: BoxListener,
        max_connections: usize,
        refusal: &'static [u8],
        logins: Arc<Logins>,
    ) -> Socket {
        Socket { listener, max_connections, refusal, logins }
    }

    /// The next connection within the limit. Cancelling loses none.
    pub async fn next(&mut self) -> BoxStream {
        loop {
            let Ok(mut stream) = self.listener.accept().await else {
                sleep(ACCEPT_RETRY).await;
                continue;
            };
            let limit = self.max_connections;
            if self.logins.counters.connections.load(Ordering::Relaxed) < limit as u64 {
                return Box::new(Counted::new(stream, self.logins.clone()));
            }
            count(&self.logins.counters.refused_connections);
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
    fn new(stream: BoxStream, logins: Arc<Logins>) -> Counted {
        count(&logins.counters.connections);
        let pace = ReadingPace::new(logins.host.clock.now());
        Counted { stream, logins, pace, next_check: None }
    }

    fn has_stalled(&mut self) -> bool {
        let is_short = self.logins.reader_memory.is_short();
        let tolerance = if is_short { Tolerance::IN_SHORTAGE } else { Tolerance::USUAL };
        let unacknowledged = self.stream.unacknowledged_bytes().unwrap_or(0);
        self.pace.has_stalled(unacknowledged, tolerance, self.logins.host.clock.now())
    }
}

impl Drop for Counted {
    fn drop(&mut self) {
        self.logins.counters.connections.fetch_sub(1, Ordering::Relaxed);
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
        if let Poll::Ready(written) = written {
            let now = self.logins.host.clock.now();
            self.pace.note_written(*written.as_ref().unwrap_or(&0), now);
            self.next_check = None;
            return Poll::Ready(written);
        }
        loop {
            let new_check = || Box::pin(sleep(READING_CHECK_INTERVAL));
            ready!(self.next_check.get_or_insert_with(new_check).poll_unpin(context));
            self.next_check = None;
            if self.has_stalled() {
                break;
            }
        }
        log_limited!(info, "", peer = ?self.stream.peer_address().ok(),
            "a gateway disconnects a client that has stopped reading, or reads less than 4 KiB a second");
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
