//! A broker's answers to the controller's questions about its disks.

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use millrace_config::broker;
use millrace_data_path::node::Node;
use millrace_model::{DirectoryId, PartitionId, TopicId, Uuid};
use millrace_rpc::proto::disks::disks_server::SERVICE_NAME;
use millrace_rpc::proto::disks::{Directory, DisksReport, DisksRequest, Partition, Replica};
use millrace_rpc::tonic::Status;
use millrace_rpc::{Routes, UnaryService};
use millrace_storage::{DirectoryState, MoveRefusal};
use tokio::time::timeout;

/// The replicas in one page. The control thread sends and receives the page, so it must be small.
const PAGE: usize = 20_000;

/// A directory that takes longer for its free space is reported with its last measurement.
const MEASURE_TIMEOUT: Duration = Duration::from_millis(300);

/// The gRPC service that the active controller calls.
#[derive(Clone)]
pub(super) struct Service(Weak<Node>);

/// The routes of that service, for each listener at which the quorum may call this node.
pub(crate) fn routes(node: &Arc<Node>) -> Routes {
    millrace_rpc::unary_routes(Service(Arc::downgrade(node)))
}

impl UnaryService for Service {
    const SERVICE: &'static str = SERVICE_NAME;
    const METHOD: &'static str = "Report";
    const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
    type Request = DisksRequest;
    type Answer = DisksReport;

    async fn answer(self, request: DisksRequest) -> Result<DisksReport, Status> {
        let node = self.0.upgrade().ok_or_else(|| Status::unavailable("the broker has stopped"))?;
        let service = node.host.service.clone();
        service.run(Box::pin(report(node, request))).await
    }
}

/// Begins the relocations of the request, and then reports.
pub(super) async fn report(node: Arc<Node>, request: DisksRequest) -> Result<DisksReport, Status> {
    let Some(broker) = node.broker.get() else {
        return Err(Status::unavailable("the broker has not opened its logs"));
    };
    for wanted in &request.relocations {
        relocate(&node, wanted).await?;
    }
    // A copy that ends after this line is still listed, so no report shows a move as neither running nor done.
    let futures = broker.store.futures().into_iter();
    let futures = futures.map(|one| replica(one.id, one.directory, one.missing_bytes)).collect();
    let counts_deleted = request.wants_all && request.after.is_none();
    let listed = node.clone();
    let replicas = node.host.service.blocking(move || list(&listed, &request)).await;
    let online = broker.store.directories().into_iter().filter(|state| state.offline().is_none());
    let directories = join_all(online.map(|state| describe(&node, state, counts_deleted))).await;
    Ok(DisksReport { directories, has_more: replicas.len() == PAGE, replicas, futures })
}

fn list(node: &Node, request: &DisksRequest) -> Vec<Replica> {
    let image = node.image();
    let sized = |id: PartitionId| {
        let (directory, bytes) = node.broker().partitions.get(id).local_size(&image)?;
        Some((id, directory, bytes))
    };
    let encode = |(id, directory, bytes)| replica(id, directory, bytes);
    if !request.wants_all {
        return request
            .listed
            .iter()
            .filter_map(decode_partition)
            .filter_map(sized)
            .map(encode)
            .collect();
    }
    let after = request.after.as_ref().and_then(decode_partition);
    let hosted = image.hosted_by(node.id).map(|(id, _)| id).skip_while(|id| Some(*id) <= after);
    hosted.filter_map(sized).filter(|(.., bytes)| *bytes > 0).take(PAGE).map(encode).collect()
}

async fn describe(node: &Node, state: DirectoryState, counts_deleted: bool) -> Directory {
    let store = &node.broker().store;
    let measuring = async {
        let deleted_bytes = if counts_deleted { store.deleted_bytes(state.id).await } else { 0 };
        Some((store.space(state.id).await.ok()?, deleted_bytes))
    };
    let limit = if counts_deleted { 10 * MEASURE_TIMEOUT } else { MEASURE_TIMEOUT };
    let measured = timeout(limit, measuring).await.ok().flatten();
    let last =
        millrace_host::disk::Space { free_bytes: state.space.free, total_bytes: state.space.total };
    let (space, deleted_bytes) = measured.unwrap_or((last, 0));
    Directory {
        id: encode_id(state.id.0),
        path: state.path.display().to_string(),
        total_bytes: space.total_bytes,
        free_bytes: space.free_bytes,
        reserve_bytes: state.space.reserve,
        deleted_bytes,
    }
}

/// A refusal of the store is logged. The controller then finds no copy in the report, and gives the move up.
async fn relocate(node: &Node, wanted: &Replica) -> Result<(), Status> {
    let broker = node.broker();
    let (id, directory, _) =
        decode_replica(wanted).ok_or_else(|| Status::invalid_argument("no id"))?;
    let image = node.image();
    let Some(job) = image.job().filter(|_| image.job_move(id).is_some()) else {
        return Err(Status::unavailable("the broker does not know the job yet"));
    };
    let default_rate = || node.config().settings.get(broker::MILLRACE_MOVE_BYTES_PER_SECOND);
    let rate = job.pace.throttle.unwrap_or_else(default_rate);
    let _awake = broker.replicas.awake(id).await;
    let target = broker.store.directories().into_iter().find(|state| state.id == directory);
    let begun = target.ok_or(MoveRefusal::NoDirectory);
    if let Err(why) = begun.and_then(|target| broker.store.move_log_for_job(id, &target.path, rate))
    {
        let partition = image.partition_name(id);
        tracing::warn!(partition, %why, "cannot move a replica to another directory; it stays where it is");
    }
    Ok(())
}

fn encode_id(id: Uuid) -> Bytes {
    Bytes::copy_from_slice(&id.0)
}

pub(super) fn decode_id(bytes: &[u8]) -> Option<Uuid> {
    bytes.try_into().ok().map(Uuid)
}

pub(super) fn partition(id: PartitionId) -> Partition {
    Partition { topic: encode_id(id.topic.0), index: id.index }
}

fn decode_partition(partition: &Partition) -> Option<PartitionId> {
    Some(PartitionId { topic: TopicId(decode_id(&partition.topic)?), index: partition.index })
}

pub(super) fn replica(id: PartitionId, directory: DirectoryId, bytes: u64) -> Replica {
    Replica { partition: Some(partition(id)), directory: encode_id(directory.0), bytes }
}

pub(super) fn decode_replica(replica: &Replica) -> Option<(PartitionId, DirectoryId, u64)> {
    let id = decode_partition(replica.partition.as_ref()?)?;
    Some((id, DirectoryId(decode_id(&replica.directory)?), replica.bytes))
}
