//! Who leads, who is in sync and who is eligible, after what may happen to brokers.

use std::time::Duration;

use crate::common::*;
use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::*;

/// A cluster of brokers 1 to 4 with one partition, told in words: `1,2,3 isr 1,2 elr 3 leader 1`.
/// After that what is special: `min 2`, `page-cache`, `unclean`, `fenced 2,4`, `low 1` (on
/// space), `away 3` (in another rack), `adding 4`, `removing 1`, `epoch 4`, `last 1`, `recovering`, and `level 4` for metadata
/// that an older release has stored, with brokers that support no higher level.
pub fn world(text: &str) -> Image {
    let words: Vec<&str> = text.split(' ').collect();
    let list = |name: &str| -> Vec<i32> {
        let place = words.iter().position(|word| *word == name);
        let value = place.map_or("", |place| words[place + 1]);
        value.split(',').filter_map(|number| number.parse().ok()).collect()
    };
    let has = |word: &str| words.contains(&word);
    let replicas: Vec<i32> = words[0].split(',').map(|n| n.parse().unwrap()).collect();
    let setting = |name: &str, value: String| Record::Config {
        resource: Resource::topic(&TopicName::new("t").unwrap()),
        name: name.to_owned(),
        value: Some(value),
    };
    let mut records: Vec<Record> = vec![Record::Cluster { id: "test".into() }];
    let level = list("level").first().map_or_else(newest_level, |level| *level as i16);
    records.push(level_record(level));
    let features = if has("level") { features_up_to(level) } else { FeatureRange::supported() };
    for id in 1..=4 {
        records.push(Record::RegisterBroker(Broker {
            fenced: list("fenced").contains(&id),
            features: features.clone(),
            rack: list("away").contains(&id).then(|| "away".to_owned()),
            degraded: DegradedDirectories {
                low_space: list("low").contains(&id).then_some(dir(id)).into_iter().collect(),
                slow_sync: list("slow").contains(&id).then_some(dir(id)).into_iter().collect(),
            },
            ..broker(id, i64::from(id))
        }));
    }
    records.push(topic_record(1, "t"));
    if let [min_insync] = list("min")[..] {
        records.push(setting("min.insync.replicas", min_insync.to_string()));
    }
    if has("unclean") {
        records.push(setting("unclean.leader.election.enable", "true".into()));
    }
    let durability = if has("page-cache") { Durability::PageCache } else { Durability::Fsync };
    records.push(setting("millrace.durability", durability.to_string()));
    let mut partition = Partition::from(SharedState {
        isr: ids(&list("isr")),
        elr: ids(&list("elr")),
        last_known_elr: ids(&list("last")),
        leader: list("leader").first().copied().map(BrokerId),
        adding: ids(&list("adding")),
        removing: ids(&list("removing")),
        recovery: if has("recovering") { Recovery::Recovering } else { Recovery::Recovered },
        durability,
        ..SharedState::clone(&partition(&replicas, &[]))
    });
    partition.leader_epoch = LeaderEpoch(list("epoch").first().copied().unwrap_or(0));
    records.push(Record::Partition { id: pid(1, 0), partition });
    after(&Image::default(), records)
}

pub fn told(image: &Image) -> String {
    let p = image.partition(pid(1, 0)).unwrap();
    let list = |brokers: &[BrokerId]| {
        brokers.iter().map(BrokerId::to_string).collect::<Vec<_>>().join(",")
    };
    let mut text = list(&p.replicas);
    let mut tell = |name: &str, value: String| {
        if !value.is_empty() {
            text += &format!(" {name} {value}");
        }
    };
    tell("isr", list(&p.isr));
    tell("elr", list(&p.elr));
    tell("leader", p.leader.map(|l| l.to_string()).unwrap_or_default());
    tell("epoch", p.leader_epoch.to_string());
    tell("last", list(&p.last_known_elr));
    tell("adding", list(&p.adding));
    tell("removing", list(&p.removing));
    tell("unverified", list(&p.doubts.unverified));
    tell("damaged", list(&p.doubts.damaged));
    tell("unusable", list(&p.doubts.unusable));
    if p.recovery == Recovery::Recovering {
        text += " recovering";
    }
    text
}

