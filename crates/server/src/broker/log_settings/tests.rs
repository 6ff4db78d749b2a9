//! Every topic property of Kafka 4.4.0 and our own: each is enforced, or refused by its name.

use std::collections::BTreeMap;

use millrace_config::table::{Scope, properties};
use millrace_config::topic::{TopicOverrides, check_topic, tier_settings};
use millrace_metadata::{Batch, Image, Record, Resource};
use millrace_model::{ImageVersion, TopicName};
use millrace_storage::LogSettings;

use super::*;

const NODE: &str = "process.roles=broker,controller\nnode.id=1\n\
    controller.quorum.voters=1@localhost:9093\ncontroller.listener.names=CONTROLLER\n\
    listeners=PLAINTEXT://:9092,CONTROLLER://:9093\n";

/// What a log sees of a property.
type Seen = fn(&LogSettings) -> String;

/// What the controller sees of a property.
type Decided = fn(&Image, &TopicName) -> String;

/// Properties that each replica's log enforces: a value that is not the default, and where it
/// shows.
const BY_LOGS: &[(&str, &str, Seen)] = &[
    ("cleanup.policy", "compact", |s| format!("{:?}", (s.compact, s.delete))),
    ("compression.gzip.level", "7", |s| format!("{:?}", s.compression)),
    ("compression.type", "snappy", |s| format!("{:?}", s.compression)),
    ("compression.zstd.level", "7", |s| format!("{:?}", s.compression)),
    ("delete.retention.ms", "77", |s| s.delete_retention_ms.to_string()),
    ("file.delete.delay.ms", "77", |s| s.file_delete_delay_ms.to_string()),
    ("flush.messages", "1", |s| s.durability.to_string()),
    ("flush.ms", "1", |s| s.durability.to_string()),
    ("index.interval.bytes", "77", |s| s.index_interval_bytes.to_string()),
    ("internal.segment.bytes", "77", |s| s.segment_bytes.to_string()),
    ("max.compaction.lag.ms", "77", |s| s.max_compaction_lag_ms.to_string()),
    ("max.decompressed.message.bytes", "77", |s| s.max_decompressed_message_bytes.to_string()),
    ("max.message.bytes", "77", |s| s.max_message_bytes.to_string()),
    ("message.timestamp.after.max.ms", "77", |s| s.timestamp_after_max_ms.to_string()),
    ("message.timestamp.before.max.ms", "77", |s| s.timestamp_before_max_ms.to_string()),
    ("message.timestamp.type", "LogAppendTime", |s| format!("{:?}", s.timestamp_type)),
    ("millrace.durability", "page-cache", |s| s.durability.to_string()),
    ("millrace.key.index", "true", |s| s.key_index.to_string()),
    ("millrace.restore.time.ms", "77", |s| s.restored_at.get().to_string()),
    ("min.cleanable.dirty.ratio", "0.7", |s| s.min_cleanable_ppm.to_string()),
    ("min.compaction.lag.ms", "77", |s| s.min_compaction_lag_ms.to_string()),
    ("preallocate", "true", |s| s.preallocate.to_string()),
    ("retention.bytes", "77", |s| s.retention_bytes.to_string()),
    ("retention.ms", "77", |s| s.retention_ms.to_string()),
    ("segment.bytes", "1048577", |s| s.segment_bytes.to_string()),
    ("segment.index.bytes", "77", |s| s.segment_index_bytes.to_string()),
    ("segment.jitter.ms", "77", |s| s.segment_jitter_ms.to_string()),
    ("segment.ms", "77", |s| s.segment_ms.to_string()),
];

/// Properties that are enforced by the controller, which reads them from the image.
const BY_CONTROLLER: &[(&str, &str, Decided)] = &[
    ("min.insync.replicas", "2", |image, topic| image.configured_min_insync(topic).to_string()),
    ("unclean.leader.election.enable", "true", |image, topic| {
        image.unclean_election_allowed(topic).to_string()
    }),
];

/// Properties that name the replicas which replication throttles; see
/// `broker::reconcile::throttles`.
const BY_REPLICATION: &[&str] =
    &["follower.replication.throttled.replicas", "leader.replication.throttled.replicas"];

