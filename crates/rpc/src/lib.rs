//! gRPC between nodes: the services of `proto/`, a server for connections that a listener has
//! accepted, and channels to every peer.
//!
//! - [`proto`] holds the generated services, one module a package.
//! - [`PeerServer`] serves them on a connection. [`is_peer_connection`] recognizes such a
//!   connection by its first bytes, and [`PrefixedStream`] puts those back.
//! - [`StreamingService`] and [`PeerChannel::open`] stream long messages without copying them.
//! - [`UnaryService`] and [`PeerChannel::ask`] carry one request and its answer.
//! - An [`Exchange`] carries many small requests on one stream for each peer, and matches the
//!   responses to them by number.
//! - [`PeerChannels`] connects to a peer at the first call, with one connection for each
//!   [`ChannelPurpose`], and connects again after a failure. [`PeerChannel::connection_state`]
//!   reports broken connections. A [`Dial`] adds TLS and SASL, which this crate does not know.
//!
//! Every call names the caller ([`NodeIdentity`]) and the called node. Calls from another cluster
//! or for another node are refused. This crate carries records of other crates as bytes.

mod calls;
mod channel;
mod channels;
mod dial;
mod exchange;
mod executor;
mod identity;
mod pieces;
mod prefixed_stream;
mod read_ahead;
mod server;
mod unary;

/// The generated messages, clients and servers.
pub mod proto {
    #![allow(missing_docs, clippy::all, clippy::pedantic)]
    include!(concat!(env!("OUT_DIR"), "/packages.rs"));
    pub use millrace::{
        activity, commits, control, disks, gateways, queues, raft, replication, schemas,
        transactions,
    };
}

pub use calls::{
    IncomingCall, IncomingMessages, OutgoingMessages, StreamingService, streaming_routes,
};
pub use channel::{ConnectionFailure, ConnectionState, PeerChannel};
pub use channels::{ChannelPurpose, PeerChannels};
pub use dial::{Callee, Dial, PeerListener};
pub use exchange::{Exchange, ExchangeClient, ExchangeStream, exchange_routes};
pub use identity::{NodeIdentity, PeerIdentity};
pub use pieces::{PieceWriter, encode_message};
pub use prefixed_stream::{PrefixedStream, is_peer_connection};
pub use server::{PeerServer, SILENCE_LIMIT};
pub use tonic;
pub use tonic::service::Routes;
pub use unary::{UnaryService, unary_routes};
