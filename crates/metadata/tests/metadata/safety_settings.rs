//! The brokers' properties files decide the cluster's safety settings, until an operator does.

use std::time::Duration;

use crate::brokers::registration;
use crate::common::*;
use millrace_metadata::decide::*;
use millrace_metadata::*;
use millrace_model::SafetySetting::{
    Durability as DurabilitySetting, MinInsyncReplicas, UncleanElection,
};
use millrace_model::*;

/// A cluster whose first controller has `value` in its file, unless the value is empty.
fn formed(setting: SafetySetting, value: &str) -> Image {
    let given = (!value.is_empty()).then(|| (setting.name().to_owned(), value.to_owned()));
    let mut image = Image::default();
    commit(&mut image, |image| bootstrap(image, "test", &[], given.as_slice(), &[])).unwrap();
    image
}

/// Registers a broker whose file has `value`. The value "0.5.0" stands for a broker of that release.
fn register(image: &mut Image, id: i32, setting: SafetySetting, value: &str) {
    let mut registration = registration(id, 0x1000 + id as u128);
    if value != "0.5.0" {
        registration.file_defaults.insert(setting.name().to_owned(), value.to_owned());
    }
    let sessions = Sessions::new(Duration::from_secs(1));
    commit(image, |image| register_broker(image, &sessions, &registration, Duration::ZERO))
        .unwrap();
}

fn value_of(image: &Image, setting: SafetySetting) -> String {
    let stored = image.configs_of(&Resource::cluster()).and_then(|all| all.get(setting.name()));
    stored.map_or_else(|| setting.default_value(), String::as_str).to_owned()
}

/// All brokers begin with the controller's value, and then restart one at a time with their `files`.
#[track_caller]
fn check(setting: SafetySetting, controller: &str, files: &[&str], expected: &str) {
    let mut image = formed(setting, controller);
    for id in 1..=files.len() {
        register(&mut image, id as i32, setting, controller);
    }
    for (id, file) in (1..).zip(files) {
        register(&mut image, id, setting, file);
    }
    assert_eq!(value_of(&image, setting), expected);
}

#[test]
fn the_strictest_value_of_two_brokers_holds() {
    check(MinInsyncReplicas, "", &["2", "2"], "2");
    check(MinInsyncReplicas, "", &["1", "1", "2", "2"], "2");
    check(MinInsyncReplicas, "", &["3", "2", ""], "2");
    check(UncleanElection, "true", &["false", "false", "true"], "false");
    check(DurabilitySetting, "page-cache", &["fsync", "page-cache", "fsync"], "fsync");
}

#[test]
fn the_only_broker_decides() {
    check(MinInsyncReplicas, "", &["2"], "2");
    check(DurabilitySetting, "", &["page-cache"], "page-cache");
}

#[test]
fn two_brokers_can_weaken_a_value() {
    check(MinInsyncReplicas, "2", &["1", "1", "1"], "1");
    check(UncleanElection, "", &["true", "true"], "true");
}

#[test]
fn one_wrong_file_changes_nothing() {
    check(MinInsyncReplicas, "2", &["1", "2"], "2");
    check(MinInsyncReplicas, "2", &["2", "3", "2"], "2");
    check(DurabilitySetting, "", &["page-cache", ""], "fsync");
    check(UncleanElection, "", &["", "true", ""], "false");
}

#[test]
fn files_without_the_setting_never_weaken_the_cluster() {
    check(MinInsyncReplicas, "2", &["", "", ""], "2");
    check(DurabilitySetting, "page-cache", &["", ""], "fsync");
    check(DurabilitySetting, "page-cache", &["0.5.0", "0.5.0", ""], "page-cache");
}

#[test]
fn a_broker_that_is_removed_no_longer_counts() {
    let mut image = formed(MinInsyncReplicas, "");
    register(&mut image, 1, MinInsyncReplicas, "1");
    register(&mut image, 2, MinInsyncReplicas, "2");
    assert_eq!(value_of(&image, MinInsyncReplicas), "1");
    commit(&mut image, |image| unregister_broker(image, b(1))).unwrap();
    assert_eq!(value_of(&image, MinInsyncReplicas), "2");
}

#[test]
fn the_value_of_an_operator_stays_also_after_a_snapshot() {
    let mut image = formed(MinInsyncReplicas, "");
    let change = (MinInsyncReplicas.name().to_owned(), ConfigOp::Set("1".to_owned()));
    let changes = [(Resource::cluster(), vec![change])];
    commit(&mut image, |image| alter_configs(image, &AnyConfig, &changes, false));
    let mut image = Image::decode_snapshot(image.encode_snapshot()).unwrap();
    register(&mut image, 1, MinInsyncReplicas, "2");
    assert_eq!(value_of(&image, MinInsyncReplicas), "1");
    register(&mut image, 1, UncleanElection, "true");
    assert_eq!(value_of(&image, UncleanElection), "true");
}

#[test]
fn an_upgraded_cluster_keeps_its_values() {
    let name = MinInsyncReplicas.name().into();
    let stored = Record::Config { resource: Resource::cluster(), name, value: Some("1".into()) };
    let mut image = after(&cluster(&[]), vec![stored]);
    register(&mut image, 1, MinInsyncReplicas, "2");
    register(&mut image, 2, MinInsyncReplicas, "2");
    assert_eq!(value_of(&image, MinInsyncReplicas), "1");
}

#[test]
fn partitions_follow_a_new_value_in_the_same_batch() {
    let mut image = formed(DurabilitySetting, "");
    register(&mut image, 1, DurabilitySetting, "");
    let offline = SharedState { leader: None, ..SharedState::clone(&partition(&[1], &[1])) };
    let mut image = with_topic(&image, 7, "orders", vec![Partition::from(offline)]);
    register(&mut image, 1, DurabilitySetting, "page-cache");
    assert_eq!(image.partition(pid(7, 0)).unwrap().durability, Durability::PageCache);
}
