//! Many partitions and many brokers: how large decisions are, where replicas go, and the limits.

use std::collections::{BTreeMap, BTreeSet};

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::limits::{
    MAX_BROKER_STATES, MAX_CLUSTER_PARTITIONS, MAX_SINGLY_CHANGED_REPLICAS,
};
use millrace_model::*;

use crate::common::*;
use crate::topics::{create, manual, random, topic};

/// `image` with this many more topics of one partition and three replicas.
fn with_small_topics(image: &Image, count: usize) -> Image {
    let names = (0..count).map(|number| format!("device.{}", image.topic_count() + number));
    let topics = Vec::from_iter(names.map(|name| topic(&name, 1, 3)));
    let mut random = random();
    let mut salted = || random() ^ image.version().get();
    let defaults = TopicDefaults { partitions: 1, replication_factor: 1 };
    let decision = create_topics(image, &AnyConfig, &topics, defaults, false, &mut salted);
    assert!(decision.reply.iter().all(Result::is_ok));
    after(image, decision.records)
}

/// The leader asks for all replicas in each ISR that lacks one.
fn fill_isrs(image: &Image, leader: i32) -> Vec<Record> {
    let member = |id: &BrokerId| IsrMember { broker: *id, epoch: image.broker(*id).unwrap().epoch };
    let led = image.partitions_where(|count| count.state.leader == Some(b(leader)));
    let changes = led.map(|(id, partition)| IsrChange {
        id,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        isr: partition.replicas.iter().map(member).collect(),
        recovery: Recovery::Recovered,
        confirms_fsync: false,
    });
    let IsrMember { broker, epoch } = member(&b(leader));
    let request = IsrRequest { broker, broker_epoch: epoch, changes: changes.collect() };
    alter_partitions(image, &request).records
}

#[test]
fn a_failover_and_the_return_take_a_few_records() {
    let whole = with_small_topics(&cluster(&[1, 2, 3]), 4_500);
    assert!(whole.states().count() <= 6);
    let batch = Batch { based_on: whole.version(), records: fence(&whole, &[b(1)]).records };
    assert!(batch.records.len() == 2 && batch.encode().unwrap().len() < 300, "{batch:?}");
    let fenced = after(&whole, batch.records);
    let delta = Delta::between(&whole, &fenced).partitions;
    assert_eq!((delta.iter().count(), delta.placed().count()), (4_500, 0));
    assert!(delta.by_state().len() <= 6);

    let mut image = after(&fenced, vec![Record::UnfenceBroker { id: b(1), epoch: BrokerEpoch(1) }]);
    assert_eq!(balance(&image, 0), Decision::unchanged(false));
    for leader in [2, 3] {
        let records = fill_isrs(&image, leader);
        assert!(records.len() <= 3);
        image = after(&image, records);
    }
    let Decision { records, reply: has_more } = balance(&image, 10);
    assert_eq!((records.len(), has_more), (1, false));
    let image = after(&image, records);
    assert_eq!(image.load(b(1)), whole.load(b(1)));
    assert_eq!(image.validate(), Ok(()));

    let snapshot = image.encode_snapshot();
    assert!(snapshot.len() < 4_500 * 40, "{} bytes", snapshot.len());
    assert_eq!(Image::decode_snapshot(snapshot).unwrap(), image);
}

#[test]
fn a_delta_finds_topics_that_come_and_go_in_all_chunks() {
    let old = with_small_topics(&cluster(&[1, 2, 3]), 2_000);
    let grown = with_small_topics(&old, 1_000);
    let by_id = Vec::from_iter(old.partitions().map(|(id, _)| id.topic));
    let gone = Vec::from_iter(by_id[..900].iter().chain(by_id[900..].iter().step_by(10)).copied());
    let new = after(&grown, delete_topics(&grown, &gone).records);
    assert_eq!(new.validate(), Ok(()));
    let loaded = Image::decode_snapshot(new.encode_snapshot()).unwrap();
    for new in [&new, &loaded] {
        let delta = Delta::between(&old, new).partitions;
        let (removed, added): (Vec<_>, Vec<_>) =
            delta.placed().partition(|one| one.after.is_none());
        assert!(removed.iter().map(|change| change.id.topic).eq(gone.iter().copied()));
        assert!(added.len() == 1_000 && added.iter().all(|change| change.before.is_none()));
    }
    let colliding = |name| new.colliding_topic(&TopicName::new(name).unwrap());
    assert_eq!(colliding("device_2500").unwrap().as_str(), "device.2500");
    assert_eq!(colliding("device_25000"), None);
    assert_eq!(new.topics_from("device.2500").next().unwrap().name.as_str(), "device.2500");
}

