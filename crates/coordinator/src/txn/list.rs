//! ListTransactions (KIP-664, KIP-994, KIP-1152), and counts for metrics.

use std::collections::{BTreeMap, BTreeSet};

use millrace_model::{ErrorCode, Timestamp};
use millrace_protocol::messages::list_transactions_request::ListTransactionsRequest;
use millrace_protocol::messages::list_transactions_response::TransactionState;

use super::Transaction;
use crate::regex::TopicExpression;

/// Which transactional ids are listed. An empty condition passes all.
#[derive(Debug)]
pub struct Filter {
    states: BTreeSet<String>,
    producer_ids: BTreeSet<i64>,
    open_for_more_than_ms: Option<i64>,
    pattern: Option<TopicExpression>,
}

impl Filter {
    /// The filter of a request.
    ///
    /// # Errors
    /// INVALID_REGULAR_EXPRESSION.
    pub fn of(request: ListTransactionsRequest) -> Result<Filter, ErrorCode> {
        let pattern = request.transactional_id_pattern.filter(|pattern| !pattern.is_empty());
        let pattern = pattern.as_deref().map(TopicExpression::parse).transpose();
        Ok(Filter {
            states: request.state_filters.into_iter().collect(),
            producer_ids: request.producer_id_filters.into_iter().collect(),
            open_for_more_than_ms: Some(request.duration_filter).filter(|ms| *ms >= 0),
            pattern: pattern.map_err(|_| ErrorCode::InvalidRegularExpression)?,
        })
    }

    /// The line of a transactional id, if it passes.
    pub(super) fn list(
        &self,
        id: &str,
        transaction: &Transaction,
        now: Timestamp,
    ) -> Option<TransactionState> {
        let state = transaction.state;
        let producer_id = transaction.producer.id.get();
        let age_ms = now.get().saturating_sub(transaction.started.get());
        let passes = (self.states.is_empty() || self.states.contains(state.name()))
            && (self.producer_ids.is_empty() || self.producer_ids.contains(&producer_id))
            && self.open_for_more_than_ms.is_none_or(|least| state.is_open() && age_ms > least)
            && self.pattern.as_ref().is_none_or(|pattern| pattern.matches(id));
        passes.then(|| TransactionState {
            transactional_id: id.to_owned(),
            producer_id,
            transaction_state: state.name().to_owned(),
            ..Default::default()
        })
    }
}

/// The transactional ids of one shard, for metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransactionCounts {
    /// The number of transactional ids in each state, by the name of the state.
    pub by_state: BTreeMap<&'static str, i64>,
    /// When the oldest transaction began that is not complete.
    pub oldest_open: Option<Timestamp>,
}

impl TransactionCounts {
    pub(super) fn add(mut self, transaction: &Transaction) -> TransactionCounts {
        *self.by_state.entry(transaction.state.name()).or_default() += 1;
        if transaction.state.is_open() {
            self.oldest_open = self.oldest_open.into_iter().chain([transaction.started]).min();
        }
        self
    }
}