/// One event: `fence 1`, `beat 1`, `low 1`, `freed 1`, `stop 1`, `restart 1`, `crash 1`, `wipe 1`,
/// `lose-disk 1`, `damage 1`, `unregister 1`, `prefer`, `order`, `join 2` or `leave 2` (asked for by
/// the leader), `move 2,3`,
/// `cancel`, `tamper 1` (a clean stop, and a start without its seal), `unusable 1`, `claim 2`, `order-named`,
/// `unproven 1`, `assign 1` (its directory), `remount 1` (its first directory is back),
/// `fence 1,2`, `raise` (the first batch on older metadata), or a setting, `name=value`.
pub fn happen(image: &Image, event: &str) -> Image {
    let (verb, object) = event.split_once(' ').unwrap_or((event, ""));
    let number = || BrokerId(object.parse().unwrap());
    let records = match verb {
        "fence" => {
            let brokers = Vec::from_iter(object.split(',').map(|n| BrokerId(n.parse().unwrap())));
            fence(image, &brokers).records
        }
        "beat" | "stop" | "low" | "freed" | "slow" | "fast" => beat(image, number(), verb),
        "restart" | "crash" | "wipe" | "remount" | "tamper" => restart(image, number(), verb),
        "lose-disk" => beat(image, number(), verb),
        "raise" => raise_to_oldest_level(image).records,
        "assign" => {
            let known = image.broker(number()).unwrap();
            let assignment = (pid(1, 0), known.directories[0]);
            assign_directories(image, known.id, known.epoch, &[assignment]).records
        }
        "claim" => {
            let known = image.broker(number()).unwrap();
            let claim = (pid(1, 0), image.partition(pid(1, 0)).unwrap().partition_epoch);
            claim_leaderships(image, known.id, known.epoch, &[claim]).records
        }
        "order-named" => {
            elect(image, ElectionKind::Unclean, Some(&[("t".into(), vec![0])])).records
        }
        "damage" | "unusable" | "unproven" => {
            let known = image.broker(number()).unwrap();
            let leader_epoch = image.partition(pid(1, 0)).unwrap().leader_epoch;
            let replica = DamagedReplica {
                id: pid(1, 0),
                leader_epoch,
                kind: match verb {
                    "unusable" => DamageKind::Unusable,
                    "unproven" => DamageKind::Unproven,
                    _ => DamageKind::Records,
                },
            };
            replicas_damaged(image, known.id, known.epoch, &[replica]).records
        }
        "unregister" => unregister_broker(image, number()).records,
        "prefer" => elect(image, ElectionKind::Preferred, None).records,
        "order" => elect(image, ElectionKind::Unclean, None).records,
        "join" | "leave" => ask(image, number(), verb == "join"),
        "move" | "cancel" => {
            let to = object.split(',').filter_map(|n| n.parse().ok()).map(BrokerId).collect();
            let one = Reassignment {
                topic: "t".into(),
                index: 0,
                replicas: (verb == "move").then_some(to),
                may_change_factor: true,
                is_temporary: false,
            };
            reassign(image, &[one]).records
        }
        _ => {
            let (name, value) = event.split_once('=').unwrap();
            let topic = Resource::topic(&TopicName::new("t").unwrap());
            let ops = vec![(name.to_owned(), ConfigOp::Set(value.to_owned()))];
            alter_configs(image, &AnyConfig, &[(topic, ops)], false).records
        }
    };
    after(image, records)
}

fn beat(image: &Image, id: BrokerId, verb: &str) -> Vec<Record> {
    let known = image.broker(id).unwrap();
    let beat = Heartbeat {
        id,
        epoch: known.epoch,
        image_version: image.version(),
        interval: Duration::from_millis(100),
        wants_fence: false,
        measurements: None,
        marks: Default::default(),
        is_unprepared: false,
        wants_shutdown: verb == "stop",
        offline_directories: if verb == "lose-disk" { known.directories.clone() } else { vec![] },
        degraded: DegradedDirectories {
            low_space: match verb {
                "low" => known.directories.clone(),
                "freed" => vec![],
                _ => known.degraded.low_space.clone(),
            },
            slow_sync: match verb {
                "slow" => known.directories.clone(),
                "fast" => vec![],
                _ => known.degraded.slow_sync.clone(),
            },
        },
    };
    let mut sessions = Sessions::new(Duration::from_secs(1));
    // A report of slow directories counts once it has lasted.
    let _ = heartbeat(image, &mut sessions, &beat, Duration::ZERO);
    heartbeat(image, &mut sessions, &beat, limits::SLOW_REPORT_DELAY).records
}

fn restart(image: &Image, id: BrokerId, how: &str) -> Vec<Record> {
    let known = image.broker(id).unwrap();
    let fresh = u128::from(image.version().get()) << 64;
    let directory = match how {
        "wipe" => DirectoryId(uuid(fresh)),
        "remount" => dir(id.0),
        _ => known.directories[0],
    };
    let registration = Registration {
        id,
        cluster_id: "test".into(),
        incarnation: Incarnation(uuid(fresh)),
        listeners: known.listeners.clone(),
        node_listener: None,
        file_defaults: Default::default(),
        rack: None,
        features: FeatureRange::supported(),
        directories: vec![directory],
        has_offline_directories: false,
        logs: LogList::Listed(LogsByDirectory::new()),
        clean_shutdown_epoch: ["restart", "tamper"].contains(&how).then_some(known.epoch),
        is_sealed: how == "restart",
    };
    let sessions = Sessions::new(Duration::from_secs(1));
    let decision = register_broker(image, &sessions, &registration, Duration::ZERO);
    assert!(decision.reply.unwrap() > known.epoch);
    decision.records
}

