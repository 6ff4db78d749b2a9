//! Topic policies: each path refuses a new or worse violation, and allows the nearest change without one.

use std::collections::BTreeMap;

use crate::common::*;
use millrace_metadata::decide::*;
use millrace_metadata::{ResourceKind, *};
use millrace_model::*;

const SHOP: &str = "prefix shop.; min-replicas 2; max-partitions 4; max-total-partitions 6; \
                    max retention.ms=1000; min min.insync.replicas=2; \
                    require millrace.durability=fsync";

/// The rules of a sender with exemptions.
struct Exempt(Exemptions);

impl ConfigRules for Exempt {
    fn is_list(&self, _: ResourceKind, _: &str) -> bool {
        false
    }

    fn default_value(&self, _: ResourceKind, _: &str) -> Option<String> {
        None
    }

    fn validate(&self, _: &Resource, _: &BTreeMap<String, String>) -> Result<(), Refusal> {
        Ok(())
    }

    fn exemptions(&self) -> Exemptions {
        self.0
    }
}

fn rules(text: &str) -> Vec<Rule> {
    let rule = |text: &str| {
        let (name, value) = text.trim().split_once(' ').unwrap_or_else(|| (text.trim(), ""));
        (name.to_owned(), value.to_owned())
    };
    text.split(';').map(rule).collect()
}

fn set(image: &mut Image, name: &str, text: &str) -> Result<(), Refusal> {
    commit(image, |image| alter_policy(image, &AnyConfig, name, Some(&rules(text))))
}

/// Three brokers whose defaults follow [`SHOP`], without a policy.
fn plain() -> Image {
    let mut image = cluster_at(11, &[1, 2, 3]);
    let defaults = "retention.ms=500 min.insync.replicas=2 millrace.durability=fsync";
    alter(&mut image, "", defaults).unwrap();
    image
}

fn shop() -> Image {
    let mut image = plain();
    set(&mut image, "shop", SHOP).unwrap();
    image
}

fn new_topic(name: &str, partitions: i32, replication_factor: i16, settings: &str) -> NewTopic {
    let settings = settings.split_whitespace().filter_map(|word| word.split_once('='));
    let configs = settings.map(|(name, value)| (name.into(), Some(value.into()))).collect();
    NewTopic { name: name.into(), partitions, replication_factor, configs, assignments: vec![] }
}

fn create_all(
    image: &mut Image,
    table: &dyn ConfigRules,
    topics: &[NewTopic],
) -> Vec<Result<(), Refusal>> {
    let mut number = image.version().get() << 20;
    let mut random = || {
        number = number.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(1);
        number
    };
    let defaults = TopicDefaults { partitions: 1, replication_factor: 1 };
    let results =
        commit(image, |image| create_topics(image, table, topics, defaults, false, &mut random));
    results.into_iter().map(|result| result.map(drop)).collect()
}

fn create(image: &mut Image, name: &str, shape: (i32, i16), settings: &str) -> Result<(), Refusal> {
    create_all(image, &AnyConfig, &[new_topic(name, shape.0, shape.1, settings)]).remove(0)
}

/// Sets `name=value` and deletes `name`, for a topic or else for the cluster.
fn alter(image: &mut Image, topic: &str, changes: &str) -> Result<(), Refusal> {
    let kind = if topic.is_empty() { ResourceKind::Broker } else { ResourceKind::Topic };
    let ops = changes.split_whitespace().map(|word| match word.split_once('=') {
        Some((name, value)) => (name.to_owned(), ConfigOp::Set(value.into())),
        None => (word.to_owned(), ConfigOp::Delete),
    });
    let changes = [(Resource { kind, name: topic.into() }, ops.collect())];
    commit(image, |image| alter_configs(image, &AnyConfig, &changes, false)).remove(0).1
}

fn grow(image: &mut Image, topic: &str, count: i32) -> Result<(), Refusal> {
    let more = [MorePartitions { topic: topic.into(), count, assignments: None }];
    commit(image, |image| create_partitions(image, &more, false, &mut || 7)).remove(0)
}

