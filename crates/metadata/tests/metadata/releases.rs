//! Finalized features, and clusters in which some nodes run release 0.5.0.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::feature_names::{
    ELIGIBLE_LEADER_REPLICAS, KRAFT, METADATA_VERSION, RECORDS,
};
use millrace_metadata::*;
use millrace_model::{ErrorCode, Incarnation};

use crate::brokers::registration;
use crate::common::*;

pub const IN_USE: &str = "millrace.records.in.use";

pub fn join_broker(image: &mut Image, features: Vec<FeatureRange>) -> Result<(), ErrorCode> {
    let node = Registration { features, ..registration(2, 2) };
    let sessions = Sessions::new(Duration::from_secs(1));
    let reply = commit(image, |image| register_broker(image, &sessions, &node, Duration::ZERO));
    reply.map(drop).map_err(|why| why.code)
}

pub fn join_voter(image: &mut Image, features: Vec<FeatureRange>) -> Result<(), ErrorCode> {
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

/// A node of 0.5.0 stops at a security record unless `millrace.records.in.use` is 1 or more before it.
#[test]
fn the_first_use_of_a_kind_of_record_is_stored_before_the_record() {
    let in_use = |level| Record::FeatureLevel { name: IN_USE.into(), level };
    let levels = [(METADATA_VERSION, 33), (KRAFT, 1)];
    let levels = levels.map(|(name, level)| Record::FeatureLevel { name: name.into(), level });
    let mut unused = after(&cluster_at(OLDEST_LEVEL, &[1]), levels.into());
    join_voter(&mut unused, features_up_to(OLDEST_LEVEL)).unwrap();
    let quota = [QuotaChange {
        entity: vec![("user".into(), None)],
        values: vec![("request_percentage".into(), Some(1.0))],
    }];
    let decisions = |image: &Image| {
        [
            (1, create_acls(image, &[rule()]).records),
            (1, alter_scram_users(image, &[ScramChange::Set(scram_user("u"))]).records),
            (1, create_token(image, &token("t")).records),
            (1, alter_quotas(image, &quota, false).records),
            (2, create_acls(image, &[Acl { host: "10.0.0.0/8".into(), ..rule() }]).records),
            (2, unregister_controller(image, b(1), b(9)).records),
            (3, begin_voter_change(image).records),
        ]
    };
    for (level, records) in decisions(&unused) {
        assert_eq!(records[0], in_use(level));
        let used = after(&unused, records);
        assert_eq!([IN_USE, RECORDS].map(|name| used.feature(name)), [level, OLDEST_LEVEL]);
        assert!(used.features().eq(unused.features()), "clients see no new feature");
    }
    let mut used = after(&unused, vec![in_use(3)]);
    let is_level = |record: &Record| matches!(record, Record::FeatureLevel { .. });
    assert!(!decisions(&used).iter().any(|(_, records)| records.iter().any(is_level)));
    assert!(finalize(&mut used, &[(IN_USE, 0)]).unwrap_err().contains("Only the controller"));
}

#[test]
fn a_formatted_user_follows_the_levels_that_a_node_of_0_5_0_needs_to_read_it() {
    let records = bootstrap(&Image::default(), "test", &[], &[], &[scram_user("admin")]).records;
    let before = records.into_iter().take_while(|record| !matches!(record, Record::Security(_)));
    let image = after(&Image::default(), before.collect());
    assert_eq!([RECORDS, IN_USE].map(|name| image.feature(name)), [OLDEST_LEVEL, 1]);
}

#[test]
fn a_registration_names_the_listener_for_nodes() {
    let mut image = cluster(&[1]);
    let node = Registration { node_listener: Some("INTERNAL".into()), ..registration(2, 2) };
    let sessions = Sessions::new(Duration::from_secs(1));
    commit(&mut image, |image| register_broker(image, &sessions, &node, Duration::ZERO)).unwrap();
    assert_eq!(image.broker(b(2)).unwrap().node_listener, node.node_listener);
}

/// A cluster at this `metadata.version`, with voter 9.
fn at_level(level: i16) -> Image {
    let level = Record::FeatureLevel { name: METADATA_VERSION.into(), level };
    let mut image = after(&cluster(&[1]), vec![level]);
    join_voter(&mut image, FeatureRange::supported()).unwrap();
    image
}

fn allow_host(image: &mut Image, host: &str) -> Result<(), ErrorCode> {
    let rule = Acl { host: host.into(), ..rule() };
    let outcomes = commit(image, |image| create_acls(image, &[rule]));
    outcomes.and_then(|mut each| each.remove(0)).map_err(|why| why.code)
}

fn unregister(image: &mut Image, id: i32) -> Result<(), ErrorCode> {
    let reply = commit(image, |image| unregister_controller(image, b(1), b(id)));
    reply.map_err(|why| why.code)
}

#[test]
fn an_address_range_needs_its_level_and_a_valid_notation() {
    assert_eq!(allow_host(&mut at_level(31), "::/0"), Err(ErrorCode::UnsupportedVersion));
    let image = &mut at_level(32);
    for host in ["10.0.0.0/33", "::/129", "10.0.0/8", "a/8", "::/", "::/-1", "::ffff:10.0.0.0/104"]
    {
        assert_eq!(allow_host(image, host), Err(ErrorCode::InvalidRequest), "{host}");
    }
    assert_eq!(image.feature(IN_USE), 0);
    assert_eq!(allow_host(image, "::/0"), Ok(()));
}

#[test]
fn a_controller_is_unregistered_from_its_level_on() {
    assert_eq!(unregister(&mut at_level(32), 9), Err(ErrorCode::UnsupportedVersion));
    let image = &mut at_level(33);
    assert_eq!(unregister(image, 1), Err(ErrorCode::InvalidRequest));
    assert_eq!(unregister(image, 9), Ok(()));
    assert_eq!(unregister(image, 9), Err(ErrorCode::ControllerIdNotRegistered));
}

/// Raises or lowers features, and returns the message of a refusal.
pub fn finalize(image: &mut Image, levels: &[(&str, i16)]) -> Result<(), String> {
    let updates = Vec::from_iter(levels.iter().map(|&(name, level)| {
        let lowers = level < image.feature(name);
        let kind = if lowers { UpgradeKind::SafeDowngrade } else { UpgradeKind::Upgrade };
        FeatureUpdate { name: name.into(), level, kind }
    }));
    commit(image, |image| update_features(image, b(9), &updates, false))
        .map_err(|why| why.to_string())
}

#[test]
fn voters_change_after_finalization_and_their_first_change_ends_the_way_back() {
    let change_voters =
        |image: &mut Image| commit(image, begin_voter_change).map_err(|why| why.code);
    let image = &mut at_level(33);
    finalize(image, &[(KRAFT, 1)]).unwrap();
    finalize(image, &[(KRAFT, 0)]).unwrap();
    assert_eq!(change_voters(image), Err(ErrorCode::UnsupportedVersion));
    finalize(image, &[(KRAFT, 1)]).unwrap();
    change_voters(image).unwrap();
    assert!(finalize(image, &[(KRAFT, 0)]).unwrap_err().contains("the voters have changed"));
}

#[test]
fn the_metadata_version_goes_back_until_it_is_used() {
    let image = &mut at_level(33);
    assert!(finalize(image, &[(METADATA_VERSION, 29)]).is_err());
    finalize(image, &[(METADATA_VERSION, 30)]).unwrap();
    finalize(image, &[(METADATA_VERSION, 33)]).unwrap();
    allow_host(image, "10.0.0.0/8").unwrap();
    assert!(finalize(image, &[(METADATA_VERSION, 30)]).unwrap_err().contains("might delete"));
}

#[test]
fn a_feature_needs_its_metadata_version_at_the_latest_in_the_same_update() {
    let image = &mut at_level(22);
    let why = finalize(image, &[(ELIGIBLE_LEADER_REPLICAS, 1)]).unwrap_err();
    assert!(why.contains("depends on metadata.version level 23"), "{why}");
    finalize(image, &[(ELIGIBLE_LEADER_REPLICAS, 1), (METADATA_VERSION, 23)]).unwrap();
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
fn a_new_cluster_finalizes_itself_once_its_voters_and_a_broker_have_registered() {
    for [first, second] in [[join_broker, join_voter], [join_voter, join_broker]] {
        let join_both = |mut image: Image| {
            first(&mut image, FeatureRange::supported()).unwrap();
            assert_eq!(image.feature(RECORDS), OLDEST_LEVEL);
            second(&mut image, FeatureRange::supported()).unwrap();
            image.feature(RECORDS)
        };
        assert_eq!(join_both(formed(33, &[9])), 11);
        assert_eq!(join_both(formed(33, &[8, 9])), 10, "voter 8 may run 0.5.0");
        assert_eq!(join_both(formed(30, &[9])), 10, "the operator asked for an older level");
        let mut mixed = formed(33, &[9]);
        first(&mut mixed, features_up_to(10)).unwrap();
        assert_eq!(join_both(mixed), 10, "a node of 0.5.0 was upgraded");
    }
}

#[test]
fn the_operator_ends_the_way_back_to_0_5_0() {
    for join in [join_broker, join_voter] {
        let image = &mut cluster_at(10, &[1]);
        assert_eq!(join(image, features_up_to(9)), Err(ErrorCode::UnsupportedVersion));
        join(image, features_up_to(10)).unwrap();
        assert!(finalize(image, &[(RECORDS, 11)]).unwrap_err().contains("supports versions 0-10"));
        join(image, FeatureRange::supported()).unwrap();
        let update = FeatureUpdate { name: RECORDS.into(), level: 11, kind: UpgradeKind::Upgrade };
        let early = update_features(image, b(9), &[update], false).if_registered(image, &[b(8)]);
        assert!(early.records.is_empty() && early.reply.is_err());
        assert!(!image.is_release_0_6_finalized());

        finalize(image, &[(RECORDS, 11)]).unwrap();
        assert!(image.is_release_0_6_finalized());
        assert!(finalize(image, &[(RECORDS, 10)]).unwrap_err().contains("never be downgraded"));
        assert_eq!(join(image, features_up_to(10)), Err(ErrorCode::UnsupportedVersion));
        assert_eq!(image.features().count(), 0, "clients see no new feature");
    }
}

#[test]
fn an_upgrade_to_level_10_changes_nothing_and_a_lower_level_is_refused() {
    let image = cluster(&[1]);
    let upgrade = |level| {
        let update = FeatureUpdate { name: RECORDS.into(), level, kind: UpgradeKind::Upgrade };
        update_features(&image, b(9), &[update], false)
    };
    assert_eq!(upgrade(10), Decision::unchanged(Ok(())));
    assert!(upgrade(9).reply.unwrap_err().to_string().contains("only supports versions 10-11"));
}
