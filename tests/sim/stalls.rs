//! Holds up one kind of traffic between two brokers while all other traffic goes on, as a lost
//! segment does to one TCP connection. Messages of transactions then arrive after leader changes.

use std::io::{self, IoSlice};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};

use futures::future::BoxFuture;
use millrace_host::network::{BoxListener, BoxStream, Stream};
use millrace_host::{Mutex, Network};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::cluster::{CLIENT_PORT, broker_name};

/// The beginning of the path "/millrace.transactions" in the Huffman code of HTTP/2 (RFC 7541).
const TRANSACTIONS_PATH: &[u8] = b"\x62\x93\x51\x45\x83\x21\x57\x4d\x83\xa9";
/// The beginning of the path "/millrace.queues" in that code.
const QUEUES_PATH: &[u8] = b"\x62\x93\x51\x45\x83\x21\x57\xed\x69\x6d";
/// A connection names its gRPC service within so many bytes.
const OPENING_BYTES: usize = 1024;

/// What one broker sends to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Traffic {
    /// `Join` and `End`.
    TxnRequests,
    /// `Joined` and `Ended`.
    TxnResponses,
    /// A leader's batches.
    Replication,
    /// The requests of `proto/queues.proto`.
    QueueRequests,
}

/// The stalls of a cluster; clones are the same.
#[derive(Clone, Default)]
pub struct Stalls(Arc<Mutex<Stalled>>);

#[derive(Default)]
struct Stalled {
    /// Each with its sender and its receiver.
    traffic: Vec<(Traffic, String, String)>,
    waiting: Vec<Waker>,
}

impl Stalls {
    /// Holds up this traffic until [`Stalls::release`].
    pub fn hold(&self, traffic: Traffic, from: i32, to: i32) {
        self.0.lock().traffic.push((traffic, broker_name(from), broker_name(to)));
    }

    /// Lets this kind of traffic go on between all brokers.
    pub fn release(&self, traffic: Traffic) {
        let mut stalled = self.0.lock();
        stalled.traffic.retain(|(held, ..)| *held != traffic);
        stalled.waiting.drain(..).for_each(Waker::wake);
    }

    /// The network of a broker, with these stalls.
    pub fn around(&self, inner: Arc<dyn Network>, broker: i32) -> Arc<dyn Network> {
        Arc::new(StallingNetwork { inner, stalls: self.clone(), own: broker_name(broker) })
    }

    fn poll(&self, wanted: (Traffic, &str, &str), cx: &Context<'_>) -> Poll<()> {
        let mut stalled = self.0.lock();
        if !stalled.traffic.iter().any(|(held, from, to)| (*held, &**from, &**to) == wanted) {
            return Poll::Ready(());
        }
        stalled.waiting.push(cx.waker().clone());
        Poll::Pending
    }
}

struct StallingNetwork {
    inner: Arc<dyn Network>,
    stalls: Stalls,
    own: String,
}

impl Network for StallingNetwork {
    fn listen<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxListener>> {
        self.inner.listen(host, port)
    }

    fn connect<'a>(&'a self, host: &'a str, port: u16) -> BoxFuture<'a, io::Result<BoxStream>> {
        if port != CLIENT_PORT {
            return self.inner.connect(host, port);
        }
        Box::pin(async move {
            let inner = self.inner.connect(host, port).await?;
            let stalls = self.stalls.clone();
            let own = self.own.clone();
            let peer = host.to_owned();
            let incoming = Traffic::Replication;
            let stream =
                StallingStream { inner, stalls, own, peer, incoming, outgoing: None, sent: 0 };
            Ok(Box::new(stream) as BoxStream)
        })
    }
}

/// A connection that this broker has opened: as a follower, or to ask about transactions or queues.
struct StallingStream {
    inner: BoxStream,
    stalls: Stalls,
    own: String,
    peer: String,
    incoming: Traffic,
    outgoing: Option<Traffic>,
    sent: usize,
}

impl Stream for StallingStream {
    fn peer_address(&self) -> io::Result<SocketAddr> {
        self.inner.peer_address()
    }

    fn local_address(&self) -> io::Result<SocketAddr> {
        self.inner.local_address()
    }
}

impl AsyncRead for StallingStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        ready!(self.stalls.poll((self.incoming, &self.peer, &self.own), cx));
        Pin::new(&mut self.inner).poll_read(cx, buffer)
    }
}

impl AsyncWrite for StallingStream {
    fn poll_write(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(cx, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        parts: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let names = |path: &[u8]| {
            parts.iter().any(|part| part.windows(path.len()).any(|bytes| bytes == path))
        };
        if self.sent < OPENING_BYTES {
            if names(TRANSACTIONS_PATH) {
                self.incoming = Traffic::TxnResponses;
                self.outgoing = Some(Traffic::TxnRequests);
            } else if names(QUEUES_PATH) {
                self.outgoing = Some(Traffic::QueueRequests);
            }
        }
        if let Some(outgoing) = self.outgoing {
            ready!(self.stalls.poll((outgoing, &self.own, &self.peer), cx));
        }
        let written = ready!(Pin::new(&mut self.inner).poll_write_vectored(cx, parts))?;
        self.sent += written;
        Poll::Ready(Ok(written))
    }

    fn is_write_vectored(&self) -> bool {
        self.inner.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.inner).poll_shutdown(cx)
    }
}
