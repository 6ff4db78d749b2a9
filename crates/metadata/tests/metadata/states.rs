//! Records for many partitions have the same effect as a record for each partition.
//!
//! Each decision is applied as it is, and to one partition at a time. After each step both results
//! must be equal, and a delta must name what a comparison of all partitions finds.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::*;
use millrace_testkit::cases;
use proptest::prelude::*;

use crate::brokers::registration;
use crate::common::*;
use crate::topics::{create, topic};

const BROKERS: i32 = 4;

const SETTINGS: [(&str, [&str; 2]); 3] = [
    ("min.insync.replicas", ["1", "2"]),
    ("unclean.leader.election.enable", ["false", "true"]),
    ("millrace.durability", ["fsync", "page-cache"]),
];

/// A step, from its kind, a broker, and bits that choose the rest.
type Step = (u8, i32, u32);

fn name(bits: u32) -> String {
    format!("t{}", bits % 4)
}

fn second_directory(broker: i32) -> DirectoryId {
    dir(broker + 100)
}

fn beat(image: &Image, broker: i32, edit: impl FnOnce(&mut Heartbeat)) -> Vec<Record> {
    let mut beat = Heartbeat {
        id: b(broker),
        epoch: image.broker(b(broker)).map_or(BrokerEpoch(-1), |known| known.epoch),
        image_version: image.version(),
        interval: Duration::from_millis(100),
        wants_fence: false,
        measurements: None,
        marks: Default::default(),
        is_unprepared: false,
        wants_shutdown: false,
        offline_directories: Vec::new(),
        degraded: DegradedDirectories::default(),
    };
    edit(&mut beat);
    let mut sessions = Sessions::new(Duration::from_secs(1));
    // A report of slow directories counts once it has lasted.
    let _ = heartbeat(image, &mut sessions, &beat, Duration::ZERO);
    heartbeat(image, &mut sessions, &beat, limits::SLOW_REPORT_DELAY).records
}

fn restart(image: &Image, broker: i32, bits: u32) -> Vec<Record> {
    let directories = [dir(broker), second_directory(broker)];
    let node = Registration {
        directories: directories[[0..1, 0..2, 0..2, 1..2][bits as usize % 4].clone()].to_vec(),
        has_offline_directories: bits & 4 != 0,
        clean_shutdown_epoch: image.broker(b(broker)).map(|b| b.epoch).filter(|_| bits & 8 != 0),
        is_sealed: bits & 16 != 0,
        ..registration(broker, u128::from(bits) + 1)
    };
    register_broker(image, &Sessions::new(Duration::from_secs(1)), &node, Duration::ZERO).records
}

/// The partitions of a broker that `bits` select.
fn some_of(image: &Image, broker: i32, bits: u32) -> Vec<(PartitionId, &Partition)> {
    let hosted = image.hosted_by(b(broker)).enumerate();
    hosted.filter(|(place, _)| bits >> (place % 24) & 3 != 0).map(|(_, entry)| entry).collect()
}

/// The leader asks for all active replicas, or for itself alone.
fn change_isrs(image: &Image, leader: i32, bits: u32) -> Vec<Record> {
    let Some(broker) = image.broker(b(leader)) else { return Vec::new() };
    let changes = some_of(image, leader, bits).into_iter().map(|(id, partition)| {
        let members = partition.replicas.iter().filter_map(|id| image.broker(*id));
        let members = members.filter(|m| m.id == broker.id || (m.is_active() && bits >> 30 != 0));
        IsrChange {
            id,
            leader_epoch: partition.leader_epoch,
            partition_epoch: partition.partition_epoch,
            isr: members
                .map(|member| IsrMember { broker: member.id, epoch: member.epoch })
                .collect(),
            recovery: Recovery::Recovered,
            confirms_fsync: bits & 1 != 0,
        }
    });
    let request =
        IsrRequest { broker: broker.id, broker_epoch: broker.epoch, changes: changes.collect() };
    alter_partitions(image, &request).records
}

