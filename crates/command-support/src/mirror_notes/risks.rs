//! The ways in which a copy is less safe than its source (MIRROR-26). The manager records them, so that `failover`,
//! `describe` and `doctor` know them without the source.

use std::collections::BTreeMap;

use super::{Finding, Notes};

/// The key of a topic's risks of one kind has this before `KIND/TOPIC`. The value is a list of [`Finding`]s.
pub const RISKS: &str = "risks/";
/// The key of the note which says that a manager has looked for risks. Release 0.5.0 did not.
pub const RISKS_ASSESSED: &str = "risks-assessed";

/// One way in which a topic is less safe than its source. Only `--force` promotes a topic with such an obstacle.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Risk {
    /// The topic's name in the mirror's cluster.
    pub topic: String,
    /// What is wrong, and what to do. The text does not name the topic, so that many topics can share it.
    pub finding: Finding,
}

impl Risk {
    /// Each distinct finding with its topics, the worst first.
    pub fn grouped(risks: &[Risk]) -> BTreeMap<&Finding, Vec<&str>> {
        let mut grouped = BTreeMap::<_, Vec<&str>>::new();
        for risk in risks {
            grouped.entry(&risk.finding).or_default().push(&risk.topic);
        }
        grouped
    }
}

impl Notes {
    /// The risks of the wanted topics, as the manager last saw them.
    pub fn risks(&self, is_wanted: impl Fn(&str) -> bool) -> Vec<Risk> {
        self.risks_of_kind("", is_wanted)
    }

    /// Like [`Notes::risks`], for the kinds whose names begin with `kind`.
    pub fn risks_of_kind(&self, kind: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<Risk> {
        let mut risks = Vec::new();
        for key in self.keys(&format!("{RISKS}{kind}")) {
            let topic = key.rsplit('/').next().unwrap_or_default();
            if is_wanted(topic) {
                let findings = self.get::<Vec<Finding>>(key).unwrap_or_default().into_iter();
                risks.extend(findings.map(|finding| Risk { topic: topic.to_owned(), finding }));
            }
        }
        risks
    }
}