#[test]
fn leaders_have_few_lists_of_replicas_that_span_racks_and_load_brokers_evenly() {
    let in_rack = |id: i32| Broker { rack: Some(format!("r{}", id % 3)), ..broker(id, id.into()) };
    let register = |id| Record::RegisterBroker(in_rack(id));
    let image = after(&cluster(&[]), (1..=24).map(register).collect());
    let image = with_small_topics(&image, 4_800);
    let image = after(&image, create(&image, &[topic("wide", 2_400, 3)]).records);
    for id in 1..=24 {
        let Load { replicas, leaders, .. } = image.load(b(id));
        assert!(
            leaders == 300 && replicas.abs_diff(900) <= 9,
            "broker {id}: {replicas}, {leaders}"
        );
    }
    let grown = with_small_topics(&after(&image, (25..=27).map(register).collect()), 1_500);
    assert!(grown.load(b(25)).replicas > 600, "a new broker also gets followers");
    let mut lists: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for StateCount { state, .. } in grown.states() {
        let racks = BTreeSet::from_iter(state.replicas.iter().map(|id| id.get() % 3));
        assert_eq!(racks.len(), 3);
        lists.entry(state.replicas[0]).or_default().insert(&state.replicas);
    }
    assert!(lists.values().all(|lists| lists.len() <= 64));
}

/// `image` with a topic of this many partitions on broker 1.
fn with_wide_topic(image: &Image, partitions: usize) -> Image {
    let row = partition(&[1], &[1]);
    let rows = (0..partitions as i32)
        .map(|index| Record::Partition { id: pid(9, index), partition: row.clone() });
    image.speculate(&Vec::from_iter([topic_record(9, "wide")].into_iter().chain(rows))).unwrap()
}

fn check_refused<T: std::fmt::Debug>(decision: Decision<Vec<Result<T, Refusal>>>, why: &str) {
    let refusal = decision.reply[0].as_ref().unwrap_err();
    assert_eq!((refusal.code, decision.records.len()), (ErrorCode::PolicyViolation, 0));
    assert!(refusal.to_string().contains(why), "{refusal}");
}

#[test]
fn a_broker_with_many_replicas_in_few_states_gets_more_and_is_fenced_with_others() {
    let image = with_topic(&cluster(&[1, 2]), 1, "t", vec![partition(&[2], &[2])]);
    let full = with_wide_topic(&image, MAX_SINGLY_CHANGED_REPLICAS);
    assert!(create(&full, &[manual("c", &[(0, &[2, 1])])]).reply[0].is_ok());
    assert_eq!(fence(&full, &ids(&[2, 1])).reply, ids(&[2, 1]));
}

#[test]
fn a_cluster_refuses_partitions_beyond_its_limit() {
    let image = with_wide_topic(&cluster(&[1]), MAX_CLUSTER_PARTITIONS - 1);
    assert!(create(&image, &[topic("last", 1, 1)]).reply[0].is_ok());
    check_refused(create(&image, &[topic("t", 2, 1)]), "at most 1200000 are allowed");
}

#[test]
fn a_broker_with_many_replicas_in_too_many_states_gets_no_more() {
    let image = cluster(&Vec::from_iter(1..=121));
    let image = with_wide_topic(&image, MAX_SINGLY_CHANGED_REPLICAS);
    // The wide topic has one state, and each of these partitions has its own.
    let distinct = |number: i32| {
        let replicas = [1, 2 + number % 40, 42 + number / 40 % 40, 82 + number / 1_600];
        let id = pid(9, MAX_SINGLY_CHANGED_REPLICAS as i32 + number);
        Record::Partition { id, partition: partition(&replicas, &replicas) }
    };
    let last = MAX_BROKER_STATES as i32 - 1;
    let at_limit = image.speculate(&Vec::from_iter((0..last).map(distinct))).unwrap();
    let beyond = at_limit.speculate(&[distinct(last)]).unwrap();
    let on = |broker| [manual("t", &[(0, &[broker])])];
    assert!(create(&at_limit, &on(1)).reply[0].is_ok());
    let advice = "use fewer distinct assignments";
    check_refused(create(&beyond, &on(1)), advice);
    assert!(create(&beyond, &[manual("__consumer_offsets", &[(0, &[1])])]).reply[0].is_ok());
    let elsewhere = create(&beyond, &on(2));
    assert!(elsewhere.reply[0].is_ok());

    let beyond = beyond.speculate(&elsewhere.records).unwrap();
    let more = [MorePartitions { topic: "t".into(), count: 2, assignments: Some(vec![ids(&[1])]) }];
    check_refused(create_partitions(&beyond, &more, false, &mut random()), advice);
    let replicas = Some(ids(&[1]));
    let moves = [Reassignment {
        topic: "t".into(),
        index: 0,
        replicas,
        may_change_factor: true,
        is_temporary: false,
    }];
    check_refused(reassign(&beyond, &moves), advice);
}