fn ask(image: &Image, id: BrokerId, joins: bool) -> Vec<Record> {
    let p = image.partition(pid(1, 0)).unwrap();
    let leader = image.broker(p.leader.unwrap()).unwrap();
    let mut isr = p.isr.clone();
    isr.retain(|member| *member != id);
    isr.extend(joins.then_some(id));
    let member = |broker: &BrokerId| IsrMember {
        broker: *broker,
        epoch: image.broker(*broker).unwrap().epoch,
    };
    let request = IsrRequest {
        broker: leader.id,
        broker_epoch: leader.epoch,
        changes: vec![IsrChange {
            id: pid(1, 0),
            leader_epoch: p.leader_epoch,
            partition_epoch: p.partition_epoch,
            isr: isr.iter().map(member).collect(),
            recovery: Recovery::Recovered,
            confirms_fsync: false,
        }],
    };
    alter_partitions(image, &request).records
}

/// From a world, after events separated by semicolons, to what is told of the partition.
pub fn check(from: &str, events: &str, to: &str) {
    let mut image = world(from);
    for event in events.split("; ") {
        image = happen(&image, event);
    }
    assert_eq!(told(&image), to, "{from} | {events}");
}

#[test]
fn fencing_moves_leaders_in_replica_order_and_keeps_the_last_member() {
    check("1,2,3 isr 3,2,1 leader 1", "fence 1", "1,2,3 isr 3,2 leader 2 epoch 1");
    check("1,2,3 isr 1,2,3 leader 1", "fence 3", "1,2,3 isr 1,2 leader 1 epoch 0");
    check("1,2,3 isr 1 leader 1", "fence 1", "1,2,3 isr 1 epoch 1");
    check("1,2,3 isr 1 leader 1", "fence 1; beat 2; beat 1", "1,2,3 isr 1 leader 1 epoch 2");
    check("1,2,3 isr 2 leader 2", "fence 1", "1,2,3 isr 2 leader 2 epoch 0");
}

#[test]
fn leaders_leave_brokers_that_are_low_on_space_while_others_are_healthy() {
    let full = "1,2,3 isr 1,2,3 leader 1";
    check(full, "low 1", "1,2,3 isr 1,2,3 leader 2 epoch 1");
    check(full, "low 2; low 1", "1,2,3 isr 1,2,3 leader 3 epoch 1");
    check(full, "low 2", "1,2,3 isr 1,2,3 leader 1 epoch 0");
    // Where all brokers are low on space, nothing moves.
    check(full, "low 1; low 2; low 3", "1,2,3 isr 1,2,3 leader 3 epoch 2");
    check("1,2 isr 1 leader 1", "low 1", "1,2 isr 1 leader 1 epoch 0");
    // A dead leader is replaced by a broker with space, else by any that is left.
    check("1,2,3 isr 1,2,3 leader 1 low 2", "fence 1", "1,2,3 isr 2,3 leader 3 epoch 1");
    check("1,2,3 isr 1,2 leader 1 low 2", "fence 1", "1,2,3 isr 2 leader 2 epoch 1");
    check(
        "1,2,3 isr 1 elr 2,3 min 3 leader 1 low 2",
        "fence 1",
        "1,2,3 isr 3 elr 2,1 leader 3 epoch 1",
    );
    // A replica takes over once it is both healthy and in sync.
    check("1,2,3 isr 1 leader 1 low 1", "join 2", "1,2,3 isr 1,2 leader 2 epoch 1");
    check("1,2,3 isr 1,2 leader 1 low 1,2", "freed 2", "1,2,3 isr 1,2 leader 2 epoch 1");
    // The preferred leader is not preferred to others while it is low on space.
    check(full, "low 1; prefer", "1,2,3 isr 1,2,3 leader 2 epoch 1");
    check(full, "low 1; freed 1; prefer", "1,2,3 isr 1,2,3 leader 1 epoch 2");
}

#[test]
fn slow_replicas_lead_nothing_and_leave_the_isr_while_others_are_healthy() {
    let full = "1,2,3 isr 1,2,3 leader 1";
    check(full, "slow 1", "1,2,3 isr 2,3 leader 2 epoch 1");
    check(full, "slow 2", "1,2,3 isr 1,3 leader 1 epoch 0");
    // Two stay, and as many as are asked for, so that no member waits for another in vain.
    check(full, "slow 2; slow 3", "1,2,3 isr 1,3 leader 1 epoch 0");
    check(full, "slow 2; slow 1", "1,2,3 isr 1,3 leader 3 epoch 1");
    check("1,2,3 isr 1,2,3 min 3 leader 1", "slow 1", "1,2,3 isr 1,2,3 leader 2 epoch 1");
    check("1,2 isr 1,2 leader 1", "slow 1", "1,2 isr 1,2 leader 2 epoch 1");
    check("1 isr 1 leader 1", "slow 1", "1 isr 1 leader 1 epoch 0");
    // Where all are slow, nothing moves.
    check("1,2,3 isr 1,2,3 leader 1 slow 2,3", "slow 1", "1,2,3 isr 1,2,3 leader 1 epoch 0");
    // A slow replica leads before one that is low on space.
    check("1,2,3 isr 1,2 leader 1 low 2", "slow 1", "1,2,3 isr 1,2 leader 1 epoch 0");
    // It joins again when it is fast, before that only where too few are left.
    check("1,2,3 isr 1,3 leader 1 slow 2", "join 2", "1,2,3 isr 1,3 leader 1 epoch 0");
    check("1,2,3 isr 1,3 leader 1 slow 2", "fast 2; join 2", "1,2,3 isr 1,3,2 leader 1 epoch 0");
    check("1,2,3 isr 1 leader 1 slow 2", "join 2", "1,2,3 isr 1,2 leader 1 epoch 0");
}