/// The property that lets share groups write dead letters; see `coordinator_runtime::queues`.
const BY_QUEUES: &str = "errors.deadletterqueue.group.enable";

/// The property that closes a topic to producers; see `api::common::mirrors`.
const BY_MIRRORS: &str = "millrace.mirror.of";

/// Properties that change the settings of a tiered topic's log, or of its tier.
const BY_TIERS: &[(&str, &str)] = &[
    ("local.retention.bytes", "77"),
    ("local.retention.ms", "77"),
    ("remote.copy.lag.bytes", "77"),
    ("remote.copy.lag.ms", "77"),
    ("remote.log.copy.disable", "true"),
];

/// Properties by which the controller makes and removes tiers; see `metadata::decide::tiers`.
const TIER_SWITCHES: &[&str] = &["remote.log.delete.on.disable", "remote.storage.enable"];

/// Properties of the schema registry; see `api::produce::schemas` and `metadata::decide::registry`.
const BY_REGISTRY: &[&str] = &[
    "confluent.key.schema.validation",
    "confluent.key.subject.name.strategy",
    "confluent.value.schema.validation",
    "confluent.value.subject.name.strategy",
    "millrace.registry",
    "millrace.registry.loss",
    "millrace.schema.content.validation",
    "millrace.schema.value.plain.json",
];

/// Properties that are refused unless they are at their defaults: the packer of lz4 knows no levels.
const REFUSED: &[(&str, &str)] = &[("compression.lz4.level", "10")];

/// All topic properties of Kafka 4.4.0, as its classes `TopicConfig` and `LogConfig` define them.
const KAFKAS: &str = "cleanup.policy compression.gzip.level compression.lz4.level compression.type \
    compression.zstd.level delete.retention.ms errors.deadletterqueue.group.enable \
    file.delete.delay.ms flush.messages flush.ms follower.replication.throttled.replicas \
    index.interval.bytes internal.segment.bytes leader.replication.throttled.replicas \
    local.retention.bytes local.retention.ms max.compaction.lag.ms max.decompressed.message.bytes \
    max.message.bytes message.timestamp.after.max.ms message.timestamp.before.max.ms \
    message.timestamp.type min.cleanable.dirty.ratio min.compaction.lag.ms min.insync.replicas \
    preallocate remote.copy.lag.bytes remote.copy.lag.ms remote.log.copy.disable \
    remote.log.delete.on.disable remote.storage.enable retention.bytes retention.ms segment.bytes \
    segment.index.bytes segment.jitter.ms segment.ms unclean.leader.election.enable";

/// What must be set beside a property for it to mean anything.
fn beside(name: &str) -> Option<(&'static str, &'static str)> {
    match name {
        "compression.gzip.level" => Some(("compression.type", "gzip")),
        "compression.zstd.level" => Some(("compression.type", "zstd")),
        _ => None,
    }
}

fn checked(config: &Config, pairs: &[(&str, &str)]) -> Result<TopicOverrides, String> {
    let pairs = pairs.iter();
    let pairs = pairs.map(|(name, value)| ((*name).to_owned(), Some((*value).to_owned())));
    check_topic(&config.settings, &pairs.collect::<BTreeMap<_, _>>())
}

#[test]
fn every_topic_property_is_known_here() {
    let logs = BY_LOGS.iter().map(|(name, ..)| *name);
    let controller = BY_CONTROLLER.iter().map(|(name, ..)| *name);
    let refused = REFUSED.iter().map(|(name, _)| *name);
    let replication = BY_REPLICATION.iter().copied();
    let mut ours: Vec<&str> = logs.chain(controller).chain(replication).collect();
    ours.extend(refused);
    ours.extend(BY_REGISTRY);
    ours.extend(BY_TIERS.iter().map(|(name, _)| *name));
    ours.extend(TIER_SWITCHES);
    ours.push(BY_QUEUES);
    ours.push(BY_MIRRORS);
    ours.push(millrace_metadata::config_names::PINNED);
    ours.sort_unstable();
    let rows = properties(Scope::Topic);
    let mut rows: Vec<&str> = rows.map(|row| row.name).collect();
    rows.sort_unstable();
    assert_eq!(ours, rows);
    let kafkas: Vec<&str> = KAFKAS.split_whitespace().collect();
    rows.retain(|name| !name.starts_with("millrace.") && !BY_REGISTRY.contains(name));
    assert_eq!(rows, kafkas);
}