fn delete(image: &mut Image, topic: &str) -> Result<(), Refusal> {
    let id = image.topic_named(topic).unwrap().id;
    commit(image, |image| delete_topics(image, &[id])).remove(0)
}

#[track_caller]
fn check_violation(result: Result<(), Refusal>, words: &str) {
    let refusal = result.unwrap_err();
    assert_eq!(refusal.code, ErrorCode::PolicyViolation, "{refusal}");
    assert!(refusal.to_string().contains(words), "{refusal}");
}

fn listed(image: &Image) -> Vec<String> {
    let all = image.policies().flat_map(|policy| violations(image, &AnyConfig, policy));
    all.map(|violation| format!("{}: {}", violation.topic, violation.rule)).collect()
}

#[test]
fn a_new_topic_must_follow_each_rule() {
    let image = &mut shop();
    check_violation(
        create(image, "shop.a", (1, -1), ""),
        "Topic shop.a would have 1 replica(s), against the rule \"min-replicas 2\" of the policy shop.",
    );
    check_violation(create(image, "shop.a", (5, 2), ""), "max-partitions 4");
    for (setting, words) in [
        ("retention.ms=1001", "max retention.ms=1000"),
        ("retention.ms=-1", "retention.ms=-1 (unlimited)"),
        ("cleanup.policy=", "keeps records for ever"),
        ("millrace.restore.time.ms=9000000000000", "max retention.ms=1000"),
        ("min.insync.replicas=1", "min min.insync.replicas=2"),
        ("millrace.durability=page-cache", "require millrace.durability=fsync"),
    ] {
        check_violation(create(image, "shop.a", (1, 2), setting), words);
    }
    let manual = NewTopic { assignments: vec![(0, ids(&[1]))], ..new_topic("shop.a", -1, -1, "") };
    check_violation(create_all(image, &AnyConfig, &[manual]).remove(0), "min-replicas 2");
    assert_eq!(image.topic_count(), 0);
    create(image, "shop.a", (4, 2), "retention.ms=1000").unwrap();
    create(image, "shopping", (9, 1), "retention.ms=-1").unwrap();
    assert_eq!(listed(image), [""; 0]);
}

#[test]
fn each_topic_of_a_request_is_judged_by_its_own_settings_and_the_running_total() {
    let image = &mut shop();
    let topics = [
        new_topic("shop.a", 4, 2, ""),
        new_topic("shop.b", 1, 2, "retention.ms=-1"),
        new_topic("shop.c", 1, 2, "retention.ms=-1"),
        new_topic("shop.d", 3, 2, ""),
        new_topic("shop.e", 2, 2, ""),
    ];
    let results = create_all(image, &AnyConfig, &topics);
    assert_eq!(
        Vec::from_iter(results.iter().map(Result::is_ok)),
        [true, false, false, false, true]
    );
    check_violation(grow(image, "shop.e", 3), "max-total-partitions 6");
    let mut restarted = Image::decode_snapshot(image.encode_snapshot()).unwrap();
    assert_eq!(restarted, *image);
    delete(&mut restarted, "shop.a").unwrap();
    check_violation(grow(&mut restarted, "shop.e", 5), "max-partitions 4");
    grow(&mut restarted, "shop.e", 4).unwrap();
}

#[test]
fn settings_are_judged_with_what_the_topic_inherits() {
    let image = &mut shop();
    create(image, "shop.own", (1, 2), "retention.ms=900").unwrap();
    create(image, "shop.heir", (1, 2), "").unwrap();
    check_violation(alter(image, "shop.own", "retention.ms=2000"), "max retention.ms=1000");
    check_violation(alter(image, "", "retention.ms=2000"), "Topic shop.heir would have");
    alter(image, "", "retention.ms=1000").unwrap();
    delete(image, "shop.heir").unwrap();
    alter(image, "", "retention.ms=2000").unwrap();
    check_violation(alter(image, "shop.own", "retention.ms"), "by the cluster's default");
    check_violation(create(image, "shop.heir", (1, 2), ""), "by the cluster's default");
    let nothing = [(Resource::topic(&TopicName::new("shop.own").unwrap()), BTreeMap::new())];
    let replaced = replace_configs(image, &AnyConfig, &nothing, false).reply.remove(0).1;
    check_violation(replaced, "max retention.ms=1000");
}

