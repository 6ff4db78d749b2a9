//! EndTxn (key 26), versions 0 to 5.
//!
//! - 2: PRODUCER_FENCED (KIP-588); 3: flexible; 4: TRANSACTION_ABORTABLE (KIP-890);
//! - 5: answers with the producer id and epoch of the next transaction (KIP-890).
//!
//! The answer leaves when the outcome is committed. The markers are written after that.

use millrace_coordinator::txn::{Change, End, Outcome, Producer};
use millrace_model::{ErrorCode, Planted};
use millrace_protocol::messages::end_txn_request::EndTxnRequest;
use millrace_protocol::messages::end_txn_response::EndTxnResponse;

use super::Context;
use crate::api::common::transactions::{ask_for_producer, authorize_writer, code_for};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

const FENCED_SINCE: i16 = 2;
const NEW_CLIENT_SINCE: i16 = 5;

/// Commits or aborts a transaction.
pub async fn handle(context: &Context, request: EndTxnRequest) -> EndTxnResponse {
    let next = end(context, &request).await;
    EndTxnResponse {
        error_code: code_for(context, FENCED_SINCE, next.err()),
        producer_id: next.map_or(-1, |next| next.id.get()),
        producer_epoch: next.map_or(-1, |next| next.epoch.get()),
        ..Default::default()
    }
}

async fn end(context: &Context, request: &EndTxnRequest) -> Result<Producer, ErrorCode> {
    authorize_writer(context, &request.transactional_id).await?;
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let outcome = if request.committed { Outcome::Commit } else { Outcome::Abort };
    let new_client = context.api_version >= NEW_CLIENT_SINCE;
    let mut old_client = (!new_client).then_some(producer);
    if Planted::LateEndDecided.is_here() {
        old_client = None;
    }
    let end = |fresh_id| Change::End(End { producer, outcome, new_client, fresh_id });
    ask_for_producer(context, &request.transactional_id, old_client, end).await
}