/// Three brokers send heartbeats for ten seconds. Each reports its disk as slow during its span of
/// milliseconds. Returns each state of the partition, with the time at which it began.
fn with_slow_disks(spans: [std::ops::Range<u64>; 3]) -> Vec<(u64, String)> {
    let mut image = world("1,2,3 isr 1,2,3 leader 1");
    let mut sessions = Sessions::new(Duration::from_secs(1));
    let mut states = Vec::new();
    for at in (0..10_000).step_by(100) {
        for (id, span) in (1..).zip(&spans) {
            let slow_sync = Vec::from_iter(span.contains(&at).then_some(dir(id)));
            let beat = Heartbeat {
                id: BrokerId(id),
                epoch: image.broker(BrokerId(id)).unwrap().epoch,
                image_version: image.version(),
                interval: Duration::from_millis(100),
                wants_fence: false,
                measurements: None,
                marks: Default::default(),
                is_unprepared: false,
                wants_shutdown: false,
                offline_directories: vec![],
                degraded: DegradedDirectories { low_space: vec![], slow_sync },
            };
            let now = Duration::from_millis(at);
            image = after(&image, heartbeat(&image, &mut sessions, &beat, now).records);
            states.push((at, told(&image)));
        }
    }
    states.dedup_by(|later, earlier| later.1 == earlier.1);
    states
}

#[test]
fn no_leader_moves_between_disks_that_become_slow_and_healthy_one_after_the_other() {
    let first = (0, "1,2,3 isr 1,2,3 leader 1 epoch 0".to_owned());
    assert_eq!(with_slow_disks([1000..7200, 1700..6000, 2300..6600]), std::slice::from_ref(&first));
    let moved = (2500, "1,2,3 isr 2,3 leader 2 epoch 1".to_owned());
    assert_eq!(with_slow_disks([1000..10_000, 0..0, 0..0]), [first.clone(), moved]);
    let to_the_fast_one = (2500, "1,2,3 isr 1,2,3 leader 3 epoch 1".to_owned());
    assert_eq!(with_slow_disks([1000..10_000, 1700..10_000, 0..0]), [first, to_the_fast_one]);
}

#[test]
fn leaders_come_back_to_a_broker_whose_directory_recovered() {
    let mut image = world("1,2,3 isr 1,2,3 leader 1");
    let mut sessions = Sessions::new(Duration::from_secs(1));
    let mut tell = |image: &Image, low: &[DirectoryId], at: u64| {
        let beat = Heartbeat {
            id: BrokerId(1),
            epoch: image.broker(BrokerId(1)).unwrap().epoch,
            image_version: image.version(),
            interval: Duration::from_millis(100),
            wants_fence: false,
            measurements: None,
            marks: Default::default(),
            is_unprepared: false,
            wants_shutdown: false,
            offline_directories: vec![],
            degraded: DegradedDirectories { low_space: low.to_vec(), slow_sync: vec![] },
        };
        let now = Duration::from_secs(at);
        let image = after(image, heartbeat(image, &mut sessions, &beat, now).records);
        let image = after(&image, restore_leaders(&image, &mut sessions, now).records);
        (told(&image), image)
    };
    for (at, low, leader) in [
        (10, true, 2),
        (11, false, 2),
        // A broker that only just has space does not move leaders to and fro.
        (12, true, 2),
        (13, false, 2),
        (15, false, 2),
        (16, false, 1),
    ] {
        let directories = [dir(1)];
        let low = if low { &directories[..] } else { &[] };
        let (text, next) = tell(&image, low, at);
        assert!(text.contains(&format!("leader {leader} ")), "at {at}: {text}");
        image = next;
    }
    // Nothing is left to do.
    let again = tell(&image, &[], 17).1;
    assert_eq!(again.version(), image.version());
    assert!(sessions.healthy_again(Duration::from_secs(17)).is_empty());
}

