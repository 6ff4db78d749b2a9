//! What a seed draws for the workload: the topics, the settings of the brokers, and how busy each client
//! is. Seeds differ widely, since a race needs some things to be frequent and others to be rare.

use std::collections::BTreeMap;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};

/// A topic with one partition.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The name of the topic.
    pub name: &'static str,
    /// Whether it has one replica only, so that no other replica can hide what a start gets wrong.
    pub is_single: bool,
    /// Whether `cleanup.policy` has `compact`.
    pub compacts: bool,
    /// Whether `cleanup.policy` has `delete`.
    pub deletes: bool,
    /// Whether the topic gets DeleteRecords.
    pub is_trimmed: bool,
    /// Whether it is deleted and made anew.
    pub is_remade: bool,
    /// Whether reassignments change its set of replicas.
    pub changes_brokers: bool,
    /// `retention.bytes`.
    pub retention_bytes: Option<u64>,
    /// `retention.ms`.
    pub retention_ms: Option<i64>,
    /// Whether compaction removes tombstones within a run.
    pub drops_tombstones: bool,
    /// The size of a segment.
    pub segment_bytes: u64,
    /// The records of each batch, if all batches have one size. A position in one file is then the
    /// start of a batch in another file too.
    pub equal_batches: Option<usize>,
    /// Whether the topic's producer is idempotent.
    pub is_idempotent: bool,
    /// The longest pause of its producer, in milliseconds.
    pub pause_ms: u64,
    /// Settings that do not concern the checker.
    other_settings: Vec<(&'static str, &'static str)>,
}

/// The workload of one seed.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The topics.
    pub topics: Vec<Topic>,
    /// The number of readers.
    pub readers: usize,
    /// The longest pause in each duty of the administrator, in milliseconds.
    pub duty_pauses_ms: [u64; super::admin::DUTIES.len()],
    /// The size of a segment of the internal topics.
    pub internal_segment_bytes: u64,
    /// Properties of all brokers.
    pub properties: Vec<(&'static str, &'static str)>,
}

/// Properties of brokers, each with the values that a seed chooses from.
const PROPERTIES: &[(&str, &[&str])] = &[
    ("log.initial.task.delay.ms", &["50"]),
    ("log.cleaner.backoff.ms", &["10", "30", "100"]),
    ("log.cleaner.threads", &["1", "2"]),
    ("log.cleaner.dedupe.buffer.size", &["1048576"]),
    ("log.cleaner.io.buffer.size", &["4096", "65536"]),
    ("log.cleaner.min.cleanable.ratio", &["0", "0.05", "0.3"]),
    ("log.retention.check.interval.ms", &["30", "200"]),
    ("log.segment.delete.delay.ms", &["0", "100", "1000"]),
    ("log.flush.offset.checkpoint.interval.ms", &["50", "250", "1000"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["100", "500"]),
    ("offsets.load.buffer.size", &["512", "5242880"]),
    ("millrace.open.files", &["64", "4096"]),
    ("millrace.scrub.interval.ms", &["1000"]),
];

/// Settings of topics, each with the values that a seed chooses from.
const SETTINGS: &[(&str, &[&str])] = &[
    ("index.interval.bytes", &["1", "300", "4096"]),
    ("preallocate", &["false", "false", "true"]),
];

fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    *values.choose(rng).expect("there is a value to choose")
}

fn draw(
    rng: &mut StdRng,
    table: &[(&'static str, &[&'static str])],
) -> Vec<(&'static str, &'static str)> {
    table.iter().map(|(name, values)| (*name, one_of(rng, values))).collect()
}

impl Plan {
    /// The name of the topic that keeps all its records. Disks may damage its batches.
    pub const PLAIN: &str = "churn-plain";

    /// The plan of a seed. Where disks are lost or damaged, each record needs a second copy.
    pub fn new(seed: u64, loses_disks: bool) -> Plan {
        let rng = &mut StdRng::seed_from_u64(seed ^ 0xc4_0e2e);
        let mut topic = |name| Topic::draw(rng, name, loses_disks);
        let keyed = Topic { compacts: true, deletes: false, ..topic("churn-keyed").unlimited() };
        let windowed = Topic { compacts: true, is_trimmed: true, ..topic("churn-windowed") };
        let trimmed = Topic { is_trimmed: true, ..topic("churn-trimmed") };
        let plain = Topic { changes_brokers: !loses_disks, ..topic(Plan::PLAIN).unlimited() };
        // DeleteRecords names no topic id, so a late one could hit the next topic of this name.
        let remade = Topic { is_remade: true, ..topic("churn-remade") };
        let remade = Topic { compacts: rng.random(), ..remade };
        Plan {
            topics: vec![keyed, windowed, trimmed, plain, remade],
            readers: rng.random_range(2..5),
            duty_pauses_ms: super::admin::DUTIES.map(|duty| one_of(rng, duty.pauses_ms())),
            internal_segment_bytes: one_of(rng, &[400, 1500]),
            properties: draw(rng, PROPERTIES),
        }
    }
}

impl Topic {
    fn draw(rng: &mut StdRng, name: &'static str, loses_disks: bool) -> Topic {
        Topic {
            name,
            is_single: rng.random_ratio(1, 5) && !loses_disks,
            compacts: false,
            deletes: true,
            is_trimmed: false,
            is_remade: false,
            changes_brokers: true,
            retention_bytes: one_of(rng, &[None, Some(3_000), Some(12_000)]),
            retention_ms: one_of(rng, &[None, None, Some(400), Some(1_500)]),
            drops_tombstones: rng.random_ratio(1, 3),
            segment_bytes: one_of(rng, &[700, 1_500, 4_000]),
            equal_batches: one_of(rng, &[None, None, Some(1), Some(1), Some(4)]),
            is_idempotent: rng.random(),
            pause_ms: one_of(rng, &[10, 40, 80]),
            other_settings: draw(rng, SETTINGS),
        }
    }

    fn unlimited(self) -> Topic {
        Topic { retention_bytes: None, retention_ms: None, ..self }
    }

    /// The topic's settings for CreateTopics.
    pub fn settings(&self) -> BTreeMap<String, String> {
        let policy = match (self.compacts, self.deletes) {
            (true, true) => "compact,delete",
            (true, false) => "compact",
            (false, _) => "delete",
        };
        let unlimited = || "-1".to_owned();
        let mut settings = vec![
            ("cleanup.policy", policy.to_owned()),
            ("internal.segment.bytes", self.segment_bytes.to_string()),
            (
                "retention.bytes",
                self.retention_bytes.map_or_else(unlimited, |bytes| bytes.to_string()),
            ),
            ("retention.ms", self.retention_ms.map_or_else(unlimited, |millis| millis.to_string())),
        ];
        settings.extend(self.drops_tombstones.then(|| ("delete.retention.ms", "100".to_owned())));
        settings.extend(self.is_single.then(|| ("min.insync.replicas", "1".to_owned())));
        settings
            .extend(self.other_settings.iter().map(|(name, value)| (*name, (*value).to_owned())));
        settings.into_iter().map(|(name, value)| (name.to_owned(), value)).collect()
    }
}
