//! Registration, sessions, directories, features and producer ids.

use std::time::Duration;

use crate::common::*;
use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::*;

const NOW: Duration = Duration::from_secs(100);

fn sessions() -> Sessions {
    Sessions::new(Duration::from_secs(1)).with_times(liveness::QuorumTimes::SHORTEST)
}

pub fn registration(id: i32, incarnation: u128) -> Registration {
    let node = broker(id, 0);
    Registration {
        id: b(id),
        cluster_id: "test".into(),
        incarnation: Incarnation(uuid(incarnation)),
        listeners: node.listeners,
        node_listener: None,
        file_defaults: Default::default(),
        rack: None,
        features: node.features,
        directories: node.directories,
        has_offline_directories: false,
        logs: LogList::Listed(LogsByDirectory::new()),
        clean_shutdown_epoch: None,
        is_sealed: false,
    }
}

fn check_refused(code: ErrorCode, why: &str, spoil: impl FnOnce(&mut Registration)) {
    let level = Record::FeatureLevel { name: "metadata.version".into(), level: 30 };
    let image = after(&cluster(&[1, 2]), vec![level]);
    let mut registration = registration(1, 77);
    spoil(&mut registration);
    let decision = register_broker(&image, &sessions(), &registration, NOW);
    let refusal = decision.reply.unwrap_err();
    assert_eq!(decision.records, []);
    assert_eq!(refusal.code, code);
    assert!(refusal.message.as_ref().unwrap().contains(why), "{refusal}");
}

#[test]
fn registrations_that_cannot_be_are_refused() {
    check_refused(
        ErrorCode::InconsistentClusterId,
        "Expected cluster ID test, but got cluster ID other",
        |r| r.cluster_id = "other".into(),
    );
    let directories = |code, why, directories: Vec<DirectoryId>| {
        check_refused(code, why, |r| r.directories = directories);
    };
    let invalid = ErrorCode::InvalidRegistration;
    directories(invalid, "No directories specified in request", vec![]);
    directories(invalid, "Reserved directory ID in request", vec![DirectoryId(uuid(1))]);
    directories(invalid, "Duplicate directory ID in request", vec![dir(1), dir(1)]);
    directories(invalid, "Broker 2 is already registered with directory", vec![dir(2)]);
    check_refused(
        ErrorCode::UnsupportedVersion,
        "Unable to register because the broker does not support finalized version 30 of \
         metadata.version. The broker wants a version between 1 and 1, inclusive.",
        |r| r.features.retain(|range| range.name != "metadata.version"),
    );
}

#[test]
fn a_second_process_does_not_take_the_place_of_one_that_is_there() {
    let image = cluster(&[1]);
    let mut sessions = sessions();
    sessions.stream_began(b(1), BrokerEpoch(1), NOW);
    let register =
        |sessions: &Sessions| register_broker(&image, sessions, &registration(1, 77), NOW).reply;
    let refusal = register(&sessions).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::DuplicateBrokerRegistration);
    // However quick the restart: once the stream has ended, the id is free.
    sessions.stream_ended(b(1), BrokerEpoch(1), NOW);
    let epoch = register(&sessions).unwrap();
    assert!(epoch > BrokerEpoch(1) && epoch.get() > image.version().get() as i64);
}

#[test]
fn the_same_incarnation_keeps_its_registration() {
    let image = cluster(&[1]);
    let same = Incarnation(broker(1, 0).incarnation.0);
    let mut registration = registration(1, 0);
    registration.incarnation = same;
    let decision = register_broker(&image, &sessions(), &registration, NOW);
    assert_eq!((decision.records.len(), decision.reply), (0, Ok(BrokerEpoch(1))));
    registration.rack = Some("r".into());
    let decision = register_broker(&image, &sessions(), &registration, NOW);
    let image = after(&image, decision.records);
    let known = image.broker(b(1)).unwrap();
    assert_eq!((known.rack.as_deref(), known.fenced), (Some("r"), false));
}

#[test]
fn epochs_are_never_given_twice() {
    let mut image = cluster(&[]);
    let mut last = BrokerEpoch(-1);
    for round in 1..10 {
        let registration = registration(1, round);
        let decision = register_broker(&image, &sessions(), &registration, NOW);
        let epoch = decision.reply.unwrap();
        assert!(epoch > last);
        last = epoch;
        image = after(&image, decision.records);
        if round % 3 == 0 {
            image = after(&image, unregister_broker(&image, b(1)).records);
        }
    }
}

fn beat(image: &Image, id: i32) -> Heartbeat {
    Heartbeat {
        id: b(id),
        epoch: image.broker(b(id)).unwrap().epoch,
        image_version: image.version(),
        interval: Duration::from_millis(100),
        wants_fence: false,
        measurements: None,
        marks: Default::default(),
        is_unprepared: false,
        wants_shutdown: false,
        offline_directories: vec![],
        degraded: DegradedDirectories::default(),
    }
}

