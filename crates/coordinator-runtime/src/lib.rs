//! Runs a broker's coordinators. The crate `coordinator` decides; this crate gives its shards a log,
//! a clock, the cluster's metadata and the other brokers.
//!
//! **The coordinators**
//! - [`Coordinators`] lists them all, and starts, updates and stops them together;
//! - [`Groups`] runs groups over `__consumer_offsets`, [`TransactionalIds`] transactions over
//!   `__transaction_state`, and [`ShareStates`] the state of share groups over
//!   `__share_group_state`; `topics` says how these topics are created;
//! - [`queues`] holds the windows of share groups at the leaders of partitions, and connects them
//!   with both of their coordinators;
//! - [`transactions`] connects the transaction coordinator with the leaders of partitions: Join
//!   before a transaction's first batch, End for its markers;
//! - [`schemas`] runs the schema registry over `_schemas`, and brings the questions of any broker to it;
//! - `connections` keeps an old transactional client's requests in order;
//! - [`producer_ids`] hands out the ids that the controller gave to this broker;
//! - [`append_errors`] has Kafka's error codes for failed appends.
//!
//! **What each coordinator is made of**
//! - [`CoordinatorKind`] describes one kind of coordinator;
//! - a `Coordinator` runs a driver for each partition of the topic that this broker leads, and
//!   hands requests to them;
//! - a `driver` loads the shard from the log, takes one decision after the other, appends their
//!   records, and answers when the high watermark covers them;
//! - its `handle` takes requests: most go through a queue to the driver's task, brief ones are
//!   decided in the caller's task;
//! - its `log` is the partition as a driver sees it.
//!
//! **What must hold**
//! - One shard for each leader epoch: records are appended only in the epoch in which the shard was
//!   loaded, so no other leader's records can be in between.
//! - A record changes the shard only when the log has given it an offset. An answer is sent, and
//!   work begins, only when the high watermark covers the state it was decided on.
//! - A driver does not wait for a batch to be committed before it takes the next decision.

pub mod append_errors;
mod batch;
mod connections;
mod coordinators;
mod driver;
mod group_settings;
mod groups;
mod handle;
mod kind;
mod ledger;
mod load;
mod log;
mod new_topics;
pub mod producer_ids;
pub mod queues;
pub mod schemas;
mod service;
mod share_settings;
mod share_states;
mod streams_settings;
mod topics;
mod transactional_ids;
pub mod transactions;

#[cfg(test)]
mod tests;

pub use connections::ProducerConnection;
pub use coordinators::{CoordinatorBudgets, Coordinators};
pub use groups::{GroupShardMetrics, Groups};
pub use kind::{CoordinatorKind, Growth, ShardId};
pub use service::{Conditions, DriverMetrics};
pub use share_states::{ShareStateMetrics, ShareStates};
pub use transactional_ids::TransactionalIds;