/// Each partition is named twice, so that the order of the records matters.
fn assign(image: &Image, broker: i32, bits: u32) -> Vec<Record> {
    let Some(known) = image.broker(b(broker)) else { return Vec::new() };
    let assignments =
        some_of(image, broker, bits).into_iter().zip(0..).flat_map(|((id, _), place)| {
            let both = [(id, dir(broker)), (id, second_directory(broker))];
            [both[place % 2], both[1 - place % 2]]
        });
    assign_directories(image, known.id, known.epoch, &Vec::from_iter(assignments)).records
}

/// The broker claims some partitions, or reports them as damaged.
fn doubt(image: &Image, broker: i32, bits: u32, claims: bool) -> Vec<Record> {
    let Some(known) = image.broker(b(broker)) else { return Vec::new() };
    let some = some_of(image, broker, bits).into_iter();
    if claims {
        let claims = Vec::from_iter(some.map(|(id, partition)| (id, partition.partition_epoch)));
        return claim_leaderships(image, known.id, known.epoch, &claims).records;
    }
    let damaged = Vec::from_iter(some.map(|(id, partition)| DamagedReplica {
        id,
        leader_epoch: partition.leader_epoch,
        kind: match bits & 3 {
            1 | 3 if partition.leader == Some(known.id) => DamageKind::Unusable,
            2 => DamageKind::Unproven,
            _ => DamageKind::Records,
        },
    }));
    replicas_damaged(image, known.id, known.epoch, &damaged).records
}

/// Changes a setting of the cluster, of a topic, or of both in one request.
fn configure(image: &Image, bits: u32) -> Vec<Record> {
    let [_, setting, for_cluster, for_topic] = bits.to_le_bytes().map(usize::from);
    let chosen = [0..1, 1..2, 0..2][setting / 3 % 3].clone();
    let (setting, values) = SETTINGS[setting % 3];
    let op = |choice: usize| values.get(choice % 3).map(|value| ConfigOp::Set((*value).into()));
    let ops = |choice| vec![(setting.to_owned(), op(choice).unwrap_or(ConfigOp::Delete))];
    let topic = Resource::topic(&TopicName::new(&name(bits)).unwrap());
    let changes = [(Resource::cluster(), ops(for_cluster)), (topic, ops(for_topic))];
    alter_configs(image, &AnyConfig, &changes[chosen], false).records
}

fn decide(image: &Image, (kind, broker, bits): Step) -> Vec<Record> {
    let directory = vec![if bits & 1 == 0 { dir(broker) } else { second_directory(broker) }];
    match kind {
        0 => fence(image, &[b(broker)]).records,
        1 => fence(image, &ids(&[broker, broker % BROKERS + 1])).records,
        2..=5 => beat(image, broker, |_| ()),
        6 => beat(image, broker, |beat| beat.wants_shutdown = true),
        7 => beat(image, broker, |beat| beat.offline_directories = directory),
        8 => beat(image, broker, |beat| beat.degraded.low_space = directory),
        9 => beat(image, broker, |beat| beat.degraded.slow_sync = directory),
        10 | 11 => restart(image, broker, bits),
        12..=15 => change_isrs(image, broker, bits),
        16 => assign(image, broker, bits),
        17..=19 => configure(image, bits),
        20 => balance(image, 0).records,
        21 => {
            elect(image, [ElectionKind::Preferred, ElectionKind::Unclean][bits as usize % 2], None)
                .records
        }
        22 => {
            let replicas = (bits & 4 != 0).then(|| ids(&[broker, broker % BROKERS + 1]));
            let moves = [0, 1, 2].map(|index| Reassignment {
                topic: name(bits),
                index,
                replicas: replicas.clone(),
                may_change_factor: true,
                is_temporary: false,
            });
            reassign(image, &moves).records
        }
        23 => match image.topic_named(&name(bits)) {
            Some(known) => delete_topics(image, &[known.id]).records,
            None => create(image, &[topic(&name(bits), 7, 2)]).records,
        },
        24 => unregister_broker(image, b(broker)).records,
        _ => doubt(image, broker, bits, kind == 25),
    }
}

