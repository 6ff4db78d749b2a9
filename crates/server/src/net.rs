//! From the bytes of a socket to requests and back.
//!
//! - `connection`: frames, pipelining and the memory of one connection;
//! - `tls`: the keys and certificates of a node;
//! - `refusal`: the log line and the metric of a client that is turned away.

pub(crate) mod connection;
pub(crate) mod refusal;
pub(crate) mod tls;
