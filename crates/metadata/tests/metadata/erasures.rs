//! The life of an erasure: what an order must be, whom it waits for, and what remains of it.

use millrace_metadata::decide::{
    Reassignment, cancel_erasure, delete_topics, fence, order_erasure, reassign, report_erasure,
    unregister_broker,
};
use millrace_metadata::{
    ErasedTopic, ErasedUpTo, Erasure, ErasureRecord, ErasureReport, Image, Record, TierRecord,
    WaitReason,
};
use millrace_model::limits::{
    MAX_COMPLETE_ERASURES, MAX_ERASURE_KEYS, MAX_ERASURE_PARTITIONS, MAX_OPEN_ERASURES,
};
use millrace_model::*;

use crate::common::*;

/// Brokers 1 to 3, and the topic `t` on the first two.
fn image() -> Image {
    with_topic(&cluster(&[1, 2, 3]), 7, "t", vec![partition(&[1, 2], &[1, 2])])
}

fn erased_topic() -> ErasedTopic {
    ErasedTopic {
        id: topic_id(7),
        name: TopicName::new("t").unwrap(),
        keys: ErasedKeys { digests: [1].into(), fingerprints: [2].into() },
        ends: vec![ErasureEnd { epoch: LeaderEpoch(0), offset: Offset(10) }],
    }
}

fn order(number: u128) -> Erasure {
    Erasure {
        id: uuid(number),
        number: 0,
        principal: "User:a".into(),
        ordered_at: Timestamp(1),
        completed_at: None,
        is_cancelled: false,
        topics: [erased_topic()].into(),
        keys: 1,
        records: 0,
        brokers: [].into(),
        tiers: [].into(),
    }
}

fn ordered(mut image: Image) -> Image {
    assert_eq!(commit(&mut image, |image| order_erasure(image, &order(1))), Ok(true));
    image
}

fn report_of(number: u128, broker: i32) -> ErasureReport {
    ErasureReport { id: uuid(number), broker: Some(b(broker)), tiers: Vec::new(), records: 5 }
}

fn report(image: &mut Image, broker: i32) {
    commit(image, |image| report_erasure(image, &report_of(1, broker), Timestamp(9)));
}

/// The brokers that the first order waits for, each with the reason and whether it has a replica.
fn waits(image: &Image) -> Vec<(i32, WaitReason, bool)> {
    let waits = image.erasure_waits(image.erasure(uuid(1)).unwrap()).into_iter();
    waits.map(|wait| (wait.broker.unwrap().0, wait.reason, wait.partition.is_some())).collect()
}

fn is_complete(image: &Image) -> bool {
    image.erasure(uuid(1)).unwrap().completed_at.is_some()
}

#[test]
fn an_order_shrinks_when_all_running_brokers_have_reported() {
    let mut image = ordered(image());
    assert!(image.was_erased(topic_id(7)));
    assert_eq!(commit(&mut image, |image| order_erasure(image, &order(1))), Ok(false));
    [1, 1, 2].into_iter().for_each(|broker| report(&mut image, broker));
    assert_eq!(waits(&image), [(3, WaitReason::Erasing, false)]);
    report(&mut image, 3);
    report(&mut image, 3);
    let topic = ErasedTopic { keys: ErasedKeys::default(), ends: Vec::new(), ..erased_topic() };
    let completed_at = Some(Timestamp(9));
    let shrunk =
        Erasure { number: 1, completed_at, topics: [topic].into(), records: 15, ..order(1) };
    assert_eq!(**image.erasure(uuid(1)).unwrap(), shrunk);
    assert_eq!(commit(&mut image, |image| order_erasure(image, &order(1))), Ok(false));
}

#[test]
fn an_absent_replica_is_waited_for_until_it_is_reassigned() {
    let mut image = ordered(image());
    commit(&mut image, |image| fence(image, &ids(&[2, 3])));
    report(&mut image, 1);
    assert_eq!(waits(&image), [(2, WaitReason::Offline, true)]);
    commit(&mut image, |image| unregister_broker(image, b(2))).unwrap();
    report(&mut image, 1);
    assert_eq!(waits(&image), [(2, WaitReason::Unregistered, true)]);
    let replicas = Some(ids(&[1]));
    let away = Reassignment {
        topic: "t".into(),
        index: 0,
        replicas,
        may_change_factor: true,
        is_temporary: false,
    };
    assert_eq!(commit(&mut image, |image| reassign(image, &[away])), [Ok(())]);
    assert!(waits(&image).is_empty() && !is_complete(&image));
    report(&mut image, 1);
    assert!(is_complete(&image));
}

