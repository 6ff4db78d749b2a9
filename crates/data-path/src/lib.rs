//! The part of a broker that every client request passes through: connections, rights, quotas and metrics, and the
//! handlers of Produce, Fetch, ShareFetch and Metadata. The crate `server` builds the node around it.
//!
//! The development build optimizes this crate, and not `server`. The caller of a generic or `async` function compiles
//! that function, so the entry points for requests take trait objects and return boxed futures.
//!
//! It has five layers. Each uses only those below it, which `tests/tidy` checks.
//!
//! | layer, from the top | holds |
//! |---|---|
//! | [`api`] | the dispatcher of requests, and one file for each API that carries records |
//! | [`node`] | the state that handlers and tasks share |
//! | [`access`] | sessions, rights, the audit log and quotas |
//! | [`net`] | connections and TLS |
//! | [`telemetry`] | metrics and the log |

pub mod access;
pub mod api;
pub mod net;
pub mod node;
pub mod telemetry;
