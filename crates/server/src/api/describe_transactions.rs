//! DescribeTransactions (key 65), version 0 (KIP-664).
//!
//! A transaction that is being ended names only the partitions that still lack its marker. Topics
//! that the client may not describe are left out. An id that is named twice is answered once.

use std::collections::BTreeSet;

use millrace_coordinator::txn::{Request, Response};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::describe_transactions_request::DescribeTransactionsRequest;
use millrace_protocol::messages::describe_transactions_response::{
    DescribeTransactionsResponse, TransactionState,
};

use super::Context;
use crate::api::common::transactions::ask;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 0);

/// Describes transactional ids that this broker coordinates.
pub async fn handle(
    context: &Context,
    request: DescribeTransactionsRequest,
) -> DescribeTransactionsResponse {
    let mut transaction_states = Vec::new();
    let mut seen = BTreeSet::new();
    for id in &request.transactional_ids {
        if seen.insert(id) {
            let described = describe(context, id).await.unwrap_or_else(|error| TransactionState {
                transactional_id: id.clone(),
                error_code: error.code(),
                ..Default::default()
            });
            transaction_states.push(described);
        }
    }
    DescribeTransactionsResponse { transaction_states, ..Default::default() }
}

async fn describe(context: &Context, id: &str) -> Result<TransactionState, ErrorCode> {
    context.authorize(Operation::Describe, ResourceKind::TransactionalId, id).await?;
    let request = Request::Describe(id.into());
    let mut state = match ask(context, &context.node.image(), id, request, None).await? {
        Response::Described(state) => state,
        other => unreachable!("a shard answered Describe with {other:?}"),
    };
    let names = state.topics.iter().map(|topic| topic.topic.as_str());
    let grants = context.filter(Operation::Describe, ResourceKind::Topic, names).await;
    state.topics.retain(|topic| grants.allows(&topic.topic));
    Ok(state)
}
