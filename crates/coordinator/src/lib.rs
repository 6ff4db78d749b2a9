//! Group, transaction and share coordinators as state machines over a partition of an internal
//! topic. This crate knows no log, no network and no clock.
//!
//! - [`Shard`]: the contract. A coordinator decides; its records are appended elsewhere; its
//!   replicated state changes only when they are applied.
//! - [`group`]: the requests and the state of groups: [`group::Request`],
//!   [`group::Response`], [`group::Record`] (the bytes of `__consumer_offsets`),
//!   [`group::Settings`], and the cluster's topics as a [`group::ClusterView`].
//! - [`assignor`] and [`regex`]: which member gets which partition, and which topics match.
//! - [`GroupShard`]: the shard that holds every group of one partition of `__consumer_offsets`.
//! - [`txn`]: the transaction coordinator. Its rules are in `TRANSACTIONS.md`.
//! - [`share_state`]: the shard that stores how far share groups have come.
//!
//! # How a request flows
//!
//! 1. The broker finds the partition of the group ([`group::partition_of`]) and, if it leads it and
//!    has loaded it, gives [`Input::Request`] to its [`GroupShard`].
//! 2. `group_shard.rs` calls the handler of the API, each in its own file:
//!    `group/join.rs`, `group/commit.rs`, ... for what classic groups and offsets do,
//!    `consumer/...` for groups of the consumer protocol (KIP-848). A handler gets the replicated
//!    state read-only, soft state to change (timers, waiting callers), and a context: the time, the
//!    settings, the cluster's topics.
//! 3. The shard returns [`Effects`]: records, and answers. A JoinGroup may get its answer many
//!    inputs later, from the decision that completes the rebalance. Work for the broker, such as a
//!    transaction's markers, is in [`Effects::after_commit`]; its result returns as [`Input::Event`].
//! 4. The broker appends the records as one batch, calls [`Shard::replay`] for each with its
//!    offset, and sends the answers when the high watermark has passed the end of the log.
//! 5. The broker sends [`Input::Tick`] at [`Shard::next_deadline`] for sessions that end,
//!    rebalances that have waited long enough, offsets that expire.
//!
//! A new leader reads the log, gives each record to [`Shard::replay`] (and the markers of
//! transactions to [`Shard::replay_marker`]), then [`Input::Loaded`], and serves.
//!
//! # Types of groups
//!
//! A type of group is a folder (`group/classic`, `consumer`, `group/share`, `group/streams`) and a variant of `Group` and of
//! `GroupView`. The APIs that all types share ask `group/view.rs`. `group_shard.rs` gives each
//! record to its type by name.
//!
//! # Invariants
//!
//! - **A generation or epoch of a group never goes back**, and no partition belongs to two members
//!   in one of them.
//! - **A committed offset is never lost and never rewound** except on a client's request, or by
//!   its age in a group without members.
//! - **Replaying any prefix of the log gives the state its leader had** at that point.
//! - **What a group may hold is bounded** (`model::limits`), however its members behave.

pub mod assignor;
mod consumer;
mod counts;
pub mod group;
mod group_shard;
pub mod regex;
mod shard;
pub mod share_state;
pub mod txn;
mod wire;

pub use group_shard::GroupShard;
pub use shard::{
    AfterCommit, Delivery, Effects, Input, Now, RecordOrigin, ReplyTo, Shard, TransactionMarker,
};
