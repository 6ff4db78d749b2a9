//! The controller asks the brokers about their disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use millrace_data_path::node::Node;
use millrace_metadata::Image;
use millrace_metadata::moves::{
    BrokerReport, DirectoryReport, FutureReport, Relocation, ReplicaReport, Reports,
};
use millrace_model::space::Space;
use millrace_model::{BrokerId, DirectoryId, PartitionId};
use millrace_rpc::proto::disks::{Directory, DisksReport, DisksRequest};
use tokio::time::timeout;

use super::disks::{self, Service};

/// How long a broker may take for one page of all its replicas.
const PAGE_TIMEOUT: Duration = Duration::from_secs(10);

/// How long a broker may take for a few replicas. The moves of the other brokers wait for this long.
const LIST_TIMEOUT: Duration = Duration::from_secs(2);

/// The directories and all replicas of the active brokers that answer.
pub(super) async fn of_all(node: &Arc<Node>, image: &Image) -> Reports {
    let pages = async |id: BrokerId| {
        let mut request = DisksRequest { wants_all: true, ..DisksRequest::default() };
        let mut all: Option<BrokerReport> = None;
        loop {
            let page = ask(node, id, request.clone(), PAGE_TIMEOUT).await?;
            let has_more = page.has_more;
            request.after = page.replicas.last().and_then(|last| last.partition.clone());
            let page = decode(page);
            match &mut all {
                Some(all) => all.replicas.extend(page.replicas),
                None => all = Some(page),
            }
            if !has_more {
                return Some((id, all?));
            }
        }
    };
    Reports(join_all(active(image).map(pages)).await.into_iter().flatten().collect())
}

/// The directories of the active brokers that answer, and their replicas of the partitions that are being reassigned
/// or are among `others`.
pub(crate) async fn of_moving(
    node: &Arc<Node>,
    image: &Image,
    others: impl Iterator<Item = PartitionId>,
) -> Reports {
    let ids = BTreeSet::from_iter(image.reassigning().map(|(id, _)| id).chain(others));
    let mut requests = BTreeMap::from_iter(active(image).map(|id| (id, DisksRequest::default())));
    for (id, partition) in ids.into_iter().filter_map(|id| Some((id, image.partition(id)?))) {
        for broker in &partition.replicas {
            requests.entry(*broker).and_modify(|request| request.listed.push(disks::partition(id)));
        }
    }
    let answers = requests
        .into_iter()
        .map(async |(id, request)| Some((id, decode(ask(node, id, request, LIST_TIMEOUT).await?))));
    Reports(join_all(answers).await.into_iter().flatten().collect())
}

/// Asks a broker to begin a move between its directories. Returns whether the broker has handled the request.
pub(super) async fn relocate(node: &Arc<Node>, wanted: Relocation) -> bool {
    let relocations = vec![disks::replica(wanted.partition, wanted.directory, 0)];
    let request = DisksRequest { relocations, ..DisksRequest::default() };
    ask(node, wanted.broker, request, LIST_TIMEOUT).await.is_some()
}

fn active(image: &Image) -> impl Iterator<Item = BrokerId> {
    image.brokers().filter(|broker| broker.is_active()).map(|broker| broker.id)
}

async fn ask(
    node: &Arc<Node>,
    id: BrokerId,
    request: DisksRequest,
    limit: Duration,
) -> Option<DisksReport> {
    let asking = async {
        if id == node.id {
            return disks::report(node.clone(), request).await;
        }
        node.quorum.channel_to(id).ask::<Service>(&request).await
    };
    let answer = timeout(limit, Box::pin(asking)).await.ok()?;
    answer
        .inspect_err(|error| tracing::debug!(%id, %error, "a broker does not report its disks"))
        .ok()
}

fn decode(report: DisksReport) -> BrokerReport {
    let directory = |one: Directory| {
        Some(DirectoryReport {
            id: DirectoryId(disks::decode_id(&one.id)?),
            path: one.path,
            space: Space {
                total: one.total_bytes,
                free: one.free_bytes,
                reserve: one.reserve_bytes,
            },
            deleted_bytes: one.deleted_bytes,
        })
    };
    let replicas = report.replicas.iter().filter_map(disks::decode_replica);
    let futures = report.futures.iter().filter_map(disks::decode_replica);
    BrokerReport {
        directories: report.directories.into_iter().filter_map(directory).collect(),
        replicas: replicas
            .map(|(id, directory, bytes)| ReplicaReport { id, directory, bytes })
            .collect(),
        futures: futures
            .map(|(id, directory, missing_bytes)| FutureReport { id, directory, missing_bytes })
            .collect(),
    }
}
