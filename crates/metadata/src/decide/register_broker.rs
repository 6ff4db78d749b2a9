//! Registration of brokers: a new incarnation ends the old one (REPL-13, REPL-14 and REPL-26, KIP-631, KIP-966).

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, Durability, ErrorCode, Incarnation, PartitionId,
};

use super::{Decision, Draft, Refusal, all_or_nothing, check_cluster_id, refuse};
use crate::broker::{Broker, Listener, Share};
use crate::feature::{self, FeatureRange};
use crate::image::Image;
use crate::partition::{Partition, UNASSIGNED_DIRECTORY};
use crate::record::Record;
use crate::sessions::Sessions;

/// A broker's request to register.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Registration {
    /// `node.id`.
    pub id: BrokerId,
    /// The cluster it was formatted for.
    pub cluster_id: String,
    /// This run of its process.
    pub incarnation: Incarnation,
    /// Where the broker is reached.
    pub listeners: Vec<Listener>,
    /// The name of the listener on which it serves other nodes.
    pub node_listener: Option<String>,
    /// See [`Broker::file_defaults`].
    pub file_defaults: BTreeMap<String, String>,
    /// `broker.rack`.
    pub rack: Option<String>,
    /// What the broker can run.
    pub features: Vec<FeatureRange>,
    /// The broker's log directories that are online.
    pub directories: Vec<DirectoryId>,
    /// Whether the broker has log directories that it cannot read. If so, a recorded directory that
    /// is not in `directories` may come back. Otherwise that directory and its data are gone.
    pub has_offline_directories: bool,
    /// The epoch under which it stopped, if it stopped cleanly.
    pub clean_shutdown_epoch: Option<BrokerEpoch>,
    /// Whether its logs begin and end where that clean stop left them.
    pub is_sealed: bool,
    /// Which logs it has. That matters only if one of its directories is gone.
    pub logs: LogList,
}

/// The partitions of which a broker has records, by the directory that holds them.
pub type LogsByDirectory = BTreeMap<DirectoryId, Vec<PartitionId>>;

/// What a registration says of the broker's logs. The list can be long, so it is sent only on request.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum LogList {
    /// The broker registers again with the list if it is refused with LOG_DIR_NOT_FOUND.
    #[default]
    OnRequest,
    /// The broker has these logs.
    Listed(LogsByDirectory),
}

/// Registers a broker and replies with its epoch. A new incarnation starts fenced and loses the
/// leaderships of the old one. The same incarnation keeps its epoch and its state.
///
/// Refusals: INCONSISTENT_CLUSTER_ID; DUPLICATE_BROKER_REGISTRATION while another incarnation's
/// session is alive; INVALID_REGISTRATION for directories; UNSUPPORTED_VERSION when it cannot run a
/// finalized feature; LOG_DIR_NOT_FOUND to ask for the [`LogList`].
pub fn register_broker(
    image: &Image,
    sessions: &Sessions,
    registration: &Registration,
    now: Duration,
) -> Decision<Result<BrokerEpoch, Refusal>> {
    all_or_nothing(image, |draft| {
        check_cluster_id(image, &registration.cluster_id)?;
        let known = image.broker(registration.id).map(|known| &**known);
        let same = known.filter(|k| k.incarnation == registration.incarnation);
        let replaced = known.filter(|_| same.is_none());
        // If all brokers have died, they leave the ISRs together, so that each stays eligible.
        let all_may_be_dead =
            replaced.is_some_and(|old| !old.fenced) && sessions.has_heard_no_broker();
        let dead = if all_may_be_dead { sessions.expired(image, now) } else { Vec::new() };
        let is_taken = replaced.is_some() && sessions.is_taken(registration.id, now);
        if is_taken || (all_may_be_dead && dead.is_empty()) {
            let why = "Another broker is registered with that broker id. If the broker was \
                       recently restarted this should self-resolve once the heartbeat manager \
                       expires the broker's session.";
            return refuse(ErrorCode::DuplicateBrokerRegistration, why);
        }
        check_directories(image, registration)?;
        super::releases::check_level(image, &registration.features)?;
        check_features(image, registration)?;
        super::tiers::check_store(image, &registration.features)?;
        if registration.logs == LogList::OnRequest
            && replaced.is_some_and(|old| may_have_moved_logs(old, registration))
        {
            return refuse(ErrorCode::LogDirNotFound, "A directory is gone; list the logs.");
        }
        draft.fence_together(&dead);
        match same {
            Some(known) => draft.amend(known, registration),
            None => draft.begin_incarnation(known, registration),
        }
        draft.follow_broker_files();
        draft.finalize_if_new();
        Ok(draft.broker(registration.id).epoch)
    })
}

/// Whether a directory of the broker is gone for good, and logs from there would count if they were in another one.
/// Such a log may be an old copy, so it is compared with another replica (REPL-26).
fn may_have_moved_logs(known: &Broker, registration: &Registration) -> bool {
    let is_gone = |directory| !registration.directories.contains(directory);
    !registration.has_offline_directories && known.directories.iter().any(is_gone)
}

impl Draft {
    /// Updates the registration of a running incarnation. It can lose directories but not gain any.
    fn amend(&mut self, known: &Broker, registration: &Registration) {
        let amended = updated(known.clone(), registration);
        if amended != *known {
            self.push(Record::RegisterBroker(amended));
        }
        let gone = known.directories.iter().copied();
        let gone: Vec<_> = gone.filter(|d| !registration.directories.contains(d)).collect();
        self.fail_directories(known.id, &gone);
    }

