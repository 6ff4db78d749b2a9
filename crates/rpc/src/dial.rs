//! The step between connecting to a peer and calling it, in which both ends prove who they are.

use std::io;

use futures::future::BoxFuture;
use millrace_host::BoxStream;
use millrace_model::BrokerId;

/// A node's listeners for peers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PeerListener {
    /// `controller.listener.names`: serves `Raft` and `Control`.
    Controller,
    /// `inter.broker.listener.name`: serves all purposes but `Raft` and `Control`, and those too on
    /// a node without a controller listener.
    Broker,
}

/// The peer that a channel has connected to.
#[derive(Clone, Copy, Debug)]
pub struct Callee<'a> {
    /// The peer's id; `None` for a bootstrap server.
    pub node: Option<BrokerId>,
    /// The listener whose services the channel calls.
    pub listener: PeerListener,
    /// The host that was connected to.
    pub host: &'a str,
    /// The port that was connected to.
    pub port: u16,
}

/// Completes TLS and SASL on new connections. The channel connects by itself, so that it sees a
/// refused connection at once, and it sets the time limit.
pub trait Dial: Send + Sync + 'static {
    /// Returns an authenticated stream to `callee`, ready for the preface of HTTP/2.
    fn authenticate<'a>(
        &'a self,
        stream: BoxStream,
        callee: Callee<'a>,
    ) -> BoxFuture<'a, io::Result<BoxStream>>;
}

/// Uses connections as they are.
pub(crate) struct Plaintext;

impl Dial for Plaintext {
    fn authenticate<'a>(
        &'a self,
        stream: BoxStream,
        _: Callee<'a>,
    ) -> BoxFuture<'a, io::Result<BoxStream>> {
        Box::pin(async { Ok(stream) })
    }
}