#[test]
fn two_changes_of_one_request_cannot_add_up_to_a_violation() {
    let image = &mut shop();
    create(image, "shop.a", (1, 2), "retention.ms=900").unwrap();
    let longer = (Resource::cluster(), vec![("retention.ms".into(), ConfigOp::Set("-1".into()))]);
    let topic = Resource::topic(&TopicName::new("shop.a").unwrap());
    let inherit = (topic, vec![("retention.ms".into(), ConfigOp::Delete)]);
    for changes in [[longer.clone(), inherit.clone()], [inherit, longer]] {
        let mut results = alter_configs(image, &AnyConfig, &changes, true).reply;
        check_violation(results.remove(1).1, "max retention.ms=1000");
        results.remove(0).1.unwrap();
    }
}

#[test]
fn a_local_retention_that_follows_the_total_one_has_its_value() {
    let image = &mut plain();
    set(image, "local", "prefix; max local.retention.ms=1000").unwrap();
    create(image, "a", (1, 1), "local.retention.ms=-2").unwrap();
    check_violation(alter(image, "a", "retention.ms=-1"), "max local.retention.ms=1000");
    alter(image, "a", "retention.ms=-1 local.retention.ms=10").unwrap();
}

#[test]
fn an_older_topic_is_listed_and_can_be_put_right_but_not_made_worse() {
    let image = &mut plain();
    create(image, "shop.old", (7, 1), "retention.ms=5000").unwrap();
    set(image, "shop", SHOP).unwrap();
    let expected = [
        ": max-total-partitions 6",
        "shop.old: min-replicas 2",
        "shop.old: max-partitions 4",
        "shop.old: max retention.ms=1000",
    ];
    assert_eq!(listed(image), expected);
    alter(image, "shop.old", "segment.ms=5").unwrap();
    alter(image, "shop.old", "retention.ms=3000").unwrap();
    check_violation(alter(image, "shop.old", "retention.ms=3001"), "max retention.ms=1000");
    assert!(grow(image, "shop.old", 8).is_err());
    alter(image, "shop.old", "retention.ms").unwrap();
    assert_eq!(listed(image), expected[..3]);
}

#[test]
fn only_a_repair_may_remove_a_replica_that_a_policy_demands() {
    let image = with_topic(&shop(), 1, "shop.a", vec![partition(&[1, 2, 3], &[1, 2, 3])]);
    let shrink = |replicas: &[i32], is_temporary| {
        let replicas = Some(ids(replicas));
        let topic = "shop.a".into();
        let asked =
            Reassignment { topic, index: 0, replicas, may_change_factor: true, is_temporary };
        reassign(&image, &[asked]).reply.remove(0)
    };
    shrink(&[1, 2], false).unwrap();
    check_violation(shrink(&[1], false), "min-replicas 2");
    shrink(&[1], true).unwrap();
    let job = |to: &[i32]| {
        let planned = millrace_placement::Move {
            partition: pid(1, 0),
            from: ids(&[1, 2, 3]),
            to: ids(to),
            directories: vec![],
            bytes: 0,
            is_urgent: false,
        };
        let new = NewJob { id: uuid(9), moves: vec![planned.into()], ..NewJob::default() };
        start_job(&image, &new, Timestamp(0)).reply.map(drop)
    };
    job(&[1, 2]).unwrap();
    check_violation(job(&[1]), "min-replicas 2");
}

