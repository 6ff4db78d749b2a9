//! DescribeTransactions (KIP-664).

use std::collections::BTreeSet;

use millrace_protocol::messages::describe_transactions_response::{TopicData, TransactionState};

use super::decision::SoftState;
use super::state::{State, Transaction, by_topic};

/// The state of a transactional id. A transaction that is being ended names only the partitions
/// that still lack the marker.
pub(super) fn describe(
    id: &str,
    transaction: &Transaction,
    ending: Option<&SoftState>,
) -> TransactionState {
    let none = BTreeSet::new();
    let topics = by_topic(match transaction.state {
        State::Prepare(_) => ending.map_or(&none, |soft| &soft.unconfirmed),
        _ => &transaction.partitions,
    });
    let topics = topics.into_iter().map(|(name, indexes)| TopicData::new(name.to_owned(), indexes));
    TransactionState {
        transactional_id: id.to_owned(),
        transaction_state: transaction.state.name().to_owned(),
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_start_time_ms: match transaction.state {
            State::Empty => -1,
            _ => transaction.started.get(),
        },
        producer_id: transaction.producer.id.get(),
        producer_epoch: transaction.producer.epoch.get(),
        topics: topics.collect(),
        ..Default::default()
    }
}
