//! WriteTxnMarkers (key 27), versions 1 and 2.
//!
//! For `kafka-transactions.sh abort` (KIP-664): coordinators send their markers by gRPC. A marker is
//! refused if the partition knows a newer producer epoch or coordinator epoch. The answer leaves when
//! the marker is committed. Needs Alter or ClusterAction on the cluster. A mirror gets
//! INVALID_TOPIC_EXCEPTION (MIRROR-2).
//!
//! - 1: flexible; 2: the transaction version (KIP-1228), which changes nothing for a tool's marker.

use millrace_model::{ErrorCode, Operation, PartitionId, ProducerEpoch, ProducerId};
use millrace_protocol::messages::write_txn_markers_request::{
    WritableTxnMarker, WriteTxnMarkersRequest,
};
use millrace_protocol::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersResponse,
};
use millrace_storage::{Marker, MarkerSource};

use super::Context;
use millrace_data_path::api::common::errors::{code_of_read, replica_of};
use millrace_data_path::api::common::mirrors;

/// The versions that are served.
pub const VERSIONS: (i16, i16) = (1, 2);

/// Writes the markers in the order of the request.
pub async fn handle(context: &Context, request: WriteTxnMarkersRequest) -> WriteTxnMarkersResponse {
    let right = if context.may_on_cluster(Operation::Alter).await {
        Ok(Operation::Alter)
    } else {
        context.authorize_cluster(Operation::ClusterAction).await.map(|_| Operation::ClusterAction)
    };
    let mut markers = Vec::with_capacity(request.markers.len());
    for marker in &request.markers {
        let mut topics = Vec::with_capacity(marker.topics.len());
        for topic in &marker.topics {
            let mut partitions = Vec::with_capacity(topic.partition_indexes.len());
            for index in &topic.partition_indexes {
                let written = async { write(context, right?, marker, &topic.name, *index).await };
                let error = written.await.err().unwrap_or(ErrorCode::None);
                partitions.push(WritableTxnMarkerPartitionResult::new(*index, error.code()));
            }
            topics.push(WritableTxnMarkerTopicResult::new(topic.name.clone(), partitions));
        }
        markers.push(WritableTxnMarkerResult::new(marker.producer_id, topics));
    }
    WriteTxnMarkersResponse { markers, ..Default::default() }
}

async fn write(
    context: &Context,
    right: Operation,
    sent: &WritableTxnMarker,
    name: &str,
    index: i32,
) -> Result<(), ErrorCode> {
    let image = context.node.image();
    let topic = image.topic_named(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    if mirrors::refuses_transactions(&image, topic) {
        return Err(ErrorCode::InvalidTopicException);
    }
    let id = PartitionId { topic: topic.id, index };
    let view = replica_of(context, &image, id).await?.offsets(None, false);
    let leader_epoch = view.map_err(|failure| code_of_read(&failure))?.leader_epoch;
    if sent.producer_id < 0 || sent.producer_epoch < 0 {
        return Err(ErrorCode::InvalidRequest);
    }
    let marker = Marker {
        producer: ProducerId(sent.producer_id),
        epoch: ProducerEpoch(sent.producer_epoch),
        coordinator_epoch: sent.coordinator_epoch,
        commit: sent.transaction_result,
        source: MarkerSource::Tool,
    };
    context.node.broker().coordinators.transactions.write_marker(id, leader_epoch, marker).await?;
    let verb = if marker.commit { "committed" } else { "aborted" };
    let producer = marker.producer;
    let what = format_args!("{verb} the transaction of producer {producer} in {name}-{index}");
    context.audit_cluster_change(right, what);
    Ok(())
}