fn check_delta(old: &Image, new: &Image) {
    let mut all = BTreeMap::new();
    for (id, _) in old.partitions().chain(new.partitions()) {
        all.insert(id, Changed { id, before: old.partition(id), after: new.partition(id) });
    }
    let differing = Vec::from_iter(all.into_values().filter(|one| one.before != one.after));
    let delta = Delta::between(old, new).partitions;
    assert_eq!(Vec::from_iter(delta.iter()), differing);
    assert!(differing.iter().all(|change| delta.get(change.id).as_ref() == Some(change)));
    let counted: usize = delta.by_state().iter().map(|change| change.partitions).sum();
    assert_eq!(counted, differing.len());
    let place =
        |row: Option<&Partition>| row.map(|row| (row.replicas.clone(), row.directories.clone()));
    let placed = differing.into_iter().filter(|change| place(change.before) != place(change.after));
    assert_eq!(Vec::from_iter(delta.placed()), Vec::from_iter(placed));
}

/// The state and the epochs of each partition.
type Rows = BTreeMap<PartitionId, (SharedState, LeaderEpoch, PartitionEpoch)>;

fn rows_of(image: &Image) -> Rows {
    let row = |one: &Partition| (SharedState::clone(one), one.leader_epoch, one.partition_epoch);
    image.partitions().map(|(id, partition)| (id, row(partition))).collect()
}

/// Applies `change` to the partition `id` alone.
fn change_one(rows: &mut Rows, id: PartitionId, change: &PartitionChange) {
    fn set<T: Clone>(field: &mut T, value: &Option<T>) {
        value.iter().for_each(|value| field.clone_from(value));
    }
    let (state, leader_epoch, partition_epoch) = rows.get_mut(&id).unwrap();
    set(&mut state.leader, &change.leader);
    set(&mut state.replicas, &change.replicas);
    set(&mut state.directories, &change.directories);
    set(&mut state.isr, &change.isr);
    set(&mut state.elr, &change.elr);
    set(&mut state.last_known_elr, &change.last_known_elr);
    set(&mut state.adding, &change.adding);
    set(&mut state.removing, &change.removing);
    set(&mut state.recovery, &change.recovery);
    set(&mut state.durability, &change.durability);
    set(&mut state.doubts, &change.doubts);
    *partition_epoch = partition_epoch.next();
    if change.leader.is_some() {
        *leader_epoch = leader_epoch.next();
    }
}

/// Applies `record` to one partition at a time. `next` is the image after its batch, and has the topics' settings.
fn apply_singly(rows: &mut Rows, record: &Record, next: &Image) {
    let settings =
        |id: PartitionId| next.configs_of(&Resource::topic(&next.topic(id.topic).unwrap().name));
    match record {
        Record::Partition { id, partition } => {
            let Partition { leader_epoch, partition_epoch, .. } = *partition;
            rows.insert(*id, (SharedState::clone(partition), leader_epoch, partition_epoch));
        }
        Record::RemoveTopic { id } => rows.retain(|partition, _| partition.topic != *id),
        Record::PartitionChange(change) => change_one(rows, change.id, change),
        Record::ListChange { change, others } => {
            others.iter().chain([&change.id]).for_each(|id| change_one(rows, *id, change));
        }
        Record::StateChanges(changes) => {
            let before = rows.clone();
            for (id, (state, ..)) in &before {
                let is_alike = |change: &&PartitionChange| {
                    before[&change.id].0 == *state && settings(change.id) == settings(*id)
                };
                changes.iter().filter(is_alike).for_each(|change| change_one(rows, *id, change));
            }
        }
        _ => {}
    }
}