#[test]
fn who_leaves_an_isr_below_the_minimum_is_eligible_still() {
    let full = "1,2,3 isr 1,2,3 leader 1 min 2";
    check(full, "fence 1", "1,2,3 isr 2,3 leader 2 epoch 1");
    check(full, "fence 1; fence 2", "1,2,3 isr 3 elr 2 leader 3 epoch 2");
    check(full, "fence 1; fence 2; fence 3", "1,2,3 isr 3 elr 2 epoch 3");
    // The eligible one comes back first and leads; who was in sync is eligible then.
    check(full, "fence 1; fence 2; fence 3; beat 2", "1,2,3 isr 2 elr 3 leader 2 epoch 4");
    // Who left before the ISR fell below the minimum is not.
    check(full, "fence 1; fence 2; fence 3; beat 1", "1,2,3 isr 3 elr 2 epoch 3");
    // At the minimum again there is no ELR.
    check("1,2,3 isr 1 elr 2 leader 1 min 2", "join 2", "1,2,3 isr 1,2 leader 1 epoch 0");
    check("1,2,3 isr 1 elr 2 leader 1 min 2", "join 3", "1,2,3 isr 1,3 leader 1 epoch 0");
    check("1,2,3 isr 1 elr 2 leader 1 min 3", "join 3", "1,2,3 isr 1,3 elr 2 leader 1 epoch 0");
    // Both leave at once.
    check(
        "1,2,3 isr 1,2,3 leader 1 min 3",
        "leave 2; leave 3",
        "1,2,3 isr 1 elr 2,3 leader 1 epoch 0",
    );
    // More than there are replicas cannot be asked for.
    check("1,2 isr 1,2 leader 1 min 3", "fence 2", "1,2 isr 1 elr 2 leader 1 epoch 0");
}

#[test]
fn unclean_leaders_are_elected_where_that_is_allowed_or_ordered() {
    let dead = "1,2,3 isr 1 leader 1";
    check(dead, "fence 1; order", "1,2,3 isr 2 leader 2 epoch 2 recovering");
    check("1,2,3 isr 1 leader 1 unclean", "fence 1", "1,2,3 isr 2 leader 2 epoch 1 recovering");
    check(
        dead,
        "fence 1; unclean.leader.election.enable=true",
        "1,2,3 isr 2 leader 2 epoch 2 recovering",
    );
    check(dead, "order", "1,2,3 isr 1 leader 1 epoch 0");
    // An eligible one goes first, and is no risk.
    check(
        "1,2,3 isr 1 elr 3 min 2 leader 1 unclean",
        "fence 1",
        "1,2,3 isr 3 elr 1 leader 3 epoch 1",
    );
    check("1,2,3 isr 2 leader 2 recovering", "join 3", "1,2,3 isr 2,3 leader 2 epoch 0");
}

#[test]
fn a_new_incarnation_never_leads_under_the_old_epoch() {
    for how in ["restart", "crash"] {
        let alone = format!("{how} 1; beat 1");
        check("1 isr 1 leader 1", &format!("{how} 1"), "1 isr 1 epoch 1");
        check("1 isr 1 leader 1", &alone, "1 isr 1 leader 1 epoch 2");
    }
    let both = "1,2 isr 1,2 leader 1 min 2";
    check(both, "restart 1", "1,2 isr 2 elr 1 leader 2 epoch 1");
    check(both, "restart 2", "1,2 isr 1 elr 2 leader 1 epoch 0");
    check(both, "crash 1", "1,2 isr 2 elr 1 leader 2 epoch 1 unverified 1");
    check(both, "crash 2", "1,2 isr 1 elr 2 leader 1 epoch 0 unverified 2");
}

#[test]
fn an_unclean_stop_costs_its_places_where_the_page_cache_was_trusted() {
    let both = "1,2 isr 1,2 leader 1 min 2 page-cache";
    check(both, "crash 1", "1,2 isr 2 leader 2 epoch 1");
    check(both, "restart 1", "1,2 isr 2 elr 1 leader 2 epoch 1");
    check("1,2 isr 1 elr 2 leader 1 min 2 page-cache", "crash 2", "1,2 isr 1 leader 1 epoch 0");
    // The last member too; but the last leader leads again when no other replica is better.
    let alone = "1,2 isr 1 leader 1 page-cache";
    check(alone, "crash 1", "1,2 epoch 1 last 1");
    check(alone, "crash 1; crash 2; beat 2", "1,2 epoch 1 last 1");
    check(alone, "crash 1; beat 1", "1,2 isr 1 leader 1 epoch 2 recovering");
    check(alone, "crash 1; beat 1; join 2", "1,2 isr 1,2 leader 1 epoch 2");
    // What happened before the change counts by what was promised then.
    check(
        "1,2 isr 1,2 leader 1 min 2 page-cache",
        "millrace.durability=fsync; crash 2",
        "1,2 isr 1 leader 1 epoch 1",
    );
    check(
        "1,2 isr 1,2 leader 1 min 2",
        "millrace.durability=page-cache; crash 2",
        "1,2 isr 1 leader 1 epoch 0",
    );
}

