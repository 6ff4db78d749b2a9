//! The broker, built around the crate `data-path`: its start and stop, its listeners, and the Kafka APIs that carry
//! no records.
//!
//! It has five layers. Each uses only those below it, which `tests/tidy` checks.
//!
//! | layer, from the top | holds |
//! |---|---|
//! | [`broker`] | the start and the stop of a node, and what follows each new image of the cluster |
//! | [`http`] | health checks, the page for Prometheus, counters for the console, and the agent for Strimzi |
//! | `listener` | accepts connections, and logs clients and nodes in |
//! | [`api`] | the table of Kafka APIs, and one file for each |
//! | `moves` | plans and runs the moves of replicas on the active controller |

pub mod api;
pub mod broker;
pub mod http;
mod listener;
mod moves;

pub use broker::{Broker, StartError};
pub use millrace_host::{Host, Tasks};
