//! The first batch on metadata that an older release has stored. `leadership.rs` explains the words for partitions.

use std::time::Duration;

use millrace_metadata::decide::*;
use millrace_metadata::feature_names::{KRAFT, METADATA_VERSION, RECORDS};
use millrace_metadata::*;
use millrace_model::{BrokerEpoch, ErrorCode};

use crate::common::*;
use crate::leadership::{check, world};
use crate::releases::{IN_USE, finalize, join_broker, join_voter};

const LEVELS: [i16; 3] = [0, 4, 9];

/// All nodes were killed at once.
const RUNNING: &str = "1,2,3 isr 1,2,3 leader 1 min 2";

/// The brokers were stopped in the order 1, 2, 3.
const STOPPED: &str = "1,2,3 isr 3 elr 2 min 2 fenced 1,2,3,4";

fn feature(name: &str, level: i16) -> Record {
    Record::FeatureLevel { name: name.into(), level }
}

#[test]
fn the_first_batch_raises_the_level_and_fences_the_older_brokers() {
    for level in LEVELS {
        let mut image = world(&format!("{RUNNING} fenced 4 level {level}"));
        image = after(&image, vec![feature(METADATA_VERSION, 25)]);
        assert_eq!(raise_to_oldest_level(&image).records[0], level_record(OLDEST_LEVEL));
        assert_eq!(commit(&mut image, raise_to_oldest_level), ids(&[1, 2, 3]));
        assert_eq!(image.feature(RECORDS), OLDEST_LEVEL);
        assert_eq!(Vec::from_iter(image.features()), [(METADATA_VERSION, 25)]);
        assert!(
            image.brokers().all(|one| one.fenced && one.epoch.get() == i64::from(one.id.get()))
        );
        assert_eq!(raise_to_oldest_level(&image).records, []);
    }
    for image in [Image::default(), cluster_at(10, &[1]), cluster(&[1])] {
        assert_eq!(raise_to_oldest_level(&image).records, []);
    }
}

#[test]
fn a_broker_of_0_5_0_in_a_cluster_that_was_not_finalized_is_not_fenced() {
    let upgraded = Broker { features: features_up_to(10), ..broker(2, 2) };
    let image = world(&format!("{RUNNING} level 9"));
    let image = after(&image, vec![Record::RegisterBroker(upgraded)]);
    assert_eq!(raise_to_oldest_level(&image).reply, ids(&[1, 3, 4]));
}

#[test]
fn an_older_broker_stays_fenced_until_it_registers_with_level_10() {
    for level in LEVELS {
        let older = format!("{RUNNING} level {level}");
        check(&older, "raise; beat 1; beat 2; beat 3", "1,2,3 isr 3 elr 1,2 epoch 1");
        let mut image = world(&older);
        commit(&mut image, raise_to_oldest_level);
        let beat = Heartbeat {
            id: b(2),
            epoch: BrokerEpoch(2),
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
        let mut sessions = Sessions::new(Duration::from_secs(1));
        assert!(!note_heartbeat(&image, &mut sessions, &beat, Duration::ZERO));
        for join in [join_broker, join_voter] {
            let refused = join(&mut image, features_up_to(level));
            assert_eq!(refused, Err(ErrorCode::UnsupportedVersion));
            join(&mut image, FeatureRange::supported()).unwrap();
        }
    }
}

#[test]
fn a_clean_shutdown_under_the_older_release_counts() {
    for level in LEVELS {
        for durability in ["", " page-cache"] {
            let older = format!("{STOPPED}{durability} level {level}");
            check(&older, "raise; restart 3; beat 3", "1,2,3 isr 3 elr 2 leader 3 epoch 1");
            // Files without a seal are compared with those of a second replica.
            let unsealed = "raise; tamper 3; beat 3";
            check(&older, unsealed, "1,2,3 isr 3 elr 2 epoch 0 unverified 3");
            let both = format!("{unsealed}; tamper 2; beat 2");
            check(&older, &both, "1,2,3 isr 3 elr 2 leader 3 epoch 1 unverified 2,3");
        }
    }
}

#[test]
fn after_a_crash_any_two_members_of_the_isr_bring_a_partition_online() {
    for level in LEVELS {
        let older = format!("{RUNNING} level {level}");
        let events = "raise; crash 1; beat 1";
        check(&older, events, "1,2,3 isr 3 elr 1,2 epoch 1 unverified 1");
        let events = format!("{events}; crash 2; beat 2");
        check(&older, &events, "1,2,3 isr 1 elr 2,3 leader 1 epoch 2 unverified 1,2");
        let alone = format!("1 isr 1 leader 1 level {level}");
        check(&alone, "raise; crash 1; beat 1", "1 isr 1 leader 1 epoch 2");
    }
}

#[test]
fn what_the_cluster_has_used_outlasts_the_rise() {
    // Up to level 3, the level itself says what is in use.
    for (level, stored, in_use) in [(0, 0, 0), (1, 0, 1), (3, 0, 3), (4, 0, 0), (9, 2, 2)] {
        let mut records = vec![feature(KRAFT, 1), feature(IN_USE, stored)];
        if in_use > 0 {
            let rule = acl("Allow Literal Topic t User:x * Read");
            records.push(Record::Security(SecurityRecord::Acl(rule.into())));
        }
        let mut image = after(&cluster_at(level, &[1]), records);
        commit(&mut image, raise_to_oldest_level);
        assert_eq!(image.feature(IN_USE), in_use);
        assert_eq!(finalize(&mut image, &[(KRAFT, 0)]).is_err(), in_use == 3);
    }
}

#[test]
fn a_cluster_that_an_older_release_has_formed_waits_for_the_operator_to_finalize_level_11() {
    for level in [0, 4, 9, 10] {
        let older = Broker { features: features_up_to(level.max(4)), ..broker(2, 2) };
        let records = vec![
            Record::NewCluster { id: "test".into(), voters: ids(&[9]) },
            Record::RegisterBroker(older),
            level_record(level),
        ];
        let mut image = after(&Image::default(), records);
        commit(&mut image, raise_to_oldest_level);
        join_voter(&mut image, FeatureRange::supported()).unwrap();
        join_broker(&mut image, FeatureRange::supported()).unwrap();
        assert_eq!(image.feature(RECORDS), OLDEST_LEVEL);
        finalize(&mut image, &[(RECORDS, 11)]).unwrap();
    }
}
