//! What the clients were answered, and the invariants that judge it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use millrace_model::TopicId;
use serde_json::Value;

pub const ONE_SCHEMA: &str = "an id has one schema";
pub const FOUND: &str = "an acknowledged id is found";
pub const COMPATIBLE: &str = "each version is compatible";
pub const STAYS_AWAY: &str = "a removed schema stays away";
pub const ONE_WRITER: &str = "an epoch has one writer";
pub const NO_INVALID: &str = "no invalid record is taken";
pub const NO_VALID_REFUSED: &str = "no valid record is refused";
pub const GOES_ON: &str = "the registry goes on";

/// How far a run has come.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Stage {
    #[default]
    Setup,
    Load,
    /// The faults are over.
    Calm,
    Over,
}

/// What the run and its clients share.
#[derive(Default)]
pub struct Ledger {
    pub stage: Stage,
    /// The id and the leader of each topic that has a leader.
    pub leaders: BTreeMap<&'static str, (TopicId, i32)>,
    /// The schema of each id that any answer has had.
    pub texts: BTreeMap<i64, Value>,
    /// The ids of each subject.
    pub subjects: BTreeMap<String, BTreeSet<i64>>,
    pub counts: BTreeMap<&'static str, u64>,
    /// The first broken invariant.
    pub finding: Option<String>,
}

impl Ledger {
    pub fn require(&mut self, holds: bool, invariant: &str, otherwise: impl Display) {
        if !holds {
            self.finding.get_or_insert_with(|| format!("{invariant}: {otherwise}"));
        }
    }

    pub fn count(&mut self, what: &'static str) {
        *self.counts.entry(what).or_default() += 1;
    }

    /// Notes a version as the registry's answers have it, and returns its id.
    pub fn note(&mut self, version: &Value) -> i64 {
        let id = version["id"].as_i64().expect("a version has an id");
        let schema = schema_of(version);
        let known = self.texts.entry(id).or_insert_with(|| schema.clone()).clone();
        self.require(
            known == schema,
            ONE_SCHEMA,
            format_args!("{id} was {known}, and is {schema}"),
        );
        let subject = version["subject"].as_str().expect("a version has a subject");
        self.subjects.entry(subject.to_owned()).or_default().insert(id);
        id
    }

    /// Judges all versions of the registry. Each schema is an enum, which reads those with fewer symbols.
    pub fn judge_all(&mut self, versions: &[Value]) {
        let symbols = |version| schema_of(version)["symbols"].as_array().map(Vec::len);
        let listed = BTreeSet::from_iter(versions.iter().map(|version| self.note(version)));
        let lost = self.texts.keys().find(|id| !listed.contains(id)).copied();
        self.require(lost.is_none(), FOUND, format_args!("no subject has {lost:?}"));
        for pair in versions.windows(2).filter(|pair| pair[0]["subject"] == pair[1]["subject"]) {
            self.require(
                symbols(&pair[0]) <= symbols(&pair[1]),
                COMPATIBLE,
                format_args!("{} follows {}", pair[1], pair[0]),
            );
        }
    }

    pub fn highest_id(&self) -> i64 {
        self.texts.last_key_value().map_or(0, |(id, _)| *id)
    }

    pub fn newest_of(&self, subject: &str) -> Option<i64> {
        self.subjects.get(subject)?.last().copied()
    }
}

fn schema_of(version: &Value) -> Value {
    version["schema"].as_str().and_then(|text| text.parse().ok()).expect("a version has a schema")
}
