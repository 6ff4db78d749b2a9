//! AddOffsetsToTxn (key 25), versions 0 to 4.
//!
//! - 2: PRODUCER_FENCED (KIP-588); 3: flexible; 4: TRANSACTION_ABORTABLE (KIP-890).

use millrace_coordinator::txn::{AddPartitions, Producer};
use millrace_coordinator_runtime::Groups;
use millrace_model::{ErrorCode, Operation, ResourceKind};
use millrace_protocol::messages::add_offsets_to_txn_request::AddOffsetsToTxnRequest;
use millrace_protocol::messages::add_offsets_to_txn_response::AddOffsetsToTxnResponse;

use super::Context;
use crate::api::common::groups;
use crate::api::common::transactions::{
    self, authorize_writer, code_for, connection_of, find_partition,
};
use millrace_data_path::api::common::internal::{self, GROUP_OFFSETS};

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (0, 4);

const FENCED_SINCE: i16 = 2;

/// Adds a group's partition of `__consumer_offsets` to a transaction.
pub async fn handle(context: &Context, request: AddOffsetsToTxnRequest) -> AddOffsetsToTxnResponse {
    let error_code = code_for(context, FENCED_SINCE, add(context, &request).await.err());
    AddOffsetsToTxnResponse { error_code, ..Default::default() }
}

async fn add(context: &Context, request: &AddOffsetsToTxnRequest) -> Result<(), ErrorCode> {
    let id = &request.transactional_id;
    let group = &request.group_id;
    authorize_writer(context, id).await?;
    context.authorize(Operation::Read, ResourceKind::Group, group).await?;
    // Clients look for the group's coordinator only after this request.
    internal::create_missing::<Groups>(context).await;
    let image = context.node.image();
    let index = groups::partition_of(context, &image, group);
    find_partition(&image, GROUP_OFFSETS, index).map_err(|_| ErrorCode::CoordinatorNotAvailable)?;
    let producer = Producer::new(request.producer_id, request.producer_epoch);
    let partitions = vec![(GROUP_OFFSETS.into(), index)];
    let add = AddPartitions { producer, partitions, verify_only: false };
    let connection = connection_of(context, id, producer);
    transactions::add(context, &image, id, add, Some(connection)).await.map(drop)
}
