//! What the notes of mirrors say of their topics and groups.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::mirror_notes::{Notes, TopicStatus};
use millrace_model::{MirrorOf, Timestamp, TopicId, set_of};

use super::survey::{BATCH, Subject, Survey};
use crate::commands::doctor::facts::{Facts, Mirror, keys};

const SUBJECT: Subject = Subject { name: "mirrors", right: "Read on the topics _mirror-*" };

/// Adds each mirror whose notes can be read, and the status of its topics.
pub async fn gather(survey: &Survey, facts: &mut Facts) {
    let avoids_denials = survey.restraint.avoids_denials;
    let mut mirrors: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (topic, settings) in &facts.topics {
        if let Some(mirror) = settings.get(keys::MIRROR_OF).and_then(MirrorOf::parse) {
            mirrors.entry(mirror.name).or_default().push(topic);
        }
    }
    // A mirror has only its notes if it cannot create its topics, or if all of them are promoted.
    for (name, may_read) in &facts.listed_mirrors {
        if *may_read || !avoids_denials {
            mirrors.entry(name.clone()).or_default();
        }
    }
    for (name, topics) in mirrors {
        // Notes that are not listed are hidden from the client, unless it sees all topics.
        let may_read = facts.listed_mirrors.get(&name).copied().unwrap_or(facts.has_all_topics);
        if avoids_denials && !may_read {
            survey.denied(SUBJECT);
            continue;
        }
        let mut notes = Notes::new(&name);
        match of_mirror(&survey.cluster, &mut notes, &topics, facts.now).await {
            Ok(found) => {
                let groups = notes.groups(facts.now).into_iter();
                let names = set_of(topics.iter().copied());
                let mirror = Mirror {
                    has_topics: !found.is_empty(),
                    has_process: notes.processes(facts.now) > 0,
                    problems: notes.problems(facts.now),
                    risks: notes.risks(|topic| names.contains(topic)),
                    groups: groups.map(|status| (status.group.clone(), status)).collect(),
                };
                facts.mirrors.insert(name, mirror);
                facts.mirror_topics.extend(found);
            }
            Err(error) => survey.failed(SUBJECT, &error),
        }
    }
}

async fn of_mirror(
    cluster: &ClusterClient,
    notes: &mut Notes,
    topics: &[&str],
    now: Timestamp,
) -> Result<Vec<(String, TopicStatus)>, ClientError> {
    notes.catch_up(cluster).await?;
    let mut found = Vec::new();
    for batch in topics.chunks(BATCH) {
        for topic in cluster.refresh(Some(batch), false).await?.topics {
            found.extend(topic.name.map(|name| (name, notes.status(TopicId(topic.topic_id), now))));
        }
    }
    Ok(found)
}