    fn begin_incarnation(&mut self, known: Option<&Broker>, registration: &Registration) {
        let id = registration.id;
        let broker = Broker {
            id,
            epoch: self.image.next_broker_epoch(),
            incarnation: registration.incarnation,
            directories: registration.directories.clone(),
            marks: known.map(|k| k.marks.among(&registration.directories)).unwrap_or_default(),
            share: known.map_or_else(|| self.first_share(registration), |known| known.share),
            fenced: true,
            unknown: known.map(|k| k.unknown.clone()).unwrap_or_default(),
            ..Broker::default()
        };
        let default_directory = broker.default_directory();
        self.push(Record::RegisterBroker(updated(broker, registration)));

        // REPL-14: a replica whose recorded directory is gone for good is empty.
        let is_online = |directory: &DirectoryId| registration.directories.contains(directory);
        let all_online = known.is_some_and(|k| k.directories.iter().all(is_online));
        let is_wiped = |partition: &Partition| match partition.directory(id) {
            Some(UNASSIGNED_DIRECTORY) => !all_online,
            Some(directory) => !is_online(&directory) && !registration.has_offline_directories,
            None => false,
        };
        if let LogList::Listed(logs) = &registration.logs
            && known.is_some_and(|known| may_have_moved_logs(known, registration))
        {
            for (directory, listed) in logs.iter().filter(|(directory, _)| is_online(directory)) {
                self.follow_moved_logs(id, *directory, listed, is_wiped);
            }
        }
        // REPL-13: records in the page cache may not have survived an unclean stop.
        let clean = known.is_some_and(|k| registration.clean_shutdown_epoch == Some(k.epoch));
        let is_lost = |p: &Partition| !clean && p.durability == Durability::PageCache;

        self.change_states(
            |_, state| state.replicas.contains(&id),
            |change| {
                change.next.doubts.forget_damage(id);
                match change.before {
                    before if is_wiped(before) => change.begin_empty(id, default_directory),
                    before if is_lost(before) => change.distrust(id),
                    _ => change.restarted(id, clean && registration.is_sealed),
                }
            },
        );
    }

    /// A broker that an operator has unregistered is not new when it comes back with its disk.
    fn first_share(&self, registration: &Registration) -> Share {
        let retired = &self.image.balancer().retired;
        let is_back = registration.directories.iter().any(|directory| retired.contains(directory));
        if is_back || registration.clean_shutdown_epoch.is_some() {
            Share::Unknown
        } else if self.image.partition_count() == 0 {
            Share::Given
        } else {
            Share::Awaited
        }
    }

    /// REPL-14: those of the `listed` logs that an operator has moved off a directory which is gone are not empty.
    fn follow_moved_logs(
        &mut self,
        id: BrokerId,
        directory: DirectoryId,
        listed: &[PartitionId],
        is_wiped: impl Fn(&Partition) -> bool,
    ) {
        let moved = listed.iter().filter(|log| self.image.partition(**log).is_some_and(&is_wiped));
        self.change_each(moved.copied().collect(), |change| {
            change.set_directory(id, directory);
            change.restarted(id, false);
        });
    }
}

/// `broker` with the listeners, defaults, rack and features of `registration`.
fn updated(broker: Broker, registration: &Registration) -> Broker {
    let Registration { listeners, node_listener, file_defaults, rack, mut features, .. } =
        registration.clone();
    features.sort();
    Broker { listeners, node_listener, file_defaults, rack, features, ..broker }
}

fn check_directories(image: &Image, registration: &Registration) -> Result<(), Refusal> {
    let refuse = |why: String| Err(Refusal::new(ErrorCode::InvalidRegistration, why));
    let directories = &registration.directories;
    if directories.is_empty() {
        return refuse("No directories specified in request".to_owned());
    }
    // Kafka reserves the first hundred ids (class `DirectoryId`).
    let reserved = |d: &DirectoryId| u128::from_be_bytes(d.0.0) < 100;
    if directories.iter().any(reserved) {
        return refuse("Reserved directory ID in request".to_owned());
    }
    for (place, directory) in directories.iter().enumerate() {
        if directories[..place].contains(directory) {
            return refuse("Duplicate directory ID in request".to_owned());
        }
        let mut others = image.brokers().filter(|b| b.id != registration.id);
        if let Some(id) = others.find(|b| b.directories.contains(directory)).map(|b| b.id) {
            return refuse(format!("Broker {id} is already registered with directory {directory}"));
        }
    }
    Ok(())
}

fn check_features(image: &Image, registration: &Registration) -> Result<(), Refusal> {
    for (name, level) in image.features() {
        let range = registration.features.iter().find(|f| f.name == name);
        let lowest = if name == feature::names::METADATA_VERSION { 1 } else { 0 };
        let (min, max) = range.map_or((lowest, lowest), |f| (f.min, f.max));
        if !(min..=max).contains(&level) {
            let why = format!(
                "Unable to register because the broker does not support finalized version {level} \
                 of {name}. The broker wants a version between {min} and {max}, inclusive."
            );
            return refuse(ErrorCode::UnsupportedVersion, why);
        }
    }
    Ok(())
}
