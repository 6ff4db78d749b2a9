//! Enabling, moving and removing tiers.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::{
    ErrorCode, LeaderEpoch, ObjectName, Offset, PartitionId, Planted, StoreClaim, StoreOwner, Tier,
    TierId, TopicName,
};

use crate::brokers::registration;
use crate::common::*;

const ENABLE: (&str, &str) = ("remote.storage.enable", "true");
const DISABLE: (&str, &str) = ("remote.storage.enable", "false");
const DELETE: (&str, &str) = ("remote.log.delete.on.disable", " TRUE");

fn with_store() -> Vec<FeatureRange> {
    [FeatureRange::supported(), vec![FeatureRange::tier_store()]].concat()
}

/// A cluster of brokers with these features, and the topic `t`, which broker 1 leads in epoch 0.
fn cluster_of(features: [Vec<FeatureRange>; 2]) -> Image {
    let register =
        |(id, features)| Record::RegisterBroker(Broker { features, ..broker(id, id.into()) });
    let image = after(&cluster(&[]), (1..).zip(features).map(register).collect());
    with_topic(&image, 1, "t", vec![partition(&[1, 2], &[1, 2]); 2])
}

pub fn alter(image: &mut Image, topic: &str, values: &[(&str, &str)]) -> Result<(), Refusal> {
    let set = |(name, value): &(&str, &str)| ((*name).to_owned(), ConfigOp::Set((*value).into()));
    let resource = Resource::topic(&TopicName::new(topic).unwrap());
    let changes = [(resource, values.iter().map(set).collect())];
    commit(image, |image| alter_configs(image, &AnyConfig, &changes, false)).remove(0).1
}

fn ask(image: &mut Image, broker: i32, change: &TierChange) -> Result<(), ErrorCode> {
    commit(image, |image| change_tier(image, b(broker), change)).map_err(|why| why.code)
}

fn tiered() -> Image {
    let mut image = cluster_of([with_store(), with_store()]);
    alter(&mut image, "t", &[ENABLE]).unwrap();
    ask(&mut image, 2, &TierChange::Home("home".into())).unwrap();
    image
}

fn pointer(image: &Image) -> Tier {
    image.tier(pid(1, 0)).unwrap()
}

fn offsets(image: &Image) -> (i64, i64, i32) {
    let Tier { start, end, end_epoch, .. } = pointer(image);
    (start.0, end.0, end_epoch.0)
}

/// A move from the pointer of `image` to the manifest `epoch`-`number`.
fn moving(image: &Image, epoch: i32, number: u64, start: i64, end: i64) -> TierChange {
    let known = pointer(image);
    let epoch = LeaderEpoch(epoch);
    let manifest = Some(ObjectName { epoch, number });
    let to = Tier { manifest, start: Offset(start), end: Offset(end), end_epoch: epoch, ..known };
    TierChange::Move { id: pid(1, 0), leader_epoch: epoch, replaces: known.manifest, to }
}

fn move_to(image: &mut Image, number: u64, start: i64, end: i64) -> Result<(), ErrorCode> {
    let change = moving(image, 0, number, start, end);
    ask(image, 1, &change)
}

fn start_at(image: &mut Image, broker: i32, start: i64) -> Result<(), ErrorCode> {
    let change = TierChange::Start {
        id: pid(1, 0),
        leader_epoch: LeaderEpoch(0),
        tier: pointer(image).id,
        start: Offset(start),
        epoch_before: LeaderEpoch(7),
    };
    ask(image, broker, &change)
}

#[test]
fn enabling_needs_a_store_on_every_broker() {
    let plain = FeatureRange::supported;
    let unsupported = ErrorCode::UnsupportedVersion;
    for (features, code, words) in [
        ([plain(), plain()], ErrorCode::InvalidConfig, "functionality is disabled"),
        ([with_store(), plain()], unsupported, "broker 2 has none"),
    ] {
        let before = cluster_of(features);
        let mut image = before.clone();
        let refusal = alter(&mut image, "t", &[ENABLE]).unwrap_err();
        assert!(refusal.code == code && refusal.to_string().contains(words), "{refusal}");
        assert_eq!(image, before);
    }
    let mut image = with_topic(&tiered(), 2, "__consumer_offsets", vec![partition(&[1], &[1])]);
    let refusal = alter(&mut image, "__consumer_offsets", &[ENABLE]).unwrap_err();
    assert_eq!(refusal.code, ErrorCode::InvalidConfig);
}

#[test]
fn a_tier_keeps_brokers_without_a_store_out() {
    let join = |image: &mut Image, features| {
        let node = Registration { features, ..registration(3, 3) };
        let sessions = Sessions::new(Duration::from_secs(1));
        commit(image, |image| register_broker(image, &sessions, &node, Duration::ZERO)).is_ok()
    };
    let image = &mut tiered();
    assert!(!join(image, FeatureRange::supported()));
    assert!(join(&mut image.clone(), with_store()));
    alter(image, "t", &[DISABLE, DELETE]).unwrap();
    assert!(join(image, FeatureRange::supported()));
}

