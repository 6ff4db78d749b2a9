//! Finds the ways in which a copy is less safe than its source (MIRROR-26). An inspection turns them into findings,
//! and the manager records them for `failover` and `doctor`. Both call the same functions.

pub mod erasures;
pub mod queues;
pub mod replicas;
pub mod schemas;

use std::collections::BTreeMap;

use millrace_command_support::mirror_notes::{Finding, Level, Notes, RISKS, Risk};
use millrace_model::set_of;

use crate::error::Result;
use crate::journal::Changes;
use crate::mirror::{Mirror, Offer, Survey, Topic};
use crate::wording::listed;

/// The topics whose risks can be judged: those that follow a topic which the source still has.
pub fn assessable(survey: &Survey, offer: &Offer) -> Vec<Topic> {
    let following = survey.topics.iter().filter(|topic| topic.is_following());
    following.filter(|topic| offer.origin_of(topic).is_some()).cloned().collect()
}

/// One finding for all topics that share a risk.
pub fn findings(risks: &[Risk]) -> Vec<Finding> {
    let findings = Risk::grouped(risks).into_iter().map(|(finding, topics)| Finding {
        problem: format!("{}: {}", listed(topics), finding.problem),
        ..finding.clone()
    });
    findings.collect()
}

/// Replaces the recorded risks of one kind. A topic that can no longer be judged keeps its last risks.
pub async fn note(
    mirror: &Mirror,
    survey: &Survey,
    offer: &Offer,
    kind: &str,
    risks: Vec<Risk>,
) -> Result<()> {
    let prefix = format!("{RISKS}{kind}/");
    let mut found = BTreeMap::<String, Vec<Finding>>::new();
    for Risk { topic, finding } in risks {
        found.entry(format!("{prefix}{topic}")).or_default().push(finding);
    }
    let mut frozen = set_of(survey.topics.iter().map(|topic| topic.name.as_str()));
    for topic in assessable(survey, offer) {
        frozen.remove(topic.name.as_str());
    }
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        for (key, findings) in &found {
            changes.put_if_changed(notes, key, findings);
        }
        for key in notes.keys(&prefix) {
            if !found.contains_key(key) && !frozen.contains(&key[prefix.len()..]) {
                changes.remove(key);
            }
        }
    };
    mirror.journal.update(&mut decide).await
}

fn risk(topic: &str, level: Level, problem: String, remedy: &str) -> Risk {
    Risk { topic: topic.to_owned(), finding: Finding { level, problem, remedy: remedy.to_owned() } }
}