#[test]
fn a_damaged_replica_leaves_the_isr_where_another_one_can_take_its_place() {
    let full = "1,2,3 isr 1,2,3 leader 1 min 2";
    check(full, "damage 1", "1,2,3 isr 2,3 leader 2 epoch 1 damaged 1");
    // A new leadership, in which its acknowledgements do not count.
    check(full, "damage 3", "1,2,3 isr 1,2 leader 1 epoch 1 damaged 3");
    // Not even below the minimum is it eligible.
    let two = "1,2,3 isr 1,2 leader 1 min 2";
    check(two, "damage 2", "1,2,3 isr 1 leader 1 epoch 1 damaged 2");
    check(
        "1,2,3 isr 1 elr 2,3 leader 1 min 2",
        "damage 2",
        "1,2,3 isr 1 elr 3 leader 1 epoch 1 damaged 2",
    );
    // Who left the ISR with all that was committed takes the place of the last one in it.
    let last = "1,2,3 isr 1 elr 2,3 leader 1 min 2";
    check(last, "damage 1", "1,2,3 isr 2 elr 3 leader 2 epoch 1 damaged 1");
    check(
        "1,2,3 isr 1 elr 2,3 leader 1 min 2 fenced 2",
        "damage 1",
        "1,2,3 isr 3 elr 2 leader 3 epoch 1 damaged 1",
    );
    // Who is outside may be about to come back.
    check("1,2,3 isr 1,2 leader 1", "damage 3", "1,2,3 isr 1,2 leader 1 epoch 1 damaged 3");
    // The last one stays, and so does one that only others could replace who cannot lead.
    let alone = "1,2,3 isr 1 leader 1";
    check(alone, "damage 1", "1,2,3 isr 1 leader 1 epoch 0 damaged 1");
    check("1,2,3 isr 1 fenced 1", "damage 1", "1,2,3 isr 1 epoch 0 damaged 1");
    let only_one_stays = "1,2 isr 1,2 leader 1";
    let before = told(&happen(&world(only_one_stays), "stop 2"));
    check(only_one_stays, "stop 2; damage 1", &format!("{before} damaged 1"));
}

#[test]
fn damage_is_told_by_who_has_the_replica_and_knows_the_leadership() {
    let image = world("1,2 isr 1,2 leader 1 epoch 5");
    let ask = |id, broker_epoch, partition, epoch| {
        let damaged = [DamagedReplica {
            id: partition,
            leader_epoch: LeaderEpoch(epoch),
            kind: DamageKind::Records,
        }];
        replicas_damaged(&image, BrokerId(id), BrokerEpoch(broker_epoch), &damaged).reply
    };
    let codes = |code| Ok(vec![code]);
    assert_eq!(ask(1, 1, pid(1, 0), 4), codes(ErrorCode::FencedLeaderEpoch));
    assert_eq!(ask(1, 1, pid(1, 0), 6), codes(ErrorCode::NotController));
    assert_eq!(ask(3, 3, pid(1, 0), 5), codes(ErrorCode::NotLeaderOrFollower));
    assert_eq!(ask(1, 1, pid(1, 9), 5), codes(ErrorCode::UnknownTopicOrPartition));
    assert_eq!(ask(1, 1, pid(7, 0), 5), codes(ErrorCode::UnknownTopicId));
    let stale = ask(1, 9, pid(1, 0), 5).unwrap_err();
    assert_eq!(stale.code, ErrorCode::StaleBrokerEpoch);
    assert_eq!(ask(1, 1, pid(1, 0), 5), codes(ErrorCode::None));
}

#[test]
fn a_wiped_directory_is_an_empty_replica() {
    let both = "1,2 isr 1,2 leader 1 min 2";
    check(both, "wipe 1", "1,2 isr 2 leader 2 epoch 1");
    check(both, "wipe 1; beat 1; join 1", "1,2 isr 2,1 leader 2 epoch 1");
    check("1,2 isr 1 elr 2 leader 1 min 2", "wipe 2", "1,2 isr 1 leader 1 epoch 0");
    check("1,2 isr 1 elr 2 leader 1 min 2", "wipe 1", "1,2 isr 2 leader 2 epoch 1");
    // The last one: it does not lead by itself, neither empty nor because it led last.
    check("1,2 isr 1 leader 1", "wipe 1; beat 1", "1,2 epoch 1 last 1 damaged 1");
    check("1,2 isr 1 leader 1", "wipe 1; beat 1; order", "1,2 isr 2 leader 2 epoch 2 recovering");
    check("1 isr 1 leader 1", "wipe 1; beat 1; order", "1 isr 1 leader 1 epoch 2 recovering");
}

#[test]
fn a_failed_directory_is_like_a_fenced_broker() {
    check("1,2 isr 1,2 leader 1", "lose-disk 1", "1,2 isr 2 leader 2 epoch 1");
    check("1,2 isr 1 leader 1", "lose-disk 1; beat 1", "1,2 isr 1 epoch 1");
    check("1,2 isr 1,2 leader 1 min 2", "lose-disk 2", "1,2 isr 1 elr 2 leader 1 epoch 0");
}