#[test]
fn a_broker_is_unfenced_when_its_image_holds_its_registration() {
    let image = cluster(&[]);
    let decision = register_broker(&image, &sessions(), &registration(1, 7), NOW);
    let image = after(&image, decision.records);
    let mut behind = beat(&image, 1);
    behind.image_version = ImageVersion(image.version().get() - 1);
    let reply = heartbeat(&image, &mut sessions(), &behind, NOW).reply.unwrap();
    assert!(reply.fenced && !reply.caught_up);
    let unready = Heartbeat { wants_fence: true, ..beat(&image, 1) };
    assert!(heartbeat(&image, &mut sessions(), &unready, NOW).reply.unwrap().fenced);
    let decision = heartbeat(&image, &mut sessions(), &beat(&image, 1), NOW);
    assert!(!decision.reply.as_ref().unwrap().fenced);
    assert!(!after(&image, decision.records).broker(b(1)).unwrap().fenced);
    let stale = Heartbeat { epoch: BrokerEpoch(0), ..beat(&image, 1) };
    let refusal = heartbeat(&image, &mut sessions(), &stale, NOW).reply.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::StaleBrokerEpoch);
}

#[test]
fn a_broker_with_rare_heartbeats_has_a_session_of_four_of_them() {
    let image = cluster(&[1, 2]);
    let mut sessions = sessions();
    let rare = Heartbeat { interval: Duration::from_secs(2), ..beat(&image, 1) };
    for beat in [rare, beat(&image, 2)] {
        assert!(heartbeat(&image, &mut sessions, &beat, NOW).reply.is_ok());
    }
    for tenths in 0..=80 {
        let now = NOW + Duration::from_millis(100 * tenths);
        sessions.majority_answered(now, now);
        let expected = match tenths {
            0..10 => vec![],
            10..80 => vec![b(2)],
            _ => vec![b(1), b(2)],
        };
        assert_eq!(sessions.expired(&image, now), expected, "after {tenths} tenths of a second");
    }
}

/// At what millisecond, and what.
type At<T> = (u64, T);

/// A controller and brokers that beat every hundred milliseconds, all of them heard until zero and
/// from `hears_again` on, though what a broker says arrives thirty milliseconds after the quorum's
/// answer. Returns when each broker was first to be fenced.
fn deaf_until(hears_again: u64, dead: Option<i32>) -> Vec<At<i32>> {
    let image = cluster(&[1, 2, 3]);
    let mut sessions = sessions();
    sessions.activate(&image, NOW);
    let mut expired = Vec::new();
    for step in 0..300 {
        let at = step * 10;
        let now = NOW + Duration::from_millis(step * 10);
        let hears = at == 0 || at >= hears_again;
        if hears && at % 100 == 0 {
            sessions.majority_answered(now, now);
        }
        let beats = [1, 2, 3].into_iter().filter(|id| Some(*id) != dead || at == 0);
        for id in beats.filter(|_| hears && (at == 0 || at % 100 == 30)) {
            let beat = beat(&image, id);
            assert!(heartbeat(&image, &mut sessions, &beat, now).reply.is_ok());
        }
        let numbers = |ids: Vec<BrokerId>| ids.into_iter().map(BrokerId::get);
        for id in numbers(sessions.expired(&image, now)) {
            if expired.iter().all(|(_, known)| *known != id) {
                expired.push((at, id));
            }
        }
    }
    expired
}

#[test]
fn a_controller_that_is_cut_off_takes_no_broker_for_dead() {
    // Never again; and again before and after every session is over.
    for hears_again in [100_000, 700, 1_800] {
        assert_eq!(deaf_until(hears_again, None), [], "{hears_again}");
    }
    // One that is dead is found out by a controller that hears, and by one that hears again, which
    // gives every broker a moment.
    assert_eq!(deaf_until(0, Some(2)), [(1000, 2)]);
    let late = deaf_until(1_800, Some(2));
    assert_eq!(late, [(2050, 2)]);
}

#[test]
fn a_broker_may_stop_when_all_brokers_know_what_it_handed_over() {
    let image = with_topic(&cluster(&[1, 2]), 1, "t", vec![partition(&[1, 2], &[1, 2])]);
    let mut sessions = sessions();
    let stop = |image: &Image| Heartbeat { wants_shutdown: true, ..beat(image, 1) };
    sessions.confirm(b(2), BrokerEpoch(2), image.version(), NOW);
    let decision = heartbeat(&image, &mut sessions, &stop(&image), NOW);
    let reply = decision.reply.unwrap();
    assert!(reply.shutting_down && !reply.should_stop);
    let image = after(&image, decision.records);
    assert_eq!(image.partition(pid(1, 0)).unwrap().leader, Some(b(2)));
    // Broker 2 has not seen it yet.
    assert!(!heartbeat(&image, &mut sessions, &stop(&image), NOW).reply.unwrap().should_stop);
    sessions.confirm(b(2), BrokerEpoch(2), image.version(), NOW);
    let decision = heartbeat(&image, &mut sessions, &stop(&image), NOW);
    assert!(decision.reply.unwrap().should_stop);
    assert!(after(&image, decision.records).broker(b(1)).unwrap().fenced);
}

