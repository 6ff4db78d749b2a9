//! What a seed draws before its run begins.

use rand::RngExt;
use rand::rngs::StdRng;
use rand::seq::IndexedRandom;

use super::NODES;
use super::damage::Change;

/// What happens to a topic besides writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Nothing.
    Plain,
    /// It gets DeleteRecords.
    Trimmed,
    /// It is deleted and made anew.
    Remade,
    /// It is compacted, and some of its keys are deleted.
    Compacted,
    /// Most of its records are in transactions, which commit, abort, time out or stay open.
    Transactional,
    /// Its closed segments are uploaded, and then deleted from the disks.
    Tiered,
}

/// A topic with one partition and three replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Topic {
    pub name: &'static str,
    pub kind: Kind,
}

/// The features of one run.
#[derive(Clone, Debug)]
pub struct Plan {
    /// The id of the wrong node.
    pub wrong: i32,
    /// How often damage strikes, each time after some work.
    pub rounds: usize,
    /// The share of rounds in which the wrong node runs on, and no node stops.
    pub running_damage: f64,
    /// What may happen to files.
    pub changes: Vec<Change>,
    /// Whether the metadata log is among the victims.
    pub hits_metadata: bool,
    /// Whether `meta.properties` and `bootstrap.properties` are among the victims.
    pub hits_identity: bool,
    /// Whether a controller that starts waits for all others, so that any order of starts is safe.
    pub waits_for_all_voters: bool,
    pub topics: Vec<Topic>,
    pub segment_bytes: u64,
    properties: Vec<(&'static str, &'static str)>,
}

/// Properties of all brokers in all runs.
const FIXED: &str = "min.insync.replicas=2\nauto.leader.rebalance.enable=false\n\
                     replica.lag.time.max.ms=3000\nlog.initial.task.delay.ms=50\n\
                     log.retention.check.interval.ms=200\nlog.cleaner.backoff.ms=200\n\
                     log.cleaner.dedupe.buffer.size=1048576\nlog.cleaner.min.cleanable.ratio=0.05\n\
                     millrace.replicas.awake.max=100000\ntransaction.state.log.num.partitions=1\n";

/// Properties of all brokers, each with the values that a seed chooses from.
const PROPERTIES: &[(&str, &[&str])] = &[
    ("millrace.replica.idle.ms", &["10", "10", "100", "-1", "-1"]),
    ("replica.high.watermark.checkpoint.interval.ms", &["100", "100", "5000"]),
    ("log.flush.offset.checkpoint.interval.ms", &["100", "60000"]),
    ("log.flush.start.offset.checkpoint.interval.ms", &["100", "60000"]),
    ("log.segment.delete.delay.ms", &["0", "1000"]),
    ("millrace.scrub.interval.ms", &["1000", "3600000", "3600000"]),
    ("millrace.metadata.entries.between.snapshots", &["40", "10000"]),
    ("num.replica.fetchers", &["1", "1", "2"]),
    ("millrace.log.overlap.bytes", &["-1", "0"]),
];

/// One of these values.
pub fn one_of<T: Copy>(rng: &mut StdRng, values: &[T]) -> T {
    *values.choose(rng).expect("there is a value to choose")
}

impl Plan {
    /// Draws a plan. Most plans have few kinds of change, since one kind often hides another.
    pub fn draw(rng: &mut StdRng) -> Plan {
        let all =
            [Change::Older, Change::CopiedOver, Change::Missing, Change::Cut, Change::Flipped];
        let kinds = one_of(rng, &[1, 1, 2, all.len()]);
        let changes = all.sample(rng, kinds).copied().collect();
        let mut topics = vec![
            Topic { name: "plain", kind: Kind::Plain },
            Topic { name: "trimmed", kind: Kind::Trimmed },
            Topic { name: "remade", kind: Kind::Remade },
        ];
        if rng.random_ratio(1, 2) {
            topics.push(Topic { name: "compacted", kind: Kind::Compacted });
        }
        if rng.random_ratio(1, 3) {
            topics.push(Topic { name: "transactional", kind: Kind::Transactional });
        }
        if rng.random_ratio(1, 3) {
            topics.push(Topic { name: "tiered", kind: Kind::Tiered });
        }
        let hits_metadata = rng.random_ratio(1, 4);
        Plan {
            wrong: one_of(rng, &NODES),
            rounds: rng.random_range(2..5),
            running_damage: one_of(rng, &[0.0, 0.3, 0.8]),
            changes,
            hits_metadata,
            hits_identity: hits_metadata && rng.random_ratio(1, 3),
            waits_for_all_voters: hits_metadata && rng.random(),
            topics,
            segment_bytes: one_of(rng, &[300, 700, 3_000]),
            properties: PROPERTIES.iter().map(|(name, all)| (*name, one_of(rng, all))).collect(),
        }
    }

    /// The lines for the properties of each broker.
    pub fn properties(&self) -> String {
        let drawn = self.properties.iter().map(|(name, value)| format!("{name}={value}\n"));
        let wait =
            if self.waits_for_all_voters { "millrace.quorum.start.wait.ms=-1\n" } else { "" };
        drawn.fold(FIXED.to_owned() + wait, |text, line| text + &line)
    }

    /// Whether there is a topic of this kind.
    pub fn has(&self, kind: Kind) -> bool {
        self.topics.iter().any(|topic| topic.kind == kind)
    }

    /// Whether a topic has a tier. In a run with a bucket, the transactional topic has one too.
    pub fn is_tiered(&self, topic: Topic) -> bool {
        self.has(Kind::Tiered) && matches!(topic.kind, Kind::Tiered | Kind::Transactional)
    }

    /// The ids of the two other nodes.
    pub fn healthy(&self) -> Vec<i32> {
        NODES.into_iter().filter(|id| *id != self.wrong).collect()
    }
}
