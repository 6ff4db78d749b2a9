//! The broker: the only crate that knows both Kafka's clients and the cluster.
//!
//! - [`api`]: the table of Kafka APIs, and a handler for each;
//! - [`config`]: every property Kafka knows, as one table;
//! - [`connection`], [`listener`]: from sockets to requests and back;
//! - [`mod@format`]: writes into each directory which cluster and node it belongs to;
//! - [`coordinator`]: runs the group coordinator on the partitions of its topic;
//! - [`http`], [`metrics`]: health checks and Prometheus metrics;
//! - [`node`]: the state that handlers and tasks share;
//! - [`reconcile`]: turns images of the cluster into assignments of this broker's replicas;
//! - [`broker`]: how a node starts and ends.

pub mod api;
pub mod broker;
pub mod config;
pub mod connection;
pub mod coordinator;
pub mod format;
pub mod http;
pub mod listener;
pub mod metrics;
pub mod node;
mod producer_ids;
pub mod reconcile;

pub use broker::{Broker, StartError};
pub use config::Config;
pub use millrace_host::{Host, Tasks, properties};