#[test]
fn the_pointer_moves_only_for_the_leader_and_from_the_current_manifest() {
    let image = &mut tiered();
    let first = moving(image, 0, 4, 10, 20);
    let rival = moving(image, 0, 9, 10, 30);
    let of_other_epoch = moving(image, 1, 4, 10, 20);
    assert_eq!(ask(image, 2, &first), Err(ErrorCode::FencedLeaderEpoch));
    assert_eq!(ask(image, 1, &of_other_epoch), Err(ErrorCode::FencedLeaderEpoch));
    let lenient = || ask(&mut image.clone(), 2, &first);
    assert_eq!(Planted::during(Some(Planted::CommitInAnyEpoch), lenient), Ok(()));

    let before = image.clone();
    ask(image, 1, &first).unwrap();
    let delta = Delta::between(&before, image);
    assert!(!delta.is_empty() && delta.tiers == [pid(1, 0)] && delta.partitions.is_empty());
    assert_eq!(change_tier(image, b(1), &first), Decision::unchanged(Ok(())));
    assert_eq!(ask(image, 1, &rival), Err(ErrorCode::InvalidUpdateVersion));
    assert_eq!(move_to(image, 3, 10, 30), Err(ErrorCode::InvalidRequest), "an older name");
    assert_eq!(move_to(image, 5, 10, 19), Err(ErrorCode::InvalidRequest), "an earlier end");
    move_to(image, 5, 0, 20).unwrap();
    assert_eq!(offsets(image), (10, 20, 0));
    assert_eq!(image.tier(pid(1, 1)), Some(Tier::new(pointer(image).id)));
    assert_eq!(image.tier(pid(1, 2)), None);
}

#[test]
fn the_start_may_move_during_an_upload_and_takes_the_end_along() {
    for (start, before, after) in [
        (15, (15, 20, 0), (15, 40, 0)),
        (30, (30, 30, 7), (30, 40, 0)),
        (50, (50, 50, 7), (50, 50, 7)),
    ] {
        let image = &mut tiered();
        move_to(image, 1, 10, 20).unwrap();
        let upload = moving(image, 0, 2, 10, 40);
        assert_eq!(start_at(image, 2, start), Err(ErrorCode::FencedLeaderEpoch));
        start_at(image, 1, start).unwrap();
        start_at(image, 1, 12).unwrap();
        assert_eq!(offsets(image), before);
        ask(image, 1, &upload).unwrap();
        assert_eq!(offsets(image), after);
    }
}

#[test]
fn disabling_and_deleting_leave_a_prefix_to_empty_and_fence_late_uploads() {
    let image = &mut tiered();
    move_to(image, 1, 0, 20).unwrap();
    let late = moving(image, 0, 2, 0, 40);
    let first = image.tier_prefix(topic_id(1)).unwrap();
    let refusal = alter(image, "t", &[DISABLE]).unwrap_err();
    assert!(refusal.to_string().contains("It is invalid to disable remote storage"), "{refusal}");
    let before = image.clone();
    alter(image, "t", &[DISABLE, DELETE]).unwrap();
    assert_eq!(image.tier(pid(1, 0)), None);
    let delta = Delta::between(&before, image);
    assert!(delta.tier_store && delta.tiered_topics == [topic_id(1)]);

    alter(image, "t", &[ENABLE]).unwrap();
    assert_eq!(offsets(image), (0, 0, -1));
    assert_eq!(ask(image, 1, &late), Err(ErrorCode::UnknownTopicId));
    let second = image.tier_prefix(topic_id(1)).unwrap();
    commit(image, |image| delete_topics(image, &[topic_id(1)])).remove(0).unwrap();
    assert_eq!((image.removed_tiers().count(), image.tiered_topics().count()), (2, 0));
    for _ in 0..2 {
        ask(image, 2, &TierChange::Forget(first.clone())).unwrap();
        assert_eq!(Vec::from_iter(image.removed_tiers()), [second.as_str()]);
    }
}

#[test]
fn a_new_topic_gets_its_tier_and_the_first_home_stays() {
    let image = &mut tiered();
    let topic = NewTopic {
        name: "new".into(),
        partitions: 1,
        replication_factor: 1,
        configs: vec![(ENABLE.0.into(), Some(ENABLE.1.into()))],
        ..NewTopic::default()
    };
    let defaults = TopicDefaults { partitions: 1, replication_factor: 1 };
    let create =
        |image: &Image| create_topics(image, &AnyConfig, &[topic], defaults, false, &mut || 77);
    let created = commit(image, create).remove(0).unwrap();
    assert!(image.tier_prefix(created.id).unwrap().starts_with("new-"));
    ask(image, 1, &TierChange::Home("other".into())).unwrap();
    assert_eq!(image.tier_home(), Some("home"));
}

