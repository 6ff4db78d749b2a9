//! What a tier seed draws: its topics, the limits of the brokers, and how busy each client is.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_objects::sim::Faults;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

use crate::plan::{self, Feature};

/// The topic that keeps all its records.
pub const KEPT: &str = "tier-kept";
/// The topic with retention and DeleteRecords.
pub const AGED: &str = "tier-aged";
/// The topic with unclean elections. It may lose what is not in its tier.
pub const UNCLEAN: &str = "tier-unclean";
/// The topic whose tier is disabled and enabled, and that is made anew.
pub const SWITCHED: &str = "tier-switched";

/// A tiered topic with one partition.
#[derive(Clone, Copy, Debug)]
pub struct Topic {
    /// The name of the topic.
    pub name: &'static str,
    /// `retention.bytes`.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// The longest pause of its producer, in milliseconds.
    pub pause_ms: u64,
    /// The setting that limits the local log, and its value.
    pub local_limit: (&'static str, &'static str),
    segment_bytes: u64,
}

/// The run of one seed.
#[derive(Clone, Debug)]
pub struct Plan {
    /// [`KEPT`], [`AGED`], and one of the others.
    pub topics: [Topic; 3],
    /// Whether the brokers have master keys.
    pub is_encrypted: bool,
    /// Whether the run ends with a stop of all brokers and a look at their files. That takes seconds.
    pub reads_files: bool,
    /// How long an object stays for its readers.
    pub delete_delay: Duration,
    /// The longest pause in each duty of the administrator, in milliseconds.
    pub duty_pauses_ms: [u64; super::admin::DUTIES.len()],
    /// Lines of the brokers' properties.
    pub properties: String,
    /// The longest time that a request to the sound store takes.
    store_delay: Duration,
}

/// Properties of brokers, each with the values that a seed chooses from.
const PROPERTIES: &[(&str, &[&str])] = &[
    ("remote.log.storage.system.enable", &["true"]),
    ("millrace.remote.url", &["file:///unused"]),
    ("remote.log.manager.task.interval.ms", &["30", "100"]),
    ("millrace.remote.part.bytes", &["600", "4000"]),
    ("millrace.remote.block.bytes", &["200", "500"]),
    ("millrace.remote.listing.interval.ms", &["150", "600"]),
    ("millrace.remote.removal.repeat.ms", &["1500"]),
    ("millrace.remote.read.patience.ms", &["400"]),
    ("remote.log.manager.task.retry.backoff.ms", &["20"]),
    ("remote.fetch.max.wait.ms", &["300"]),
    ("remote.list.offsets.request.timeout.ms", &["400"]),
    ("log.initial.task.delay.ms", &["50"]),
    ("log.retention.check.interval.ms", &["50", "200"]),
    ("log.segment.delete.delay.ms", &["0", "100"]),
    ("log.flush.offset.checkpoint.interval.ms", &["250", "60000"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["300", "5000"]),
];

const LOCAL_LIMITS: &[(&str, &str)] = &[
    ("local.retention.bytes", "1"),
    ("local.retention.bytes", "3000"),
    ("local.retention.ms", "1"),
    ("local.retention.ms", "500"),
];

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    *values.choose(rng).expect("there is a value to choose")
}

impl Plan {
    /// What a run draws for its tiers.
    pub fn new(run: plan::Plan) -> Plan {
        let rng = &mut StdRng::seed_from_u64(run.seed ^ 0x71e2_5eed);
        let (retention_bytes, retention_ms) = one_of(
            rng,
            &[(Some(5_000), None), (None, Some(1_200)), (Some(8_000), Some(2_000)), (None, None)],
        );
        let aged = Topic { retention_bytes, retention_ms, ..Topic::draw(rng, AGED) };
        let third = one_of(rng, &[UNCLEAN, SWITCHED]);
        let line = |(name, values): &(&str, &[&str])| format!("{name}={}\n", one_of(rng, values));
        let mut properties: String = PROPERTIES.iter().map(line).collect();
        let delete_delay_ms = one_of(rng, &[100, 250]);
        properties += &format!("millrace.remote.delete.delay.ms={delete_delay_ms}\n");
        Plan {
            topics: [Topic::draw(rng, KEPT), aged, Topic::draw(rng, third)],
            is_encrypted: run.has(Feature::Encryption),
            delete_delay: Duration::from_millis(delete_delay_ms),
            duty_pauses_ms: super::admin::DUTIES.map(|duty| one_of(rng, duty.pauses_ms())),
            properties,
            store_delay: Duration::from_millis(rng.random_range(2..30)),
            reads_files: rng.random_ratio(1, 4),
        }
    }

    /// How the store behaves without a fault.
    pub fn usual_store(&self) -> Faults {
        let min_delay = Duration::from_millis(2);
        Faults { min_delay, max_delay: self.store_delay, ..Faults::default() }
    }

    /// The topic of this name, if the seed has it.
    pub fn topic(&self, name: &str) -> Option<&Topic> {
        self.topics.iter().find(|topic| topic.name == name)
    }
}

impl Topic {
    fn draw(rng: &mut StdRng, name: &'static str) -> Topic {
        Topic {
            name,
            retention_bytes: None,
            retention_ms: None,
            pause_ms: one_of(rng, &[50, 100]),
            local_limit: one_of(rng, LOCAL_LIMITS),
            segment_bytes: one_of(rng, &[700, 1_500]),
        }
    }

    /// The topic's settings for CreateTopics.
    pub fn settings(&self) -> BTreeMap<String, String> {
        let mut settings = vec![
            ("remote.storage.enable", "true".to_owned()),
            ("internal.segment.bytes", self.segment_bytes.to_string()),
            ("index.interval.bytes", "200".to_owned()),
            ("retention.bytes", self.retention_bytes.map_or(-1, u64::cast_signed).to_string()),
            ("retention.ms", self.retention_ms.unwrap_or(-1).to_string()),
            (self.local_limit.0, self.local_limit.1.to_owned()),
        ];
        if self.name == UNCLEAN {
            settings.push(("unclean.leader.election.enable", "true".to_owned()));
            settings.push(("min.insync.replicas", "1".to_owned()));
        }
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
