//! A gateway's port. It refuses connections above its limit at once, and ends those whose peer has
//! stopped reading.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};

use futures::FutureExt;
use futures::future::BoxFuture;
use millrace_host::network::{Listener, Stream};
use millrace_host::{BoxListener, BoxStream, log_limited};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::{Sleep, sleep};

use crate::counters::{Counters, count};
use crate::limits::{ACCEPT_RETRY, WRITE_STALL};

/// A bound port. Its connections are not encrypted yet.
pub struct Socket {
    listener: BoxListener,
    max_connections: usize,
    /// What a connection above the limit is sent before it is closed.
    refusal: &'static [u8],
    counters: Arc<Counters>,
}

/// A connection that counts as open until it is dropped.
struct Counted {
    stream: BoxStream,
    counters: Arc<Counters>,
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
    ) -> Socket {
        Socket { listener, max_connections, refusal, counters }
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
                return Box::new(Counted { stream, counters: self.counters.clone(), stall: None });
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
        let stall = self.stall.get_or_insert_with(|| Box::pin(sleep(WRITE_STALL)));
        stall.poll_unpin(context).map(|()| Err(io::ErrorKind::TimedOut.into()))
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