#[test]
fn all_policies_whose_prefixes_and_patterns_match_apply() {
    let image = &mut plain();
    set(image, "all", "prefix; name-pattern [a-z]+[.].+; exclude legacy|.*-changelog").unwrap();
    set(image, "a", "prefix a; max-partitions 9").unwrap();
    set(image, "a.b", "prefix a.b; max-partitions 2").unwrap();
    set(image, "a.c", "prefix a.c; protect").unwrap();
    set(image, "a.c2", "prefix a.c; min-replicas 2").unwrap();
    let names = |topic| Vec::from_iter(image.policies_of(topic).map(|one| one.name().to_owned()));
    assert_eq!(names("a.cat"), ["a.c2", "a.c", "a", "all"]);
    assert_eq!(names("a.d"), ["a", "all"]);
    assert_eq!(names("a.b-changelog"), ["a.b", "a"]);
    assert_eq!(names("__consumer_offsets"), [""; 0]);
    check_violation(create(image, "legacy2", (1, 1), ""), "name-pattern [a-z]+[.].+");
    create(image, "legacy", (1, 1), "").unwrap();
    create(image, "a.cat", (1, 2), "").unwrap();
    check_violation(delete(image, "a.cat"), "the policy a.c has the rule \"protect\"");
    commit(image, |image| alter_policy(image, &AnyConfig, "a.c", None)).unwrap();
    delete(image, "a.cat").unwrap();
}

#[test]
fn own_topics_and_held_settings_are_exempt_only_for_operators() {
    let image = &mut shop();
    let copies = [new_topic("__mqtt_retained-shop.a", 1, 1, "")];
    check_violation(create_all(image, &AnyConfig, &copies).remove(0), "min-replicas 2");
    let operator = Exempt(Exemptions { own_topics: true, settings: false });
    create_all(image, &operator, &copies).remove(0).unwrap();
    check_violation(grow(image, "__mqtt_retained-shop.a", 500), "policy shop");
    assert_eq!(listed(image), [""; 0]);

    let restore = Exempt(Exemptions { own_topics: true, settings: true });
    let held = [new_topic("shop.a", 1, 2, "retention.ms=9000000000000000000")];
    assert!(create_all(image, &operator, &held).remove(0).is_err());
    create_all(image, &restore, &held).remove(0).unwrap();
    alter(image, "shop.a", "retention.ms millrace.restore.time.ms=5").unwrap();
    alter(image, "shop.a", "retention.ms=10").unwrap();
    let thin = [new_topic("shop.b", 1, 1, "")];
    check_violation(create_all(image, &restore, &thin).remove(0), "min-replicas 2");
}

#[test]
fn an_invalid_policy_is_refused_with_its_cause() {
    let image = &mut plain();
    for (text, words) in [
        ("protect", "needs a prefix"),
        ("prefix shop.*", "without *"),
        ("prefix a; prefix b", "twice"),
        ("prefix; min-replicas 0", "above 0"),
        ("prefix; exclude *-changelog", "not a regular expression"),
        ("prefix; exclude a)|(b", "not a regular expression"),
        ("prefix; max retention.ms", "NAME=VALUE"),
        ("prefix; max cleanup.policy=delete", "use require"),
        ("prefix; max retention.ms=5; min retention.ms=6", "conflicts with"),
        ("prefix; colour red", "no such rule"),
    ] {
        let refusal = set(image, "p", text).unwrap_err();
        assert_eq!(refusal.code, ErrorCode::InvalidRequest);
        assert!(refusal.to_string().contains(words), "{text}: {refusal}");
    }
    set(image, "p", "prefix; max retention.ms=6; min retention.ms=6").unwrap();
    let deletion = alter_policy(image, &AnyConfig, "q", None).reply.unwrap_err();
    assert_eq!(deletion.code, ErrorCode::ResourceNotFound);
    let too_early = set(&mut cluster_at(10, &[1]), "p", "prefix").unwrap_err();
    assert_eq!(too_early.code, ErrorCode::UnsupportedVersion);
}