/// Takes the steps, and applies their records in both ways. The partitions must stay equal and valid.
fn stay_equal(steps: &[Step]) -> Result<(), String> {
    let start = cluster(&Vec::from_iter(1..=BROKERS));
    let topics = [topic("t0", 20, 3), topic("t1", 20, 3), topic("t2", 8, 2), topic("t3", 4, 1)];
    let mut shared = after(&start, create(&start, &topics).records);
    let mut single = rows_of(&shared);
    for step in steps {
        let batch = Batch { based_on: shared.version(), records: decide(&shared, *step) };
        let batch = Batch::decode(batch.encode().unwrap()).unwrap();
        let next =
            shared.apply(&batch, shared.version().next()).map_err(|error| error.to_string())?;
        batch.records.iter().for_each(|record| apply_singly(&mut single, record, &next));
        if single != rows_of(&next) {
            return Err("the partitions differ".to_owned());
        }
        check_delta(&shared, &next);
        shared = next;
        if step.2.is_multiple_of(8) {
            let loaded = Image::decode_snapshot(shared.encode_snapshot()).unwrap();
            assert_eq!((loaded.validate(), &loaded), (Ok(()), &shared));
            shared = loaded;
        }
    }
    Ok(())
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases::count(20), failure_persistence: None, ..ProptestConfig::default()
    })]

    #[test]
    fn records_for_many_partitions_equal_a_record_for_each(
        steps in prop::collection::vec((0..25_u8, 1..=BROKERS, any::<u32>()), 1..60),
    ) {
        prop_assert_eq!(stay_equal(&steps), Ok(()));
    }

    #[test]
    fn doubts_keep_the_image_valid_and_survive_a_snapshot(
        steps in prop::collection::vec((0..28_u8, 1..=BROKERS, any::<u32>()), 1..80),
    ) {
        let start = cluster(&Vec::from_iter(1..=BROKERS));
        let mut image = after(&start, create(&start, &[topic("t0", 6, 3), topic("t1", 6, 2)]).records);
        // The cluster gets `min.insync.replicas=2` first.
        for step in [(17, 1, u32::from_le_bytes([0, 0, 1, 0]))].into_iter().chain(steps) {
            image = after(&image, decide(&image, step));
            prop_assert_eq!(image.validate(), Ok(()));
            for (_, partition) in image.partitions() {
                let has_witness = partition.elr.iter().any(|member| image.broker(*member).is_some_and(|b| !b.fenced));
                prop_assert!(!partition.has_unverified_leader() || has_witness, "{partition:?}");
                prop_assert!(partition.leader.is_none_or(|leader| !partition.doubts.unusable.contains(&leader)));
            }
        }
        prop_assert_eq!(Image::decode_snapshot(image.encode_snapshot()).unwrap(), image);
    }
}

#[test]
fn planted_bugs_are_found() {
    // Topic t0 gets `min.insync.replicas=2`; then two brokers are fenced.
    let steps = [(17, 1, u32::from_le_bytes([0, 3, 0, 1])), (1, 1, 1)];
    stay_equal(&steps).unwrap();
    for (bug, wanted) in [
        (Planted::StateKeepsLeaderEpoch, "the partitions differ"),
        (Planted::StateKeepsOldSettings, "has outdated settings"),
    ] {
        let found = Planted::during(Some(bug), || stay_equal(&steps)).unwrap_err();
        assert!(found.contains(wanted), "{bug:?}: {found}");
    }
}

#[test]
fn a_record_changes_no_state_twice_and_no_missing_partition() {
    let image = with_topic(&cluster(&[1]), 1, "t", vec![partition(&[1], &[1]); 2]);
    let change =
        |index| PartitionChange::of(pid(1, index), image.partition(pid(1, index)).unwrap());
    let refusal = |image: &Image, record| image.speculate(&[record]).unwrap_err().to_string();
    let list = |other| Record::ListChange { change: change(0), others: vec![other] };
    assert!(refusal(&image, Record::StateChanges(vec![change(0), change(1)])).contains("twice"));
    assert!(refusal(&image, list(pid(1, 2))).contains("does not exist"));
}

#[test]
fn a_damaged_table_in_a_snapshot_is_an_error_or_a_valid_image() {
    let start = cluster(&[1, 2]);
    let image = after(&start, create(&start, &[topic("a.b", 3, 2), topic("c", 1, 1)]).records);
    let whole = image.encode_snapshot();
    for place in 0..whole.len() {
        assert!(Image::decode_snapshot(whole.slice(..place)).is_err());
        for flipped in [1, 2, 0x80] {
            let mut bytes = whole.to_vec();
            bytes[place] ^= flipped;
            if let Ok(image) = Image::decode_snapshot(bytes.into()) {
                assert_eq!(image.validate(), Ok(()), "byte {place}");
            }
        }
    }
}
