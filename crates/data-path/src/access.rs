//! Who a client is, what it may do, and how much.
//!
//! - `session`: the client behind a request, and how it reached this node;
//! - [`authorize`]: decides what a client may do, by ACLs or by a policy service;
//! - [`audit`]: the log of denials, failed logins and changes;
//! - `quota`: measures what clients use, and slows those above their quotas;
//! - `scram`: the credentials of SCRAM, as the metadata keep them.

pub mod audit;
pub mod authorize;
pub mod quota;
pub mod scram;
pub mod session;
