//! The connections of an HTTP listener: a bounded number, with or without TLS.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use axum::Router;
use axum::serve::Listener;
use futures::StreamExt;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use millrace_host::tls::Tls;
use millrace_host::{BoxListener, BoxStream, Tasks, log_limited};
use millrace_model::limits::{LOGIN_TIMEOUT, MAX_HTTP_CONNECTIONS};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio_util::sync::CancellationToken;

use crate::net::tls::Handshakes;

type Connection = (LimitedStream, SocketAddr);

/// Accepts a connection only while there is a permit for it.
pub(super) struct LimitedListener {
    socket: BoxListener,
    permits: Arc<Semaphore>,
    tls: Option<(Tls, Handshakes)>,
    /// Connections in their handshake. A silent peer delays no other.
    pending: FuturesUnordered<BoxFuture<'static, Option<Connection>>>,
}

impl LimitedListener {
    pub fn new(socket: BoxListener) -> LimitedListener {
        let permits = Arc::new(Semaphore::new(MAX_HTTP_CONNECTIONS));
        LimitedListener { socket, permits, tls: None, pending: FuturesUnordered::new() }
    }

    /// Handshakes take turns on one blocking thread of `tasks`.
    pub fn with_tls(self, tls: Option<Tls>, tasks: &Tasks) -> LimitedListener {
        LimitedListener { tls: tls.map(|tls| (tls, Handshakes::new(tasks, 1))), ..self }
    }

    /// Serves until `stopping` is cancelled.
    pub async fn serve(self, routes: Router, stopping: CancellationToken) {
        let serving = axum::serve(self, routes).with_graceful_shutdown(stopping.cancelled_owned());
        if let Err(error) = serving.await {
            tracing::warn!(%error, "an HTTP listener failed; restart the node to restore it");
        }
    }
}

impl Listener for LimitedListener {
    type Io = LimitedStream;
    type Addr = SocketAddr;

    async fn accept(&mut self) -> Connection {
        loop {
            tokio::select! {
                biased;
                Some(done) = self.pending.next() => if let Some(connection) = done {
                    return connection;
                },
                connection = accept(&mut self.socket, &self.permits) => match self.tls.clone() {
                    Some(tls) => self.pending.push(Box::pin(shake_hands(tls, connection))),
                    None => return connection,
                },
            }
        }
    }

    fn local_addr(&self) -> io::Result<SocketAddr> {
        self.socket.local_address()
    }
}

async fn accept(socket: &mut BoxListener, permits: &Arc<Semaphore>) -> Connection {
    loop {
        let permit = permits.clone().acquire_owned().await;
        let permit = permit.expect("the semaphore is never closed");
        match socket.accept().await {
            Ok(stream) => {
                if let Ok(address) = stream.peer_address() {
                    return (LimitedStream { stream, permit }, address);
                }
            }
            Err(_) => tokio::time::sleep(Duration::from_millis(100)).await,
        }
    }
}

async fn shake_hands(
    (tls, handshakes): (Tls, Handshakes),
    (LimitedStream { stream, permit }, address): Connection,
) -> Option<Connection> {
    let handshake = handshakes.run(Box::pin(async move { tls.accept(stream).await }));
    match tokio::time::timeout(LOGIN_TIMEOUT, handshake).await.ok()? {
        Ok((stream, _)) => Some((LimitedStream { stream, permit }, address)),
        Err(error) if error.kind() == io::ErrorKind::InvalidData => {
            log_limited!(warn, "", %address, %error,
                "refused an HTTPS connection; check the client's certificate");
            None
        }
        Err(_) => None,
    }
}

pub(super) struct LimitedStream {
    stream: BoxStream,
    permit: OwnedSemaphorePermit,
}

impl AsyncRead for LimitedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl AsyncWrite for LimitedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
