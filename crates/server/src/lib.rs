//! The broker: the only crate that knows both Kafka's clients and the cluster.
//!
//! - [`api`]: the table of Kafka APIs, and a handler for each;
//! - [`authorize`], [`audit`]: what a client may do, and the log of denials and changes;
//! - `client_metrics`: subscriptions, and the metrics that clients push;
//! - [`config`]: every property Kafka knows, as one table;
//! - [`connection`], [`listener`]: from sockets to requests and back;
//! - `auth`, `session`: how clients and nodes prove who they are, and the result;
//! - [`mod@format`]: writes into each directory which cluster and node it belongs to;
//! - [`coordinator`]: runs the group and transaction coordinators on the partitions of their topics;
//! - [`transactions`]: what transaction coordinators and partition leaders ask each other;
//! - [`http`], [`metrics`], `scrape`: health checks, counted events, and the page for Prometheus;
//! - [`inspect`]: a broker's decisions about a client, for `millrace security check`;
//! - [`logging`]: the format and the levels of the log;
//! - [`node`]: the state that handlers and tasks share;
//! - [`quota`]: measures what clients use, and slows those above their quotas;
//! - [`reconcile`]: turns images of the cluster into assignments of this broker's replicas;
//! - [`broker`]: how a node starts and ends.

pub mod api;
mod append_errors;
pub mod audit;
mod auth;
pub mod authorize;
pub mod broker;
mod client_metrics;
pub mod config;
pub mod connection;
pub mod coordinator;
pub mod format;
pub mod http;
pub mod inspect;
pub mod listener;
mod log_settings;
pub mod logging;
pub mod metrics;
pub mod node;
mod producer_ids;
pub mod quota;
pub mod reconcile;
mod refusal;
mod scram;
mod scrape;
mod session;
mod tls;
mod token_expiry;
pub mod transactions;

pub use broker::{Broker, StartError};
pub use config::Config;
pub use millrace_host::{Host, Tasks, properties};
