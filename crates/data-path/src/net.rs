//! From the bytes of a socket to requests and back.
//!
//! - `connection`: serves one client, with its frames, the order of its responses, and its memory;
//! - `tls`: the keys and certificates of a node, their renewal, and the handshakes;
//! - `refusal`: the log line and the metric of a client that is turned away.

pub mod connection;
pub mod refusal;
pub mod tls;