#[test]
fn the_files_of_a_deleted_topic_are_waited_for_and_its_name_is_remembered() {
    let mut image = ordered(image());
    assert_eq!(commit(&mut image, |image| delete_topics(image, &[topic_id(7)])), [Ok(())]);
    assert_eq!(waits(&image), [1, 2, 3].map(|id| (id, WaitReason::Erasing, false)));
    [1, 2, 3].into_iter().for_each(|broker| report(&mut image, broker));
    assert!(is_complete(&image) && !image.was_erased(topic_id(7)));
    assert_eq!(image.erased_topic_names(), [(topic_id(7), erased_topic().name)].into());
}

#[test]
fn a_tier_is_waited_for() {
    let tier = TierRecord::Topic { topic: topic_id(7), id: Some(TierId(uuid(8))) };
    let setting = Record::Config {
        resource: millrace_metadata::Resource::topic(&erased_topic().name),
        name: "remote.storage.enable".into(),
        value: Some("true".into()),
    };
    let mut image = after(&ordered(image()), vec![setting, Record::Tier(tier)]);
    [1, 2, 3].into_iter().for_each(|broker| report(&mut image, broker));
    assert_eq!(waits(&image), [(1, WaitReason::Tier, true)]);
    let tiers = ErasureReport { broker: None, tiers: vec![pid(7, 0)], ..report_of(1, 1) };
    commit(&mut image, |image| report_erasure(image, &tiers, Timestamp(9)));
    assert!(is_complete(&image));
}

#[test]
fn a_bad_order_changes_nothing() {
    let internal = with_topic(&image(), 8, "__consumer_offsets", vec![partition(&[1], &[1])]);
    let check = |image: &Image, order: Erasure, code: ErrorCode| {
        let decided = order_erasure(image, &order);
        assert_eq!((decided.reply.unwrap_err().code, decided.records.len()), (code, 0));
    };
    let with = |topic: ErasedTopic| Erasure { topics: [topic].into(), ..order(1) };
    let name = TopicName::new("__consumer_offsets").unwrap();
    let topic = ErasedTopic { id: topic_id(8), name, ..erased_topic() };
    check(&internal, with(topic), ErrorCode::InvalidTopicException);
    // The right was checked for the name, so the id must not name another topic.
    check(
        &internal,
        with(ErasedTopic { id: topic_id(8), ..erased_topic() }),
        ErrorCode::UnknownTopicId,
    );
    let image = image();
    let ending = |epoch, count| {
        let ends = vec![ErasureEnd { epoch: LeaderEpoch(epoch), offset: Offset(0) }; count];
        with(ErasedTopic { ends, ..erased_topic() })
    };
    check(&image, ending(1, 1), ErrorCode::InvalidRequest);
    check(&image, ending(0, 2), ErrorCode::InvalidPartitions);
    check(&image, ending(0, MAX_ERASURE_PARTITIONS + 1), ErrorCode::PolicyViolation);
    check(&image, Erasure { keys: 2, ..order(1) }, ErrorCode::InvalidRequest);
    check(&image, order(0), ErrorCode::InvalidRequest);
    let count = MAX_ERASURE_KEYS + 1;
    let keys = ErasedKeys { digests: vec![0; count].into(), fingerprints: vec![0; count].into() };
    let many = Erasure { keys: count as u32, ..with(ErasedTopic { keys, ..erased_topic() }) };
    check(&image, many, ErrorCode::PolicyViolation);
    check(&ordered(image), ending(0, 1), ErrorCode::InvalidRequest);
}

#[test]
fn open_and_complete_orders_have_limits() {
    let mut image = with_topic(&cluster(&[1]), 7, "t", vec![partition(&[1], &[1])]);
    let last = MAX_COMPLETE_ERASURES as u128 + 1;
    for number in 1..=last {
        image = after(&image, order_erasure(&image, &order(number)).records);
        image = after(&image, report_erasure(&image, &report_of(number, 1), Timestamp(9)).records);
    }
    assert_eq!(image.complete_erasures().len(), MAX_COMPLETE_ERASURES);
    assert!(image.erasure(uuid(1)).is_none() && image.erasure(uuid(2)).is_some());
    for number in (last + 1..).take(MAX_OPEN_ERASURES) {
        image = after(&image, order_erasure(&image, &order(number)).records);
    }
    let refused = commit(&mut image, |image| order_erasure(image, &order(1)));
    assert_eq!(refused.unwrap_err().code, ErrorCode::PolicyViolation);
}

