//! What stands between a mirror and its promotion (MIRROR-20). The manager records this for the console, which
//! has no connection to the source.

use std::fmt;

use serde::{Deserialize, Serialize};

/// The key of the manager's newest [`Readiness`].
pub const READINESS: &str = "readiness";

/// What a finding means for a promotion, from the worst to the mildest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Level {
    /// `promote` refuses until an operator acts.
    Obstacle,
    /// `promote` waits for this to pass.
    Pending,
    /// `promote` goes on.
    Warning,
}

/// One fact that an operator should know before a promotion.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Finding {
    /// What the finding means for a promotion.
    pub level: Level,
    /// What is wrong, and where.
    pub problem: String,
    /// What to do. Empty if `problem` says so, or if waiting is enough.
    #[serde(default)]
    pub remedy: String,
}

/// A group that has committed offsets in the mirror's topics at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct GroupRow {
    /// The group's id.
    pub group: String,
    /// `runs-at-source`, `copying`, `ready`, `moved` or `runs-in-both`; `unknown` without the source.
    pub state: String,
    /// The offsets by which the group is behind its progress at the source.
    pub lag_records: i64,
    /// The time since this cluster had the group's progress at the source, if that is known.
    pub offsets_age_seconds: Option<i64>,
}

/// A topic that has lately received records at the source.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct BusyTopic {
    /// The topic's name here.
    pub topic: String,
    /// The time since its last record arrived at the source.
    pub last_record_seconds: i64,
}

/// The result of one inspection of a mirror.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Readiness {
    /// When the inspection began. The ages in the other fields count up to this time.
    pub inspected_ms: i64,
    /// The findings, the worst first.
    pub findings: Vec<Finding>,
    /// The topics whose producers must stop before the promotion.
    pub busy_topics: Vec<BusyTopic>,
    /// The groups that read the topics.
    pub groups: Vec<GroupRow>,
    /// Whether the lists were shortened to fit into a note.
    pub is_partial: bool,
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.problem)?;
        if self.remedy.is_empty() { Ok(()) } else { write!(f, "; {}", self.remedy) }
    }
}
