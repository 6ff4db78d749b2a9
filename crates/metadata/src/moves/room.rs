//! The room in each log directory, after the copies that are on their way there.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use millrace_model::space::Size;
use millrace_model::{BrokerId, DirectoryId, ErrorCode, PartitionId};

use super::reports::{DirectoryReport, Reports};
use crate::decide::{Reassignment, Refusal};
use crate::image::Image;

/// A replica that a directory is receiving.
#[derive(Clone, Copy)]
struct Inflow {
    partition: PartitionId,
    /// The bytes that have arrived.
    copied: u64,
    missing: u64,
}

/// One directory.
struct Room<'a> {
    report: &'a DirectoryReport,
    /// The directory is cordoned or slow.
    is_closed: bool,
    /// The replicas that reassignments add.
    inflows: Vec<Inflow>,
    /// The bytes that are still to arrive, also from other directories of the broker.
    missing: u64,
}

/// The directories of all brokers that have reported.
pub(super) struct Rooms<'a>(BTreeMap<BrokerId, Vec<Room<'a>>>);

impl Room<'_> {
    /// The bytes that further moves may copy here.
    fn left(&self) -> u64 {
        self.report.space.room().saturating_sub(self.missing)
    }
}

impl<'a> Rooms<'a> {
    pub fn of(image: &Image, reports: &'a Reports) -> Rooms<'a> {
        let mut rooms = Rooms(BTreeMap::new());
        for (id, broker) in &reports.0 {
            let room = |report: &'a DirectoryReport| {
                let futures = broker.futures.iter().filter(|future| future.directory == report.id);
                let missing = futures.map(|future| future.missing_bytes).sum();
                let is_closed = image.broker(*id).is_none_or(|known| known.is_closed(report.id));
                Room { report, is_closed, inflows: Vec::new(), missing }
            };
            rooms.0.insert(*id, broker.directories.iter().map(room).collect());
        }
        for (id, partition) in image.reassigning() {
            let size = reports.size(id, &partition.replicas);
            for broker in partition.adding.iter().filter(|one| !partition.isr.contains(one)) {
                let replica = reports.replica(*broker, id);
                let copied = replica.map_or(0, |replica| replica.bytes);
                let directory =
                    replica.map(|one| one.directory).or_else(|| partition.directory(*broker));
                if let Some(room) = rooms.find(*broker, directory) {
                    room.inflows.push(Inflow { partition: id, copied, missing: size - copied });
                    room.missing += size - copied;
                }
            }
        }
        rooms
    }

    /// The directory with this id. Without one, the broker chooses, and takes a directory with room if it has one.
    fn find(&mut self, broker: BrokerId, directory: Option<DirectoryId>) -> Option<&mut Room<'a>> {
        let rank = |room: &&mut Room<'_>| {
            (Some(room.report.id) == directory, !room.is_closed, room.left())
        };
        self.0.get_mut(&broker)?.iter_mut().max_by_key(rank)
    }

    /// The bytes that are still to arrive in a directory.
    pub fn missing(&self, broker: BrokerId, directory: DirectoryId) -> u64 {
        let mut rooms = self.0.get(&broker).into_iter().flatten();
        rooms.find(|room| room.report.id == directory).map_or(0, |room| room.missing)
    }

    /// Reserves the room for a new copy.
    ///
    /// # Errors
    /// Why the copy cannot begin, as the end of a sentence that starts with the partition's name.
    pub fn reserve(
        &mut self,
        broker: BrokerId,
        directory: Option<DirectoryId>,
        bytes: u64,
    ) -> Result<(), String> {
        let Some(room) = self.find(broker, directory) else {
            return Err(format!("needs broker {broker}, which does not report its free space"));
        };
        let path = &room.report.path;
        if room.is_closed {
            return Err(format!("needs {path} of broker {broker}, which is cordoned or slow"));
        }
        if bytes > room.left() {
            let left = Size(room.left());
            return Err(format!(
                "needs {} in {path} of broker {broker}, which has room for {left}",
                Size(bytes)
            ));
        }
        room.missing += bytes;
        Ok(())
    }

    /// The reassignments that must stop because they would fill their target, each with the reason. The largest
    /// stop first, until the others fit.
    pub fn overflowing(&self, image: &Image) -> Vec<(PartitionId, String)> {
        let mut stopped = BTreeMap::new();
        for (broker, room) in
            self.0.iter().flat_map(|(id, all)| all.iter().map(move |room| (id, room)))
        {
            let DirectoryReport { path, space, .. } = room.report;
            let mut excess = room.missing.saturating_sub(space.room_for_running());
            let mut inflows = room.inflows.clone();
            inflows.sort_by_key(|inflow| Reverse(inflow.missing));
            for Inflow { partition, copied, missing } in inflows {
                if excess == 0 || missing == 0 {
                    break;
                }
                excess = excess.saturating_sub(copied + missing);
                let reason = format!(
                    "the move of {} was stopped before it filled {path} of broker {broker}: moves \
                     still had to copy {} there, and there was room for {}",
                    image.partition_name(partition),
                    Size(room.missing),
                    Size(space.room_for_running())
                );
                stopped.insert(partition, reason);
            }
        }
        Vec::from_iter(stopped)
    }
}

/// Checks that the new replicas of a request by Kafka's API fit on their brokers. They all copy at once, so the space
/// that they free elsewhere does not count. A broker that has not reported is not checked.
///
/// # Errors
/// INVALID_REPLICA_ASSIGNMENT, with the numbers.
pub fn check_fit(image: &Image, reports: &Reports, asked: &[Reassignment]) -> Result<(), Refusal> {
    let mut rooms = Rooms::of(image, reports);
    let mut sizes: BTreeMap<BrokerId, Vec<u64>> = BTreeMap::new();
    for (id, target) in
        asked.iter().filter_map(|one| one.partition(image).zip(one.replicas.as_ref()))
    {
        let Some(partition) = image.partition(id) else { continue };
        for broker in target.iter().filter(|broker| !partition.replicas.contains(broker)) {
            sizes.entry(*broker).or_default().push(reports.size(id, &partition.replicas));
        }
    }
    for (broker, mut sizes) in sizes {
        let Some(own) = rooms.0.get_mut(&broker).filter(|own| !own.is_empty()) else { continue };
        // An operator may choose a slow broker, and a cordoned one gets Kafka's refusal.
        if own.iter().all(|room| room.is_closed) {
            own.iter_mut().for_each(|room| room.is_closed = false);
        }
        let open = || own.iter().filter(|room| !room.is_closed).map(Room::left);
        let room = open().fold(0, u64::saturating_add);
        let largest_room = open().max().unwrap_or(0);
        sizes.sort_unstable_by_key(|size| Reverse(*size));
        if sizes.iter().any(|size| rooms.reserve(broker, None, *size).is_err()) {
            let why = format!(
                "The reassignment does not fit on broker {broker}: it copies {} there, the largest \
                 replica has {}, and the broker's disks have room for {}, at most {} on one disk.",
                Size(sizes.iter().sum()),
                Size(sizes[0]),
                Size(room),
                Size(largest_room)
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, why));
        }
    }
    Ok(())
}
