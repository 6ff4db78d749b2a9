//! InitProducerId (key 22), versions 0 to 5.
//!
//! - 2: flexible; 3: the current id and epoch (KIP-360); 4: PRODUCER_FENCED (KIP-588);
//! - 5: TRANSACTION_ABORTABLE (KIP-890).
//!
//! If the transactional id has an open transaction, the answer waits until it is aborted.
//!
//! Left out: version 6, two-phase commit (KIP-939), which is not stable in Kafka.

use millrace_coordinator::txn::{Change, InitProducerId, Producer};
use millrace_model::{ErrorCode, Operation};
use millrace_protocol::messages::init_producer_id_request::InitProducerIdRequest;
use millrace_protocol::messages::init_producer_id_response::InitProducerIdResponse;

use super::Context;
use crate::api::common::transactions::{
    ask_for_producer, authorize_writer, code_for, unused_producer_id,
};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 5);

const FENCED_SINCE: i16 = 4;

/// Gives an idempotent producer an unused id, and a transactional one its id's next epoch.
pub async fn handle(context: &Context, request: InitProducerIdRequest) -> InitProducerIdResponse {
    let producer = init(context, &request).await;
    InitProducerIdResponse {
        error_code: code_for(context, FENCED_SINCE, producer.err()),
        producer_id: producer.map_or(-1, |producer| producer.id.get()),
        producer_epoch: producer.map_or(-1, |producer| producer.epoch.get()),
        ..Default::default()
    }
}

async fn init(context: &Context, request: &InitProducerIdRequest) -> Result<Producer, ErrorCode> {
    if let Some(id) = &request.transactional_id {
        authorize_writer(context, id).await?;
    } else if !context.may_write_any_topic().await {
        context.authorize_cluster(Operation::IdempotentWrite).await?;
    }
    let producer = match (request.producer_id, request.producer_epoch) {
        (-1, -1) => None,
        (-1, _) | (_, -1) => return Err(ErrorCode::InvalidRequest),
        (id, epoch) => Some(Producer::new(id, epoch)),
    };
    let Some(id) = &request.transactional_id else {
        return Ok(Producer::new(unused_producer_id(context).await?.get(), 0));
    };
    let timeout_ms = request.transaction_timeout_ms;
    let init = |fresh_id| Change::InitProducerId(InitProducerId { timeout_ms, producer, fresh_id });
    ask_for_producer(context, id, None, init).await
}
