//! Who a client is, what it may do, and how much.
//!
//! - `session`: what a login has established about a connection;
//! - [`authorize`], [`audit`]: the rights of a client, and the log of denials and changes;
//! - `quota`: measures what clients use, and slows those above their quotas;
//! - `scram`: the credentials of SCRAM, as the metadata keep them.

pub mod audit;
pub mod authorize;
pub(crate) mod quota;
pub(crate) mod scram;
pub(crate) mod session;