#[test]
fn only_an_open_order_is_cancelled_and_no_report_completes_it_then() {
    let cancel = |image: &mut Image| {
        let decided = commit(image, |image| cancel_erasure(image, uuid(1), Timestamp(5)));
        decided.map_err(|why| why.code)
    };
    assert_eq!(cancel(&mut image()), Err(ErrorCode::InvalidRequest));
    let mut complete = ordered(image());
    (1..=3).for_each(|broker| report(&mut complete, broker));
    assert_eq!(cancel(&mut complete), Err(ErrorCode::InvalidRequest));

    let mut image = ordered(image());
    assert_eq!([cancel(&mut image), cancel(&mut image)], [Ok(true), Ok(false)]);
    (1..=3).for_each(|broker| report(&mut image, broker));
    assert!(image.open_erasures().is_empty() && image.erasure(uuid(1)).unwrap().is_cancelled);
    assert_eq!(image.newest_fulfilled_erasure(), None);
}

fn give(image: &mut Image, id: u128) -> u32 {
    *image = after(image, order_erasure(image, &order(id)).records);
    image.erasure(uuid(id)).unwrap().number
}

fn report_by(image: &mut Image, id: u128, brokers: &[i32]) {
    for broker in brokers {
        *image = after(image, report_erasure(image, &report_of(id, *broker), Timestamp(9)).records);
    }
}

/// The required and the newest number of the topic `t` for a broker.
fn numbers(image: &Image, broker: i32) -> Option<(u32, u32)> {
    let progress = image.erasure_progress(b(broker)).remove(&topic_id(7))?;
    Some((progress.required.number, progress.newest))
}

#[test]
fn a_stored_order_without_a_number_completes_and_new_orders_begin_at_1() {
    let stored = [ErasureRecord::Topic(topic_id(7)), ErasureRecord::Order(order(1).into())];
    let mut image = after(&image(), stored.map(Record::Erasure).into());
    report_by(&mut image, 1, &[1, 2, 3]);
    assert!(is_complete(&image));
    assert_eq!(numbers(&image, 1), None);
    assert_eq!([2, 3, 2].map(|id| give(&mut image, id)), [1, 2, 1]);
}

#[test]
fn a_broker_needs_the_orders_that_it_has_reported_or_that_are_fulfilled() {
    let mut image = image();
    assert_eq!([1, 2, 3].map(|id| give(&mut image, id)), [1, 2, 3]);
    report_by(&mut image, 2, &[1]);
    assert_eq!([numbers(&image, 1), numbers(&image, 2)], [Some((2, 3)), Some((0, 3))]);
    report_by(&mut image, 2, &[2, 3]);
    report_by(&mut image, 1, &[1, 2, 3]);
    assert_eq!(image.erased_up_to(topic_id(7)), ErasedUpTo { number: 2, partitions: 1 });

    report_by(&mut image, 3, &[1]);
    assert_eq!(numbers(&image, 1), Some((3, 3)));
    commit(&mut image, |image| cancel_erasure(image, uuid(3), Timestamp(5))).unwrap();
    assert_eq!(numbers(&image, 1), Some((2, 3)));
    assert_eq!(give(&mut image, 4), 4);

    commit(&mut image, |image| delete_topics(image, &[topic_id(7)]));
    report_by(&mut image, 4, &[1, 2, 3]);
    assert!(numbers(&image, 1).is_none() && !image.was_erased(topic_id(7)));
}

#[test]
fn numbers_outlast_forgotten_orders_and_snapshots() {
    let mut image = with_topic(&cluster(&[1]), 7, "t", vec![partition(&[1], &[1])]);
    give(&mut image, 1);
    report_by(&mut image, 1, &[1]);
    let last = MAX_COMPLETE_ERASURES as u32 + 1;
    for id in (2..=last).map(u128::from) {
        give(&mut image, id);
        image = after(&image, cancel_erasure(&image, uuid(id), Timestamp(5)).records);
    }
    assert!(image.erasure(uuid(1)).is_none());
    let mut restored = Image::decode_snapshot(image.encode_snapshot()).unwrap();
    assert_eq!(restored.erased_up_to(topic_id(7)), ErasedUpTo { number: 1, partitions: 1 });
    assert_eq!(numbers(&restored, 1), Some((1, last)));
    assert_eq!(give(&mut restored, 1), last + 1);
}

#[test]
fn each_change_of_the_erasures_is_noticed() {
    let mut image = image();
    give(&mut image, 1);
    let known = image.erasure_state().clone();
    commit(&mut image, |image| fence(image, &ids(&[3])));
    assert!(known.is_same(image.erasure_state()));
    report_by(&mut image, 1, &[1]);
    assert!(!known.is_same(image.erasure_state()));
}