#[test]
fn a_broker_that_stops_hands_over() {
    check("1,2,3 isr 1,2,3 leader 1", "stop 1", "1,2,3 isr 2,3 leader 2 epoch 1");
    check("1,2,3 isr 1,2,3 leader 2", "stop 1", "1,2,3 isr 2,3 leader 2 epoch 0");
    // Where it is the only one, it leads on until another can.
    check("1,2,3 isr 1 leader 1", "stop 1", "1,2,3 isr 1 leader 1 epoch 0");
    check("1,2,3 isr 1 leader 1", "stop 1; join 2", "1,2,3 isr 1,2 leader 2 epoch 1");
    check("1,2,3 isr 1 leader 1", "stop 1; join 2; beat 1", "1,2,3 isr 2 leader 2 epoch 1");
    // No other replica could ever lead: there is nothing to wait for.
    check("1 isr 1 leader 1", "stop 1", "1 isr 1 epoch 1");
}

#[test]
fn unregistering_leaves_only_the_last_member() {
    check("1,2 isr 1,2 leader 1 min 2", "unregister 1", "1,2 isr 2 leader 2 epoch 1");
    check("1,2 isr 1 elr 2 leader 1 min 2", "unregister 2", "1,2 isr 1 leader 1 epoch 0");
    check("1,2 isr 1 leader 1", "unregister 1", "1,2 isr 1 epoch 1");
}

#[test]
fn preferred_leaders_come_back_when_they_are_in_sync() {
    check("1,2 isr 2,1 leader 2", "prefer", "1,2 isr 2,1 leader 1 epoch 1");
    check("1,2 isr 2 leader 2", "prefer", "1,2 isr 2 leader 2 epoch 0");
}

#[test]
fn only_a_minimum_that_the_isr_meets_empties_the_elr() {
    let below = "1,2,3 isr 1 elr 2,3 leader 1 min 3";
    check(below, "min.insync.replicas=1", "1,2,3 isr 1 leader 1 epoch 0");
    check(below, "min.insync.replicas=2", "1,2,3 isr 1 elr 2,3 leader 1 epoch 0");
    check(
        "1,2,3 isr 1 elr 3 leader 1 min 2",
        "min.insync.replicas=3",
        "1,2,3 isr 1 elr 3 leader 1 epoch 0",
    );
    check(below, "min.insync.replicas=4", "1,2,3 isr 1 elr 2,3 leader 1 epoch 0");
    check("1,2 isr 1 elr 2 fenced 1,2 min 2", "min.insync.replicas=1", "1,2 isr 1 epoch 0");
    check("1,2 elr 2 last 1 fenced 1,2 min 2", "min.insync.replicas=1", "1,2 elr 2 epoch 0 last 1");
}

#[test]
fn a_change_to_fsync_begins_a_new_epoch() {
    let trusting = "1,2 isr 1,2 leader 1 page-cache";
    check(trusting, "millrace.durability=fsync", "1,2 isr 1,2 leader 1 epoch 1");
    check("1,2 isr 1 page-cache fenced 1", "millrace.durability=fsync", "1,2 isr 1 epoch 0");
    check(trusting, "flush.messages=1", "1,2 isr 1,2 leader 1 epoch 1");
    let image = happen(&world(trusting), "millrace.durability=fsync");
    assert_eq!(image.partition(pid(1, 0)).unwrap().durability, Durability::PageCache);
}

#[test]
fn a_reassignment_takes_away_only_when_all_that_stay_are_in_sync() {
    let from = "1,2 isr 1,2 leader 1";
    let moving = "3,4,1,2 isr 1,2 leader 1 epoch 0 adding 3,4 removing 1,2";
    check(from, "move 3,4", moving);
    let half = "3,4,1,2 isr 1,2,3 leader 1 epoch 0 adding 3,4 removing 1,2";
    check(from, "move 3,4; join 3", half);
    check(from, "move 3,4; join 3; join 4", "3,4 isr 3,4 leader 3 epoch 1");
    check(from, "move 3,4; join 3; cancel", "1,2 isr 1,2 leader 1 epoch 1");
    check(from, "move 2,1", "2,1 isr 1,2 leader 1 epoch 0");
    check(from, "move 1", "1 isr 1 leader 1 epoch 1");
    check(from, "move 2", "2 isr 2 leader 2 epoch 1");
    check(from, "move 1,3", "1,3,2 isr 1,2 leader 1 epoch 0 adding 3 removing 2");
    check(from, "move 1,3; join 3", "1,3 isr 1,3 leader 1 epoch 1");
    check(from, "move 1,3; fence 1", "1,3,2 isr 2 leader 2 epoch 1 adding 3 removing 2");
    // Replaced by another: what was being added and is still wanted is added still.
    check(from, "move 1,3; move 3,4", "3,4,1,2 isr 1,2 leader 1 epoch 0 adding 3,4 removing 1,2");
    // None of the old ones is in sync: no way back without loss.
    let stuck = "3,1 isr 3 leader 3 adding 3 removing 1 fenced 1";
    check(stuck, "cancel", "3,1 isr 3 leader 3 epoch 0 adding 3 removing 1");
    check(
        "3,1 isr 3 leader 3 adding 3 removing 1 unclean",
        "cancel",
        "1 isr 1 leader 1 epoch 1 recovering",
    );
}

