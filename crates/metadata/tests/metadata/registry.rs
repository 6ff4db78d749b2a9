//! The mark of the schema registry's topic.

use millrace_metadata::feature_names::RECORDS;
use millrace_metadata::*;
use millrace_model::{ErrorCode, TopicName};

use crate::common::*;
use crate::tiers::{alter, cluster_of};

const MARK: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("millrace.registry", "true")];

/// A cluster at this level with an unmarked `_schemas`. Its second broker supports the levels up to `max`.
fn with_schemas_topic(level: i16, max: i16) -> Image {
    let second = vec![FeatureRange { name: RECORDS.into(), min: 0, max }];
    let image = cluster_of(level, [FeatureRange::supported(), second]);
    with_topic(&image, 2, "_schemas", vec![partition(&[1, 2], &[1])])
}

#[test]
fn the_mark_and_validation_need_all_nodes_and_raise_the_level_only_from_the_one_below() {
    for (topic, values) in
        [("_schemas", &MARK[..]), ("t", &[("confluent.key.schema.validation", "true")])]
    {
        for mut image in [with_schemas_topic(8, 8), with_schemas_topic(7, 9)] {
            assert_eq!(
                alter(&mut image, topic, values).unwrap_err().code,
                ErrorCode::UnsupportedVersion
            );
        }
        let mut image = with_schemas_topic(8, 9);
        alter(&mut image, topic, values).unwrap();
        assert_eq!(image.feature(RECORDS), 9);
    }
}

#[test]
fn only_a_compacted_topic_that_is_no_mirror_takes_the_mark() {
    let mut image = with_schemas_topic(9, 9);
    assert!(alter(&mut image, "_schemas", &MARK[1..]).is_err());
    alter(&mut image, "_schemas", &[("millrace.mirror.of", "source")]).unwrap();
    assert!(alter(&mut image, "_schemas", &MARK).unwrap_err().message.unwrap().contains("cutover"));
}

#[test]
fn an_unclean_election_is_recorded_in_its_own_batch() {
    let mut image = with_schemas_topic(9, 9);
    alter(&mut image, "_schemas", &MARK).unwrap();
    commit(&mut image, |image| decide::unregister_broker(image, b(1))).unwrap();
    let resource = Resource::topic(&TopicName::new("_schemas").unwrap());
    let loss =
        |image: &Image| image.configs_of(&resource).unwrap().get("millrace.registry.loss").cloned();
    assert_eq!(loss(&image), None);
    alter(&mut image, "_schemas", &[("unclean.leader.election.enable", "true")]).unwrap();
    let elected = image.partition(pid(2, 0)).unwrap();
    assert_eq!(
        (elected.leader, loss(&image)),
        (Some(b(2)), Some(elected.leader_epoch.to_string()))
    );
}

#[test]
fn the_defaults_of_validation_need_no_level_and_are_stored_only_with_it() {
    let strategy = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
    let values = [
        ("confluent.value.schema.validation", " False"),
        ("confluent.key.subject.name.strategy", strategy),
    ];
    let resource = Resource::topic(&TopicName::new("_schemas").unwrap());
    for (level, max, stored) in [(7, 9, 0), (8, 8, 0), (8, 9, 0), (9, 9, 2)] {
        let mut image = with_schemas_topic(level, max);
        alter(&mut image, "_schemas", &values).unwrap();
        assert_eq!(image.feature(RECORDS), level);
        assert_eq!(image.configs_of(&resource).map_or(0, |own| own.len()), stored);
    }
}
