//! Traces each missing replica and leader back to a fault of a broker or disk.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::TopicPartition;
use millrace_model::{BrokerId, set_of};
use millrace_protocol::report::HangReport;

use crate::commands::doctor::facts::{Broker, Directory, Facts, Partition, Quorum};

/// A disk is slow if its median sync takes this long. Healthy disks take some milliseconds, busy
/// ones some tens.
const SLOW_SYNC_MS: u32 = 100;

/// A file system with less free space than this is nearly full.
const LOW_SPACE_PERCENT: i64 = 10;

/// What is wrong with a broker, or with its log directory of this path.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Fault<'a> {
    Down,
    /// The broker answers clients, but has no session with the controller.
    CutOff,
    /// The broker has a session with the controller, but does not answer this command.
    Unreachable,
    DiskFailed(&'a str),
    DiskFull(&'a str),
    DiskNearlyFull(&'a str),
    DiskSlow(&'a str),
    NetworkSlow,
    Damaged,
    /// A replica could lead, but waits to be compared with one whose broker is down.
    Unverified,
    /// A replica is offline or does not lead, and its broker shows no reason.
    Idle,
    /// A leader keeps a replica out of the ISR, because its broker has hung.
    Hung,
    /// A replica is out of sync, and its broker shows no reason.
    Behind,
}

/// The partitions that suffer from a fault. Each is in its worst list only.
#[derive(Default)]
pub struct Impact<'a> {
    pub leaderless: Vec<&'a TopicPartition>,
    pub below_min_insync: Vec<&'a TopicPartition>,
    pub under_replicated: Vec<&'a TopicPartition>,
}

/// All faults, also those that no partition suffers from yet.
pub fn trace(facts: &Facts) -> BTreeMap<(BrokerId, Fault<'_>), Impact<'_>> {
    let mut causes = BTreeMap::new();
    for id in facts.brokers.keys() {
        causes.extend(
            faults_of(facts, *id).into_iter().map(|fault| ((*id, fault), Impact::default())),
        );
    }
    for (name, partition) in &facts.partitions {
        let in_sync = Vec::from_iter(partition.isr.iter().filter(|id| !is_down(facts, **id)));
        let is_leaderless = partition.leader.is_none_or(|leader| is_down(facts, leader));
        let needed = facts.min_insync(&name.0).unwrap_or(1).min(partition.replicas.len());
        let missing = if is_leaderless {
            possible_leaders(partition)
        } else {
            partition.replicas.iter().filter(|id| !in_sync.contains(id)).copied().collect()
        };
        for id in missing {
            let fault = match blame(facts, id, name, partition) {
                Some(fault) => fault,
                None if awaits_comparison(facts, id, partition) => Fault::Unverified,
                None if is_leaderless || partition.offline.contains(&id) => Fault::Idle,
                None if facts.adding(name).is_some_and(|adding| adding.contains(&id)) => continue,
                None if partition
                    .leader
                    .and_then(|leader| hang_of(facts, id, leader))
                    .is_some() =>
                {
                    Fault::Hung
                }
                None => Fault::Behind,
            };
            let impact = causes.entry((id, fault)).or_default();
            match (is_leaderless, in_sync.len() < needed) {
                (true, _) => impact.leaderless.push(name),
                (false, true) => impact.below_min_insync.push(name),
                (false, false) => impact.under_replicated.push(name),
            }
        }
    }
    causes
}

/// The faults that a broker shows by itself.
pub fn faults_of(facts: &Facts, id: BrokerId) -> Vec<Fault<'_>> {
    let Some(broker) = facts.brokers.get(&id).filter(|_| !is_down(facts, id)) else {
        return vec![Fault::Down];
    };
    let is_damaged = broker.report.as_ref().is_some_and(|report| report.damaged_replicas > 0);
    let mut faults = Vec::from_iter(is_cut_off(facts, broker).then_some(Fault::CutOff));
    faults.extend(broker.silence.as_ref().map(|_| Fault::Unreachable));
    faults.extend(
        broker.directories.iter().filter_map(|(path, directory)| disk_fault(path, directory)),
    );
    let has_slow_network = broker.slowness.as_ref().is_some_and(|slowness| slowness.is_network);
    faults.extend(has_slow_network.then_some(Fault::NetworkSlow));
    faults.extend(is_damaged.then_some(Fault::Damaged));
    faults
}

/// Whether a broker is gone. Without a controller no broker is fenced, so silence alone decides
/// then.
pub fn is_down(facts: &Facts, id: BrokerId) -> bool {
    let is_lost = matches!(facts.quorum, Quorum::Lost);
    facts
        .brokers
        .get(&id)
        .is_none_or(|broker| broker.silence.is_some() && (broker.is_fenced || is_lost))
}

/// What a leader reports about a follower that has hung.
pub fn hang_of(facts: &Facts, follower: BrokerId, leader: BrokerId) -> Option<&HangReport> {
    facts.brokers.get(&leader)?.hangs.iter().find(|hang| hang.broker == follower.get())
}

fn is_cut_off(facts: &Facts, broker: &Broker) -> bool {
    broker.is_fenced || (broker.lacks_controller() && !matches!(facts.quorum, Quorum::Lost))
}

fn disk_fault<'a>(path: &'a str, directory: &Directory) -> Option<Fault<'a>> {
    let Directory { state, total_bytes, free_bytes, .. } = directory;
    if state.failure.is_some() {
        Some(Fault::DiskFailed(path))
    } else if state.is_full {
        Some(Fault::DiskFull(path))
    } else if state.is_slow || state.sync_ms >= SLOW_SYNC_MS {
        Some(Fault::DiskSlow(path))
    } else {
        let is_low = (0..total_bytes / 100 * LOW_SPACE_PERCENT).contains(free_bytes);
        is_low.then_some(Fault::DiskNearlyFull(path))
    }
}

/// The brokers for which a partition without a working leader waits.
fn possible_leaders(partition: &Partition) -> BTreeSet<BrokerId> {
    let complete = set_of(partition.isr.iter().chain(&partition.eligible).copied());
    match partition.leader {
        Some(leader) => [leader].into(),
        None if complete.is_empty() => partition.replicas.iter().copied().collect(),
        None => complete,
    }
}

/// Whether a replica that is in sync or eligible is not elected, while all others of that kind are down.
fn awaits_comparison(facts: &Facts, id: BrokerId, partition: &Partition) -> bool {
    let others = || partition.isr.iter().chain(&partition.eligible).filter(|other| **other != id);
    partition.leader.is_none()
        && !partition.offline.contains(&id)
        && others().next().is_some()
        && others().all(|other| is_down(facts, *other))
}

/// The fault that explains why a replica is missing.
fn blame<'a>(
    facts: &'a Facts,
    id: BrokerId,
    name: &TopicPartition,
    partition: &Partition,
) -> Option<Fault<'a>> {
    let is_offline = partition.offline.contains(&id);
    // A failed directory lists no replicas, and a new replica may be in none yet.
    let may_hold = |path: &str| {
        let mut others = facts.brokers[&id].directories.iter().filter(|(other, _)| *other != path);
        others.all(|(_, directory)| !directory.replica_bytes.contains_key(name))
    };
    faults_of(facts, id).into_iter().find(|fault| match fault {
        Fault::DiskFailed(path) => is_offline || may_hold(path),
        Fault::DiskFull(path) | Fault::DiskSlow(path) => !is_offline && may_hold(path),
        Fault::DiskNearlyFull(_) => false,
        _ => true,
    })
}