#[test]
fn a_property_of_a_topic_reaches_its_logs() {
    let config = Config::parse(NODE).expect("the properties are right");
    // Under page-cache, so that what asks for a flush shows.
    let relaxed = [("millrace.durability".to_owned(), "page-cache".to_owned())];
    let relaxed = relaxed.into_iter().collect();
    let relaxed = config.settings.with_dynamic(&relaxed, &BTreeMap::new());
    for (name, value, seen) in BY_LOGS {
        let broker = if name.starts_with("flush.") { &relaxed } else { &config.settings };
        let beside: Vec<(&str, &str)> = beside(name).into_iter().collect();
        let plain = checked(&config, &beside).expect("these are right");
        let both = [&beside[..], &[(*name, *value)]].concat();
        let set = checked(&config, &both).unwrap_or_else(|why| panic!("{name}: {why}"));
        let plain = seen(&log_settings(broker, &plain));
        let set = seen(&log_settings(broker, &set));
        assert_ne!(plain, set, "{name}={value} changes nothing");
    }
}

#[test]
fn a_property_of_a_tiered_topic_reaches_its_log_or_its_tier() {
    let store = "remote.log.storage.system.enable=true\nmillrace.remote.url=file:///tier\n";
    let config = Config::parse(&format!("{NODE}{store}")).expect("the properties are right");
    let seen = |pairs: &[(&str, &str)]| {
        let own = checked(&config, pairs).unwrap_or_else(|why| panic!("{pairs:?}: {why}"));
        let log = log_settings(&config.settings, &own);
        let tier = tier_settings(&config.settings, &own, Timestamp(0));
        format!("{} {} {tier:?}", log.retention_ms, log.retention_bytes)
    };
    let tiered = ("remote.storage.enable", "true");
    for property in BY_TIERS {
        assert_ne!(seen(&[tiered]), seen(&[tiered, *property]), "{property:?} changes nothing");
    }
}

#[test]
fn a_restored_tier_has_no_limit_of_time_for_one_retention_period() {
    let config = Config::parse(NODE).expect("the properties are right");
    let own = [
        ("remote.storage.enable", "true"),
        ("retention.ms", "50"),
        ("millrace.restore.time.ms", "1000"),
    ];
    let own = own.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    let limit = |now| tier_settings(&config.settings, &own, Timestamp(now)).retention_ms;
    assert_eq!([limit(999), limit(1050), limit(1051)], [-1, -1, 50]);
    assert_eq!(log_settings(&config.settings, &own).restored_at, Timestamp::NONE);
}

#[test]
fn a_property_of_replication_reaches_the_controller() {
    let config = Config::parse(NODE).expect("the properties are right");
    let topic = TopicName::new("t").expect("a name");
    for (name, value, seen) in BY_CONTROLLER {
        checked(&config, &[(name, value)]).unwrap_or_else(|why| panic!("{name}: {why}"));
        let before = Image::default();
        let record = Record::Config {
            resource: Resource::topic(&topic),
            name: (*name).to_owned(),
            value: Some((*value).to_owned()),
        };
        let records = vec![Record::Cluster { id: "test".into() }, record];
        let batch = Batch { based_on: before.version(), records };
        let after = before.apply(&batch, ImageVersion(1)).expect("it fits");
        assert_ne!(seen(&before, &topic), seen(&after, &topic), "{name}");
    }
}

#[test]
fn what_is_not_enforced_is_refused_by_its_name() {
    let config = Config::parse(NODE).expect("the properties are right");
    for (name, value) in REFUSED {
        let why = checked(&config, &[(name, value)]).expect_err(name);
        let said = format!("The topic config {name}={value} has no effect in Millrace yet");
        assert!(why.starts_with(&said), "{why}");
        let row = millrace_config::table::property(Scope::Topic, name).expect("it is known");
        let default = row.default.expect("all of these have one");
        assert!(checked(&config, &[(name, default)]).is_ok(), "{name}={default}");
    }
}
