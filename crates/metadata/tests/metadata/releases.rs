//! Clusters in which some nodes run an older release.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::feature_names::{
    ELIGIBLE_LEADER_REPLICAS, KRAFT, METADATA_VERSION, RECORDS, STREAMS, TRANSACTION,
};
use millrace_metadata::*;
use millrace_model::{ErrorCode, Incarnation};

use crate::brokers::registration;
use crate::common::*;

fn older() -> Vec<FeatureRange> {
    vec![FeatureRange { name: TRANSACTION.into(), min: 0, max: 0 }]
}

fn join_broker(image: &mut Image, features: Vec<FeatureRange>) -> Result<(), ErrorCode> {
    let node = Registration { features, ..registration(2, 2) };
    let sessions = Sessions::new(Duration::from_secs(1));
    let reply = commit(image, |image| register_broker(image, &sessions, &node, Duration::ZERO));
    reply.map(drop).map_err(|why| why.code)
}

fn join_voter(image: &mut Image, features: Vec<FeatureRange>) -> Result<(), ErrorCode> {
    let node = ControllerRegistration {
        id: b(9),
        incarnation: Incarnation(uuid(9)),
        listeners: Vec::new(),
        features,
        unknown: UnknownFields::default(),
    };
    commit(image, |image| register_controller(image, &node)).map_err(|why| why.code)
}

fn rule() -> Acl {
    acl("Allow Literal Topic t User:x * Read")
}

fn check_all_refused(image: &Image, why: &str) {
    let voters = [b(9)];
    let quota = QuotaChange {
        entity: vec![("user".into(), None)],
        values: vec![("request_percentage".into(), Some(1.0))],
    };
    for decision in [
        create_acls(image, &voters, &[rule()]).map(Result::err),
        alter_scram_users(image, &voters, &[ScramChange::Set(scram_user("u"))]).map(Result::err),
        create_token(image, &voters, &token("t")).map(Result::err),
        alter_quotas(image, &voters, &[quota], false).map(Result::err),
    ] {
        let refusal = decision.reply.unwrap();
        assert_eq!((refusal.code, decision.records), (ErrorCode::UnsupportedVersion, vec![]));
        assert!(refusal.to_string().contains(why), "{refusal}");
    }
}

