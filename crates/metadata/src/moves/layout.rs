//! The planner's view of the cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use millrace_model::space::Space;
use millrace_model::{BrokerId, DirectoryId, PartitionId};
use millrace_placement::{self as placement, BrokerState, Layout, Replica};

use super::reports::{DirectoryReport, Reports};
use super::room::Rooms;
use crate::broker::Share;
use crate::config::{Resource, names};
use crate::image::Image;
use crate::partition::SharedState;

/// The cluster as it will be once the running reassignments have ended and the deleted replicas are removed. A plan
/// from the present state would move replicas that are already leaving.
///
/// For the balancer, a broker that an operator has emptied counts as cordoned.
pub fn layout(image: &Image, reports: &Reports, limit_percent: u8, is_automatic: bool) -> Layout {
    let rooms = Rooms::of(image, reports);
    let mut freed: BTreeMap<DirectoryId, u64> = BTreeMap::new();
    for (id, partition) in image.reassigning() {
        for replica in partition.removing.iter().filter_map(|broker| reports.replica(*broker, id)) {
            *freed.entry(replica.directory).or_default() += replica.bytes;
        }
    }
    let ids = BTreeSet::from_iter(image.brokers().map(|broker| broker.id).chain(image.hosts()));
    let brokers = ids.into_iter().map(|id| {
        let known = image.broker(id);
        let directory = |report: &DirectoryReport| {
            let gained = report.deleted_bytes + freed.get(&report.id).unwrap_or(&0);
            let free = report
                .space
                .free
                .saturating_add(gained)
                .saturating_sub(rooms.missing(id, report.id));
            placement::Directory {
                id: report.id,
                path: report.path.clone(),
                space: Space { free: free.min(report.space.total), ..report.space },
                is_closed: known.is_none_or(|known| known.is_closed(report.id)),
            }
        };
        let reported = reports.0.get(&id).into_iter().flat_map(|report| &report.directories);
        placement::Broker {
            id,
            rack: known.and_then(|known| known.rack.clone()),
            state: state_of(image, id, is_automatic),
            directories: reported.map(directory).collect(),
        }
    });
    Layout { brokers: brokers.collect(), partitions: partitions(image, reports), limit_percent }
}

/// Whether a broker takes new replicas, from an operator or from the balancer.
pub fn state_of(image: &Image, id: BrokerId, is_automatic: bool) -> BrokerState {
    let Some(broker) = image.broker(id).filter(|broker| broker.is_active()) else {
        return BrokerState::Down;
    };
    let is_emptied = broker.share == Share::Unknown && image.load(id).replicas == 0;
    if image.is_cordoned(id) || (is_automatic && is_emptied) {
        BrokerState::Cordoned
    } else if broker.directories.iter().all(|directory| broker.is_closed(*directory)) {
        BrokerState::Slow
    } else {
        BrokerState::Up
    }
}

fn partitions(image: &Image, reports: &Reports) -> Vec<placement::Partition> {
    let mut lists: BTreeSet<Arc<[Replica]>> = BTreeSet::new();
    let mut topic = None;
    let mut is_pinned = false;
    let mut partitions = Vec::with_capacity(image.partition_count());
    for (id, state) in image.partitions() {
        if topic.replace(id.topic) != Some(id.topic) {
            let resource = image.topic(id.topic).map(|topic| Resource::topic(&topic.name));
            let value = resource.and_then(|resource| image.config(&resource, names::PINNED));
            is_pinned = value.is_some_and(|text| text.trim().eq_ignore_ascii_case("true"));
        }
        let replicas = replicas_of(image, reports, id, state);
        let replicas = lists.get(&replicas[..]).cloned().unwrap_or_else(|| {
            let list: Arc<[Replica]> = replicas.into();
            lists.insert(list.clone());
            list
        });
        let bytes = reports.size(id, &state.replicas);
        partitions.push(placement::Partition {
            id,
            replicas,
            leader: state.leader,
            bytes,
            is_pinned,
        });
    }
    partitions
}

fn replicas_of(
    image: &Image,
    reports: &Reports,
    id: PartitionId,
    state: &SharedState,
) -> Vec<Replica> {
    let replica = |broker: BrokerId| {
        let future = reports.future(broker, id).map(|future| future.directory);
        let reported = future.or_else(|| Some(reports.replica(broker, id)?.directory));
        let directory = reported.or_else(|| state.directory(broker)).unwrap_or_default();
        let is_offline = !image.is_active(broker) || !image.serves(broker, state);
        Replica { broker, directory, is_offline }
    };
    state.target().into_iter().map(replica).collect()
}