#[test]
fn directories_are_recorded_and_fail() {
    let two = Broker { directories: vec![dir(1), dir(11)], ..broker(1, 9) };
    let image = after(&cluster(&[2]), vec![Record::RegisterBroker(two)]);
    let mut held = partition(&[1, 2], &[1, 2]);
    held.directories[0] = UNASSIGNED_DIRECTORY;
    let image = with_topic(&image, 1, "t", vec![held.clone(), held]);
    let assigned = [(pid(1, 0), dir(11)), (pid(1, 7), dir(1)), (pid(9, 0), dir(1))];
    let decision = assign_directories(&image, b(1), BrokerEpoch(9), &assigned);
    let codes = decision.reply.unwrap();
    let unknown = [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
    assert_eq!(codes, [ErrorCode::None, unknown[0], unknown[1]]);
    let image = after(&image, decision.records);
    assert_eq!(image.partition(pid(1, 0)).unwrap().directory(b(1)), Some(dir(11)));
    let report = Heartbeat { offline_directories: vec![dir(11)], ..beat(&image, 1) };
    let mut sessions = Sessions::new(Duration::from_secs(1));
    let failed = heartbeat(&image, &mut sessions, &report, Duration::ZERO);
    let image = after(&image, failed.records);
    assert_eq!(image.partition(pid(1, 0)).unwrap().isr, ids(&[2]));
    assert_eq!(image.partition(pid(1, 1)).unwrap().isr, ids(&[1, 2]));
}

#[test]
fn producer_ids_come_in_blocks() {
    let image = cluster(&[1]);
    let block = |image: &Image| allocate_producer_ids(image, b(1), BrokerEpoch(1));
    let first = block(&image).reply.unwrap().start;
    assert!((1 << 50..1 << 52).contains(&first), "far above the ids of Kafka: {first}");
    let other = allocate_producer_ids(&cluster(&[2]), b(2), BrokerEpoch(2)).reply.unwrap();
    assert_ne!(other.start, first, "another cluster begins elsewhere");
    assert_eq!(block(&image).reply, Ok(first..first + 1000));
    let image = after(&image, block(&image).records);
    assert_eq!(block(&image).reply, Ok(first + 1000..first + 2000));
    let stale = allocate_producer_ids(&image, b(1), BrokerEpoch(2)).reply.unwrap_err();
    assert_eq!(stale.message.as_deref(), Some("Expected broker epoch 1, but got broker epoch 2"));
}

#[test]
fn features_change_as_far_as_all_nodes_can() {
    let formed = bootstrap(&Image::default(), "test", &[("metadata.version".into(), 29)], &[], &[]);
    let image = after(&Image::default(), formed.records);
    let image = after(&image, vec![Record::RegisterBroker(broker(1, 9))]);
    assert_eq!(bootstrap(&image, "test", &[], &[], &[]).records, []);
    let other = bootstrap(&image, "other", &[], &[], &[]).reply.unwrap_err();
    assert_eq!(other.code, ErrorCode::InconsistentClusterId);
    let check = |name: &str, level, kind, why: &str| {
        let update = FeatureUpdate { name: name.into(), level, kind };
        let decision = update_features(&image, b(9), &[update], false);
        match decision.reply {
            Ok(()) => {
                assert_eq!(why, "");
                assert_eq!(after(&image, decision.records).feature(name), level);
            }
            Err(refusal) => {
                let message = refusal.message.unwrap();
                assert!(!why.is_empty() && message.contains(why), "{message}");
            }
        }
    };
    let name = "metadata.version";
    let up = UpgradeKind::Upgrade;
    let down = UpgradeKind::SafeDowngrade;
    check(name, 30, up, "");
    check(name, 34, up, "Local controller 9 only supports versions 7-33");
    check(name, 28, up, "Can't downgrade the version of this feature without");
    check(name, 23, down, "");
    check(name, 22, down, "Refusing to perform the requested downgrade");
    check(name, 30, down, "Can't downgrade to a newer version.");
    check("eligible.leader.replicas.version", 1, up, "");
    check("share.version", 2, up, "");
    check("share.version", 3, up, "Local controller 9 only supports versions 0-2");
    let unknown =
        "Invalid update version 1 for feature no.such. Local controller 9 does not support";
    check("no.such", 1, up, unknown);
}
