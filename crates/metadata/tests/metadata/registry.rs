//! The mark of the schema registry's topic.

use millrace_metadata::*;
use millrace_model::TopicName;

use crate::common::*;
use crate::tiers::alter;

const MARK: [(&str, &str); 2] = [("cleanup.policy", "compact"), ("millrace.registry", "true")];

/// A cluster with an unmarked `_schemas`.
fn with_schemas_topic() -> Image {
    with_topic(&cluster(&[1, 2]), 2, "_schemas", vec![partition(&[1, 2], &[1])])
}

#[test]
fn only_a_compacted_topic_that_is_no_mirror_takes_the_mark() {
    let mut image = with_schemas_topic();
    assert!(alter(&mut image, "_schemas", &MARK[1..]).is_err());
    alter(&mut image, "_schemas", &[("millrace.mirror.of", "source")]).unwrap();
    assert!(alter(&mut image, "_schemas", &MARK).unwrap_err().message.unwrap().contains("cutover"));
}

#[test]
fn an_unclean_election_is_recorded_in_its_own_batch() {
    let mut image = with_schemas_topic();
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