#[test]
fn security_records_wait_for_every_node_and_then_keep_older_nodes_out() {
    let mut image = cluster_at(0, &[1]);
    join_broker(&mut image, older()).unwrap();
    check_all_refused(&image, "node 2 runs an older release");
    let without = after(&image, unregister_broker(&image, b(2)).records);
    assert_eq!(create_acls(&without, &[], &[rule()]).reply, Ok(vec![Ok(())]));
    join_broker(&mut image, FeatureRange::supported()).unwrap();
    check_all_refused(&image, "node 9 has never registered");
    join_voter(&mut image, older()).unwrap();
    check_all_refused(&image, "node 9 runs an older release");
    join_voter(&mut image, FeatureRange::supported()).unwrap();
    commit(&mut image, |image| create_acls(image, &[b(9)], &[rule()])).unwrap();
    // The log still has the record of a deleted rule.
    commit(&mut image, |image| delete_acls(image, &[rule().into()])).unwrap();
    assert_eq!(join_broker(&mut image, older()), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(join_voter(&mut image, older()), Err(ErrorCode::UnsupportedVersion));

    assert_eq!(image.features().count(), 0, "clients see no new feature");
    let name = "millrace.records.version".to_owned();
    let downgrade = FeatureUpdate { name, level: 0, kind: UpgradeKind::UnsafeDowngrade };
    assert!(update_features(&image, b(9), &[downgrade], false).reply.is_err());
}

#[test]
fn the_share_version_gives_way_to_an_older_node_until_it_is_used() {
    let name = feature_names::SHARE;
    let mut fresh =
        after(&cluster_at(0, &[1]), vec![Record::FeatureLevel { name: name.into(), level: 2 }]);
    let mut used = with_topic(&fresh, 1, "__share_group_state", vec![partition(&[1], &[1])]);
    assert_eq!(join_broker(&mut used, older()), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(used.feature(name), 2);
    join_broker(&mut fresh, older()).unwrap();
    assert_eq!(fresh.feature(name), 0);
}

#[test]
fn the_transaction_version_gives_way_to_an_older_node_until_it_is_used() {
    let level = Record::FeatureLevel { name: TRANSACTION.into(), level: 2 };
    let fresh = after(&cluster_at(0, &[1]), vec![level]);
    for join in [join_broker, join_voter] {
        let mut image = fresh.clone();
        join(&mut image, FeatureRange::supported()).unwrap();
        assert_eq!(image.feature(TRANSACTION), 2);
        join(&mut image, older()).unwrap();
        assert_eq!(image.feature(TRANSACTION), 0);
    }
    let mut used = with_topic(&fresh, 1, "__transaction_state", vec![partition(&[1], &[1])]);
    assert_eq!(join_broker(&mut used, older()), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(used.feature(TRANSACTION), 2);
    let mut used = after(&used, vec![Record::FeatureLevel { name: TRANSACTION.into(), level: 0 }]);
    assert_eq!(join_broker(&mut used, older()), Err(ErrorCode::UnsupportedVersion));
}

#[test]
fn the_streams_version_gives_way_to_an_older_node_until_there_are_groups() {
    let level = Record::FeatureLevel { name: STREAMS.into(), level: 1 };
    let mut fresh = after(&cluster_at(0, &[1]), vec![level]);
    let mut used = with_topic(&fresh, 1, "__consumer_offsets", vec![partition(&[1], &[1])]);
    assert_eq!(join_broker(&mut used, older()), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(used.feature(STREAMS), 1);
    join_broker(&mut fresh, older()).unwrap();
    assert_eq!(fresh.feature(STREAMS), 0);
}

#[test]
fn a_registration_names_the_listener_for_nodes() {
    let mut image = cluster_at(0, &[1]);
    let node = Registration { node_listener: Some("INTERNAL".into()), ..registration(2, 2) };
    let sessions = Sessions::new(Duration::from_secs(1));
    commit(&mut image, |image| register_broker(image, &sessions, &node, Duration::ZERO)).unwrap();
    assert_eq!(image.broker(b(2)).unwrap().node_listener, node.node_listener);
}

fn before_kafka_4_4() -> Vec<FeatureRange> {
    let ranges = [(METADATA_VERSION, 7, 30), ("millrace.records.version", 0, 1)];
    ranges.map(|(name, min, max)| FeatureRange { name: name.into(), min, max }).into()
}

/// A cluster at this `metadata.version`, with voter 9.
fn at_level(level: i16) -> Image {
    let level = Record::FeatureLevel { name: METADATA_VERSION.into(), level };
    let mut image = after(&cluster_at(0, &[1]), vec![level]);
    join_voter(&mut image, FeatureRange::supported()).unwrap();
    image
}

fn allow_host(image: &mut Image, voter: i32, host: &str) -> Result<(), ErrorCode> {
    let rule = Acl { host: host.into(), ..rule() };
    let outcomes = commit(image, |image| create_acls(image, &[b(voter)], &[rule]));
    outcomes.and_then(|mut each| each.remove(0)).map_err(|why| why.code)
}

fn unregister(image: &mut Image, voter: i32, id: i32) -> Result<(), ErrorCode> {
    let reply = commit(image, |image| unregister_controller(image, &[b(voter)], b(1), b(id)));
    reply.map_err(|why| why.code)
}

#[test]
fn the_metadata_version_gives_way_to_an_older_node_until_it_is_used() {
    for join in [join_broker, join_voter] {
        let [mut unused, mut ranged, mut removed] = [33; 3].map(at_level);
        allow_host(&mut unused, 9, "10.0.0.1").unwrap();
        join(&mut unused, before_kafka_4_4()).unwrap();
        assert_eq!(unused.feature(METADATA_VERSION), 30);
        let name = METADATA_VERSION.into();
        let raise = FeatureUpdate { name, level: 31, kind: UpgradeKind::Upgrade };
        assert!(update_features(&unused, b(1), &[raise], false).reply.is_err());

        allow_host(&mut ranged, 9, "10.0.0.0/8").unwrap();
        unregister(&mut removed, 9, 9).unwrap();
        for mut used in [ranged, removed] {
            assert_eq!(join(&mut used, before_kafka_4_4()), Err(ErrorCode::UnsupportedVersion));
            assert_eq!(used.feature(METADATA_VERSION), 33);
        }
    }
}

#[test]
fn an_address_range_needs_its_level_every_voter_and_a_valid_notation() {
    assert_eq!(allow_host(&mut at_level(31), 9, "::/0"), Err(ErrorCode::UnsupportedVersion));
    let image = &mut at_level(32);
    assert_eq!(allow_host(image, 8, "::/0"), Err(ErrorCode::UnsupportedVersion));
    for host in ["10.0.0.0/33", "::/129", "10.0.0/8", "a/8", "::/", "::/-1", "::ffff:10.0.0.0/104"]
    {
        assert_eq!(allow_host(image, 9, host), Err(ErrorCode::InvalidRequest), "{host}");
    }
    assert!(!image.has_kafka_4_4_records());
    assert_eq!(allow_host(image, 9, "::/0"), Ok(()));
}

#[test]
fn a_controller_is_unregistered_from_its_level_on() {
    assert_eq!(unregister(&mut at_level(32), 9, 9), Err(ErrorCode::UnsupportedVersion));
    let image = &mut at_level(33);
    assert_eq!(unregister(image, 8, 9), Err(ErrorCode::UnsupportedVersion));
    assert_eq!(unregister(image, 9, 1), Err(ErrorCode::InvalidRequest));
    assert_eq!(unregister(image, 9, 9), Ok(()));
    assert_eq!(unregister(image, 9, 9), Err(ErrorCode::ControllerIdNotRegistered));
}

/// Raises or lowers features, and returns the message of a refusal.
fn finalize(image: &mut Image, levels: &[(&str, i16)]) -> Result<(), String> {
    let updates = Vec::from_iter(levels.iter().map(|&(name, level)| {
        let lowers = level < image.feature(name);
        let kind = if lowers { UpgradeKind::SafeDowngrade } else { UpgradeKind::Upgrade };
        FeatureUpdate { name: name.into(), level, kind }
    }));
    commit(image, |image| update_features(image, b(9), &updates, false))
        .map_err(|why| why.to_string())
}

fn change_voters(image: &mut Image, voter: i32) -> Result<(), ErrorCode> {
    commit(image, |image| begin_voter_change(image, &[b(voter)])).map_err(|why| why.code)
}

fn before_voter_changes() -> Vec<FeatureRange> {
    let ranges = [(METADATA_VERSION, 7, 33), ("millrace.records.version", 0, 2)];
    ranges.map(|(name, min, max)| FeatureRange { name: name.into(), min, max }).into()
}

#[test]
fn voters_change_after_finalization_and_their_first_change_ends_the_way_back() {
    for join in [join_broker, join_voter] {
        let image = &mut at_level(33);
        finalize(image, &[(KRAFT, 1)]).unwrap();
        finalize(image, &[(KRAFT, 0)]).unwrap();
        assert_eq!(change_voters(image, 9), Err(ErrorCode::UnsupportedVersion));

        finalize(image, &[(KRAFT, 1)]).unwrap();
        join(image, before_voter_changes()).unwrap();
        assert_eq!((image.feature(KRAFT), image.feature(METADATA_VERSION)), (0, 33));
        assert!(finalize(image, &[(KRAFT, 1)]).unwrap_err().contains("does not support"));

        join(image, FeatureRange::supported()).unwrap();
        finalize(image, &[(KRAFT, 1)]).unwrap();
        assert_eq!(change_voters(image, 8), Err(ErrorCode::UnsupportedVersion));
        change_voters(image, 9).unwrap();
        assert!(finalize(image, &[(KRAFT, 0)]).unwrap_err().contains("the voters have changed"));
        assert_eq!(join(image, before_voter_changes()), Err(ErrorCode::UnsupportedVersion));
    }
}

#[test]
fn the_metadata_version_goes_back_until_it_is_used() {
    let image = &mut at_level(33);
    assert!(finalize(image, &[(METADATA_VERSION, 29)]).is_err());
    finalize(image, &[(METADATA_VERSION, 30)]).unwrap();
    finalize(image, &[(METADATA_VERSION, 33)]).unwrap();
    allow_host(image, 9, "10.0.0.0/8").unwrap();
    assert!(finalize(image, &[(METADATA_VERSION, 30)]).unwrap_err().contains("might delete"));
}

#[test]
fn a_feature_needs_its_metadata_version_at_the_latest_in_the_same_update() {
    let image = &mut at_level(22);
    let why = finalize(image, &[(ELIGIBLE_LEADER_REPLICAS, 1)]).unwrap_err();
    assert!(why.contains("depends on metadata.version level 23"), "{why}");
    finalize(image, &[(ELIGIBLE_LEADER_REPLICAS, 1), (METADATA_VERSION, 23)]).unwrap();
}

fn before_dormant_replicas() -> Vec<FeatureRange> {
    let ranges = [(METADATA_VERSION, 7, 33), (KRAFT, 0, 1), (RECORDS, 0, 3)];
    ranges.map(|(name, min, max)| FeatureRange { name: name.into(), min, max }).into()
}

/// A cluster that was just formed at this `metadata.version` by these voters.
fn formed(level: i16, voters: &[i32]) -> Image {
    let features = [(METADATA_VERSION.to_owned(), level)];
    let mut image = Image::default();
    let form = |image: &Image| bootstrap(image, "test", &features, &[], &[]);
    commit(&mut image, |image| form(image).with_first_voters(ids(voters))).unwrap();
    image
}

#[test]
fn a_new_cluster_allows_dormant_replicas_once_its_voters_and_a_broker_have_registered() {
    for [first, second] in [[join_broker, join_voter], [join_voter, join_broker]] {
        let join_both = |mut image: Image| {
            first(&mut image, FeatureRange::supported()).unwrap();
            assert!(!image.allows_dormant_replicas());
            second(&mut image, FeatureRange::supported()).unwrap();
            image.allows_dormant_replicas()
        };
        assert!(join_both(formed(33, &[9])));
        assert!(!join_both(formed(33, &[8, 9])), "voter 8 may run an older release");
        assert!(!join_both(formed(30, &[9])), "the operator asked for an older level");
        assert!(!join_both(formed(33, &[])), "an older release formed the cluster");
        let mut mixed = formed(33, &[9]);
        first(&mut mixed, before_dormant_replicas()).unwrap();
        assert!(!join_both(mixed), "an older node was upgraded");
    }
}

#[test]
fn erasures_get_numbers_only_when_no_node_of_release_0_4_is_left() {
    let mut release_0_4 = FeatureRange::supported();
    release_0_4.iter_mut().filter(|range| range.name == RECORDS).for_each(|range| range.max = 9);
    let new = &mut formed(33, &[9]);
    join_voter(new, FeatureRange::supported()).unwrap();
    join_broker(new, FeatureRange::supported()).unwrap();
    assert!(new.numbers_erasures());

    let mixed = &mut formed(33, &[9]);
    join_voter(mixed, FeatureRange::supported()).unwrap();
    join_broker(mixed, release_0_4.clone()).unwrap();
    assert!(finalize(mixed, &[(RECORDS, 10)]).unwrap_err().contains("supports versions 0-9"));
    join_broker(mixed, FeatureRange::supported()).unwrap();
    assert!(!mixed.numbers_erasures());
    finalize(mixed, &[(RECORDS, 10)]).unwrap();
    assert!(mixed.numbers_erasures());
    assert_eq!(join_broker(mixed, release_0_4), Err(ErrorCode::UnsupportedVersion));
}

#[test]
fn an_upgraded_cluster_allows_dormant_replicas_when_the_operator_ends_the_way_back() {
    for join in [join_broker, join_voter] {
        let image = &mut at_level(33);
        join(image, before_dormant_replicas()).unwrap();
        assert!(finalize(image, &[(RECORDS, 4)]).unwrap_err().contains("supports versions 0-3"));
        join(image, FeatureRange::supported()).unwrap();
        let update = FeatureUpdate { name: RECORDS.into(), level: 4, kind: UpgradeKind::Upgrade };
        let early = update_features(image, b(9), &[update], false).if_registered(image, &[b(8)]);
        assert!(early.records.is_empty() && early.reply.is_err());
        assert!(finalize(image, &[(RECORDS, 3)]).is_err());
        assert!(!image.allows_dormant_replicas());

        finalize(image, &[(RECORDS, 4)]).unwrap();
        assert!(image.allows_dormant_replicas());
        assert!(finalize(image, &[(RECORDS, 0)]).unwrap_err().contains("never downgraded"));
        assert_eq!(join(image, before_dormant_replicas()), Err(ErrorCode::UnsupportedVersion));
        assert_eq!(Vec::from_iter(image.features()), [(METADATA_VERSION, 33)]);
    }
}

#[test]
fn dormant_replicas_do_not_change_which_features_of_kafka_can_go_back() {
    for is_used_first in [false, true] {
        let image = &mut at_level(33);
        if !is_used_first {
            finalize(image, &[(RECORDS, 4)]).unwrap();
            finalize(image, &[(METADATA_VERSION, 30)]).unwrap();
            finalize(image, &[(METADATA_VERSION, 33)]).unwrap();
        }
        allow_host(image, 9, "10.0.0.0/8").unwrap();
        finalize(image, &[(RECORDS, 4)]).unwrap();
        assert!(finalize(image, &[(METADATA_VERSION, 30)]).unwrap_err().contains("might delete"));
    }
}
