//! High watermarks of partitions that other brokers lead. The coordinator of a group needs them to
//! show the group's lag, and may have no replicas of the partitions.

use millrace_model::limits::{MAX_ENDS_ASKED, MAX_PEER_MESSAGE_BYTES};
use millrace_model::{BrokerId, Offset, PartitionId};
use millrace_rpc::proto::replication as proto;
use millrace_rpc::proto::replication::replication_server::SERVICE_NAME;
use millrace_rpc::tonic::Status;
use millrace_rpc::{ChannelPurpose, IncomingMessages, OutgoingMessages};

use crate::shared::ReplicationContext;
use crate::wire;

/// The method's name in `proto/`.
pub(crate) const METHOD: &str = "Ends";

/// Asks a leader; see [`crate::Replicas::fetch_high_watermarks`].
pub(crate) async fn fetch(
    shared: &ReplicationContext,
    leader: BrokerId,
    ids: &[PartitionId],
) -> Vec<Option<Offset>> {
    let reply = ask(shared, leader, &ids[..ids.len().min(MAX_ENDS_ASKED)]).await;
    let reply = reply.inspect_err(|error| {
        tracing::debug!(%leader, %error, "a leader did not answer with its high watermarks");
    });
    let ends = reply.unwrap_or_default();
    (0..ids.len()).map(|at| ends.get(at).copied().filter(|end| *end >= 0).map(Offset)).collect()
}

async fn ask(
    shared: &ReplicationContext,
    leader: BrokerId,
    ids: &[PartitionId],
) -> Result<Vec<i64>, Status> {
    let request = proto::EndsRequest { partitions: ids.iter().map(|id| wire::name(*id)).collect() };
    let channel = shared.channels.channel(leader, ChannelPurpose::CatchUp);
    let limit = MAX_PEER_MESSAGE_BYTES;
    let mut answers = channel.open(SERVICE_NAME, METHOD, wire::once(&request), limit).await?;
    let answer = answers.next::<proto::EndsReply>().await?;
    Ok(answer.ok_or_else(|| Status::internal("the call ended without a response"))?.high_watermarks)
}

/// Answers a request for high watermarks.
pub(crate) async fn answer(
    shared: &ReplicationContext,
    mut inbound: IncomingMessages,
) -> Result<OutgoingMessages, Status> {
    let request = inbound.next::<proto::EndsRequest>().await?;
    let partitions = request.unwrap_or_default().partitions;
    if partitions.len() > MAX_ENDS_ASKED {
        return Err(Status::invalid_argument("too many partitions at once"));
    }
    let end = |name: &proto::PartitionName| {
        let id = wire::partition(&name.topic, name.partition)?;
        shared.high_watermark(id, false).map(Offset::get)
    };
    let high_watermarks = partitions.iter().map(|name| end(name).unwrap_or(-1)).collect();
    Ok(wire::once(&proto::EndsReply { high_watermarks }))
}
