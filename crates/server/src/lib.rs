//! The broker: the only crate that knows both Kafka's clients and the cluster.
//!
//! It has eight layers. Each uses only those below it, which `tests/tidy` checks.
//!
//! | layer, from the top | holds |
//! |---|---|
//! | [`broker`] | the start and the stop of a node, and what follows each new image of the cluster |
//! | [`http`] | health checks, the page for Prometheus, counters for the console, and the agent for Strimzi |
//! | `listener` | accepts connections, and logs clients and nodes in |
//! | [`api`] | the table of Kafka APIs, and one file for each |
//! | [`node`] | the state that handlers and tasks share |
//! | [`access`] | sessions, rights, the audit log and quotas |
//! | `net` | connections and TLS |
//! | [`telemetry`] | metrics and the log |

pub mod access;
pub mod api;
pub mod broker;
pub mod http;
mod listener;
mod net;
pub mod node;
pub mod telemetry;

pub use broker::{Broker, StartError};
pub use millrace_host::{Host, Tasks};
