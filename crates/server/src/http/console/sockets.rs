//! Counts the sockets of the console and the gateways in the node's budgets.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use futures::future::BoxFuture;
use millrace_host::network::{Listener, Stream};
use millrace_host::{BoxListener, BoxStream, Reservation, log_limited};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use millrace_data_path::node::Node;

const USED_UP: &str = "the node's budget of connections is used up";

/// The files of one socket.
pub struct Files {
    _of_services: Reservation,
    _of_clients: Reservation,
}

/// A listener that closes the connections for which the node has no file.
pub struct CountedListener {
    pub listener: BoxListener,
    pub node: Arc<Node>,
}

struct CountedStream {
    stream: BoxStream,
    _files: Files,
}

impl Files {
    /// `ends` is 2 for a connection to this node. Its listener counts the other end among the clients.
    pub fn take(node: &Node, ends: usize) -> io::Result<Files> {
        let files = node.budgets.services.try_take(ends).zip(node.budgets.connections.try_take(1));
        let (_of_services, _of_clients) = files.ok_or_else(|| {
            log_limited!(
                warn,
                "",
                "the console or a gateway lacks a connection: {USED_UP}; close connections, or raise the \
                 node's limit of open files and its memory"
            );
            io::Error::other(USED_UP)
        })?;
        Ok(Files { _of_services, _of_clients })
    }

    /// The stream, which holds these files until it is dropped.
    pub fn attach(self, stream: BoxStream) -> BoxStream {
        Box::new(CountedStream { stream, _files: self })
    }
}

impl Listener for CountedListener {
    fn accept(&mut self) -> BoxFuture<'_, io::Result<BoxStream>> {
        Box::pin(async {
            loop {
                let stream = self.listener.accept().await?;
                if let Ok(files) = Files::take(&self.node, 1) {
                    return Ok(files.attach(stream));
                }
            }
        })
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.listener.local_address()
    }
}

impl Stream for CountedStream {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.stream.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.stream.local_address()
    }

    fn unacknowledged_bytes(&self) -> Option<usize> {
        self.stream.unacknowledged_bytes()
    }
}

impl AsyncRead for CountedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, buffer)
    }
}

impl AsyncWrite for CountedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
