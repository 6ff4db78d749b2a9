//! ListTransactions (key 66), versions 0 to 2 (KIP-664).
//!
//! - 1: only transactions that are open for longer than a duration (KIP-994); 2: a pattern for the
//!   transactional id (KIP-1152).
//!
//! Ids that the client may not describe are left out.

use std::sync::Arc;

use futures::future::join_all;
use millrace_coordinator::group::append_error_code;
use millrace_coordinator::txn::{Filter, Request, Response, State};
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::list_transactions_request::ListTransactionsRequest;
use millrace_protocol::messages::list_transactions_response::{
    ListTransactionsResponse, TransactionState,
};

use super::Context;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 2);

/// Lists the transactional ids that this broker coordinates.
pub async fn handle(
    context: &Context,
    request: ListTransactionsRequest,
) -> ListTransactionsResponse {
    let unknown = request.state_filters.iter().filter(|name| !State::exists(name));
    let unknown_state_filters = unknown.cloned().collect();
    let mut response = ListTransactionsResponse { unknown_state_filters, ..Default::default() };
    match list(context, request).await {
        Ok(listed) => response.transaction_states = listed,
        Err(error) => response.error_code = error.code(),
    }
    response
}

async fn list(
    context: &Context,
    request: ListTransactionsRequest,
) -> Result<Vec<TransactionState>, ErrorCode> {
    let request = Request::List(Arc::new(Filter::of(request)?));
    let coordinator = &context.node.broker().coordinators.transactions.coordinator;
    let shards = coordinator.partitions().into_iter();
    let mut listed = Vec::new();
    for answer in join_all(shards.map(|shard| coordinator.call(shard, request.clone()))).await {
        match answer {
            Ok(Response::Listed(more)) => listed.extend(more),
            Ok(other) => unreachable!("a shard answered List with {other:?}"),
            // The partition has moved; its new coordinator lists its ids.
            Err(ErrorCode::NotCoordinator) => {}
            Err(error) => return Err(append_error_code(error)),
        }
    }
    let ids = listed.iter().map(|one| one.transactional_id.as_str());
    let grants = context.filter(Operation::Describe, ResourceKind::TransactionalId, ids).await;
    listed.retain(|one| grants.allows(&one.transactional_id));
    Ok(listed)
}
