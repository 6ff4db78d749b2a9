//! Requests to the transaction coordinator, its responses and its settings.

use std::sync::Arc;

use millrace_model::ErrorCode;
use millrace_protocol::messages::{describe_transactions_response, list_transactions_response};

use super::{AddPartitions, Added, Confirmed, End, Filter, InitProducerId, Markers, Producer};

/// A request to one shard. Authorization and the lookup of topics have happened before.
#[derive(Clone, Debug)]
pub enum Request {
    /// A request of the producer with this transactional id.
    Change(Arc<str>, Change),
    /// DescribeTransactions for this transactional id.
    Describe(Arc<str>),
    /// ListTransactions.
    List(Arc<Filter>),
}

/// A request that may change a transactional id. While its transaction is being ended, the request
/// waits at the coordinator, for a second at most.
#[derive(Clone, Debug)]
pub enum Change {
    /// Answered by [`Response::Producer`].
    InitProducerId(InitProducerId),
    /// Answered by [`Response::Added`].
    AddPartitions(AddPartitions),
    /// Answered by [`Response::Producer`].
    End(End),
}

/// News for a shard.
#[derive(Clone, Debug)]
pub enum Event {
    /// Partitions have a transaction's marker.
    Confirmed(Confirmed),
    /// The [`Settings`] may have changed.
    SettingsChanged,
}

/// A shard's answer.
#[derive(Clone, Debug, PartialEq)]
pub enum Response {
    /// The request is refused, with the code of the API's newest version.
    Refused(ErrorCode),
    /// The producer id and epoch of the client's next transaction.
    Producer(Producer),
    /// The caller must ask again, with an unused producer id.
    NeedsProducerId,
    /// The open transaction.
    Added(Added),
    /// The state of one transactional id.
    Described(describe_transactions_response::TransactionState),
    /// The transactional ids that pass the filter.
    Listed(Vec<list_transactions_response::TransactionState>),
}

/// What the broker does for a shard once the decision's records are committed (TXN-1).
#[derive(Clone, Debug, PartialEq)]
pub enum Work {
    /// Send a transaction's markers.
    SendMarkers(Markers),
    /// Log that the transaction of this id was aborted by its timeout.
    LogTimeout(Arc<str>),
}

/// The broker's settings that decisions use.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// `transaction.max.timeout.ms`.
    pub max_timeout_ms: i32,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i32,
    /// `max.message.bytes` of `__transaction_state`. It bounds the partitions of a transaction.
    pub max_batch_bytes: usize,
}