#[test]
fn the_folder_of_a_tier_fits_a_file_system_whatever_the_name_of_its_topic() {
    let id = pointer(&tiered()).id;
    let prefix = tier_prefix(&TopicName::new(&"x".repeat(249)).unwrap(), id);
    assert!(prefix.len() == 255 && prefix.ends_with(&format!("x-{id}")), "{prefix}");
}

fn claim(generation: u64, token: u64) -> StoreClaim {
    StoreClaim { generation, token }
}

fn renewal(claim: StoreClaim) -> OwnerChange {
    OwnerChange::Renew { claim, renewal_ms: 500 }
}

fn change_owner(image: &mut Image, change: OwnerChange) -> Result<(), ErrorCode> {
    ask(image, 1, &TierChange::Owner(change))
}

#[test]
fn one_renewal_of_each_generation_wins() {
    let first = renewal(claim(1, 7));
    let image = &mut tiered();
    for _ in 0..2 {
        change_owner(image, first).unwrap();
    }
    for late in [claim(1, 8), claim(3, 7)] {
        let refused = change_owner(image, renewal(late));
        assert_eq!(refused, Err(ErrorCode::InvalidUpdateVersion));
    }
    assert_eq!(
        image.store_owner(),
        Some(StoreOwner { claim: claim(1, 7), renewal_ms: 500, is_adopting: false })
    );
}

#[test]
fn an_adoption_raises_the_epochs_and_each_of_its_moves_begins_a_leadership() {
    let image = &mut tiered();
    let epoch = |image: &Image| image.partition(pid(1, 0)).unwrap().leader_epoch.0;
    let begin = OwnerChange::BeginAdoption { claim: claim(90, 5), lacking_epochs: 500_000 };
    change_owner(image, begin).unwrap();
    let jumped = epoch(image);
    assert!(jumped > 500_000);
    change_owner(image, begin).unwrap();
    assert!(change_owner(image, renewal(claim(91, 5))).is_err());
    let moved = moving(image, jumped, 1, 0, 10);
    for _ in 0..2 {
        ask(image, 1, &moved).unwrap();
        assert_eq!(epoch(image), jumped + 1);
    }
    assert!(change_owner(image, OwnerChange::EndAdoption(claim(90, 6))).is_err());
    change_owner(image, OwnerChange::EndAdoption(claim(90, 5))).unwrap();
    change_owner(image, renewal(claim(91, 5))).unwrap();

    let more = [MorePartitions { topic: "t".into(), count: 3, assignments: None }];
    commit(image, |image| create_partitions(image, &more, false, &mut || 1)).remove(0).unwrap();
    let added = image.partition(pid(1, 2)).unwrap().leader_epoch.0;
    assert!(added >= jumped, "the lost history may have had this partition");
}

#[test]
fn a_home_is_forgotten_only_without_tiers() {
    let image = &mut tiered();
    change_owner(image, renewal(claim(1, 7))).unwrap();
    assert_eq!(change_owner(image, OwnerChange::ForgetHome), Err(ErrorCode::InvalidRequest));
    alter(image, "t", &[DISABLE, DELETE]).unwrap();
    change_owner(image, OwnerChange::ForgetHome).unwrap();
    assert_eq!((image.tier_home(), image.store_owner()), (None, None));
    assert_eq!(image.removed_tiers().count(), 0);
}

#[test]
fn a_stored_topic_is_made_with_its_pointers_and_only_in_the_home_of_its_cluster() {
    let image = &mut tiered();
    let enter = TierChange::Enter { home: "gone".into(), claim: claim(41, 7) };
    assert_eq!(ask(image, 1, &enter), Err(ErrorCode::InvalidRequest), "a topic has a tier");
    alter(image, "t", &[DISABLE, DELETE]).unwrap();
    let empty = Tier::new(TierId(uuid(99)));
    let manifest = Some(ObjectName { epoch: LeaderEpoch(8), number: 1 });
    let filled = Tier { manifest, end: Offset(70), ..empty };
    let stored = millrace_metadata::decide::StoredTopic {
        home: "gone".into(),
        name: "old".into(),
        replication_factor: 2,
        settings: vec![("remote.storage.enable".into(), "true".into())],
        pointers: vec![empty, filled],
        leader_epoch: LeaderEpoch(9),
        seed: 1,
    };
    let attach = TierChange::Attach(Box::new(stored));
    assert_eq!(ask(image, 1, &attach), Err(ErrorCode::InvalidRequest), "another home");
    for change in [&enter, &enter, &attach, &attach] {
        ask(image, 1, change).unwrap();
    }
    let topic = image.topic_named("old").unwrap().id;
    let ids = [0, 1].map(|index| PartitionId { topic, index });
    assert_eq!(ids.map(|id| image.tier(id)), [Some(empty), Some(filled)]);
    assert_eq!(ids.map(|id| image.partition(id).unwrap().leader_epoch.0), [9, 9]);
}
