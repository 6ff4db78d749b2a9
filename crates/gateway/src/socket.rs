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
use millrace_host::{BoxListener, BoxStream, log_limited};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::sleep;

use crate::counters::{Counters, count};
use crate::limits::{ACCEPT_RETRY, SHORT_WRITE_STALL, WRITE_STALL};
use crate::room::ReaderMemory;

/// A bound port. Its connections are not encrypted yet.
pub struct Socket {
    listener: BoxListener,
    max_connections: usize,
    /// What a connection above the limit is sent before it is closed.
    refusal: &'static [u8],
    counters: Arc<Counters>,
    memory: ReaderMemory,
}

/// A connection that counts as open until it is dropped.
struct Counted {
    stream: BoxStream,
    counters: Arc<Counters>,
    memory: ReaderMemory,
    /// Runs while a write makes no progress, and ends with the connection's time.
    stall: Option<BoxedStall>,
}

type BoxedStall = Pin<Box<dyn Future<Output = ()> + Send + Sync>>;

/// Returns when a caller that takes nothing has had its time.
async fn stall(memory: ReaderMemory) {
    for _ in 0..WRITE_STALL.as_secs() / SHORT_WRITE_STALL.as_secs() {
        sleep(SHORT_WRITE_STALL).await;
        if memory.is_short() {
            log_limited!(
                warn,
                "",
                "a gateway closes callers that do not read, because its readers' memory is short"
            );
            return;
        }
    }
}

impl Socket {
    /// Limits the connections of `listener`.
    pub fn new(
        listener: BoxListener,
        max_connections: usize,
        refusal: &'static [u8],
        counters: Arc<Counters>,
        memory: ReaderMemory,
    ) -> Socket {
        Socket { listener, max_connections, refusal, counters, memory }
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
                count(&self.counters.connections);
                return Box::new(Counted {
                    stream,
                    counters: self.counters.clone(),
                    memory: self.memory.clone(),
                    stall: None,
                });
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
        if written.is_ready() {
            self.stall = None;
            return written;
        }
        let Counted { stall: running, memory, .. } = &mut *self;
        ready!(running.get_or_insert_with(|| Box::pin(stall(memory.clone()))).poll_unpin(context));
        *running = None;
        Poll::Ready(Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