#[test]
fn a_cancel_removes_no_replica_that_alone_is_known_to_have_all_records() {
    let moving = "adding 2,3 removing 1";
    // Broker 1 led last, and has lost its page cache since.
    for (state, told) in [("elr 2", "elr 2 epoch 0"), ("elr 2 last 1", "elr 2 epoch 0 last 1")] {
        let offline = format!("2,3,1 {state} {moving} fenced 2,3 min 2");
        check(&offline, "cancel", &format!("2,3,1 {told} {moving}"));
    }
    let unknown = format!("2,3,1 last 2 {moving} fenced 2,3 min 2");
    check(&unknown, "cancel", &format!("2,3,1 epoch 0 last 2 {moving}"));
    let kept = format!("2,3,1 elr 2,1 {moving} fenced 1,2,3 min 2");
    check(&kept, "cancel", "1 elr 1 epoch 0");
}

#[test]
fn a_cancel_leaves_the_records_on_as_many_replicas_as_the_minimum_demands() {
    let moving = "1,2,3 isr 1,3 leader 1 adding 3 fenced 2";
    check(&format!("{moving} min 2"), "cancel", "1,2,3 isr 1,3 leader 1 epoch 0 adding 3");
    check(&format!("{moving} min 1"), "cancel", "1,2 isr 1 leader 1 epoch 1");
    // The new replica has vouched for nothing.
    check("1,2,3 isr 1 leader 1 adding 3 fenced 2 min 2", "cancel", "1,2 isr 1 leader 1 epoch 1");
}

#[test]
fn whatever_replaced_a_reassignment_a_cancel_finds_the_first_assignment() {
    let from = "1,2 isr 1,2 leader 1";
    let replaced = "3,1,2,4 isr 1,2 leader 1 epoch 0 adding 3,4 removing 1,2,4";
    check(from, "move 3,4; move 3", replaced);
    check(from, "move 3,4; move 3; join 3", "3 isr 3 leader 3 epoch 1");
    check(from, "move 3,4; move 3; cancel", "1,2 isr 1,2 leader 1 epoch 1");
    // What joined meanwhile and is not wanted any more goes with the others, and not before.
    check(from, "move 3,4; join 4; move 3; join 3", "3 isr 3 leader 3 epoch 1");
    check(
        from,
        "move 3,4; join 4; move 3",
        "3,1,2,4 isr 1,2,4 leader 1 epoch 0 adding 3,4 removing 1,2,4",
    );
    check(from, "move 3,4; join 4; move 3; cancel", "1,2 isr 1,2 leader 1 epoch 1");
    // Back to where it was, by its name: done at once.
    check(from, "move 3,4; move 1,2", "1,2 isr 1,2 leader 1 epoch 1");
}

#[test]
fn a_move_that_must_keep_the_factor_is_counted_by_what_is_to_be() {
    let asked = |replicas: &[i32]| Reassignment {
        topic: "t".into(),
        index: 0,
        replicas: Some(ids(replicas)),
        may_change_factor: false,
        is_temporary: false,
    };
    let refused = |image: &Image, replicas: &[i32]| {
        let decision = reassign(image, &[asked(replicas)]);
        let code = decision.reply[0].as_ref().err().map(|why| why.code);
        assert_eq!(decision.records.is_empty(), code.is_some());
        code
    };
    let image = world("1,2 isr 1,2 leader 1");
    assert_eq!(refused(&image, &[3, 4]), None);
    assert_eq!(refused(&image, &[1, 3, 4]), Some(ErrorCode::InvalidReplicationFactor));
    assert_eq!(refused(&image, &[1]), Some(ErrorCode::InvalidReplicationFactor));
    let growing = happen(&image, "move 1,3,4");
    assert_eq!(refused(&growing, &[2, 3, 4]), None);
    assert_eq!(refused(&growing, &[1, 2]), Some(ErrorCode::InvalidReplicationFactor));
}

#[test]
fn moves_that_cannot_be_are_refused_one_by_one() {
    let image = world("1,2 isr 1,2 leader 1");
    let asked = |topic: &str, index: i32, replicas: Option<&[i32]>| Reassignment {
        topic: topic.into(),
        index,
        replicas: replicas.map(ids),
        may_change_factor: true,
        is_temporary: false,
    };
    let all = [
        asked("t", 0, Some(&[])),
        asked("t", 0, Some(&[1, 1])),
        asked("t", 0, Some(&[1, 9])),
        asked("t", 0, None),
        asked("t", 1, Some(&[1])),
        asked("u", 0, Some(&[1])),
        asked("t", 0, Some(&[1, 3])),
    ];
    let decision = reassign(&image, &all);
    let codes: Vec<ErrorCode> = decision
        .reply
        .iter()
        .map(|result| result.as_ref().err().map_or(ErrorCode::None, |why| why.code))
        .collect();
    let expected = [
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::InvalidReplicaAssignment,
        ErrorCode::NoReassignmentInProgress,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::UnknownTopicOrPartition,
        ErrorCode::None,
    ];
    assert_eq!(codes, expected);
    assert_eq!(
        told(&after(&image, decision.records)),
        "1,3,2 isr 1,2 leader 1 epoch 0 adding 3 removing 2"
    );
}
