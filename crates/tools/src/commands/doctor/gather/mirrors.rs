//! What the notes of mirrors say of their topics.

use std::collections::BTreeMap;

use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::mirror_notes::{Notes, TOPIC_PREFIX, TopicStatus};
use millrace_model::{MirrorOf, Timestamp, TopicId};

use super::survey::{BATCH, Subject, Survey};
use crate::commands::doctor::facts::{Facts, keys};

const SUBJECT: Subject = Subject { name: "mirrors", right: "Read on the topics _mirror-*" };

/// Adds the status of each topic that is a mirror, and the errors of each mirror.
pub async fn gather(survey: &Survey, facts: &mut Facts) {
    let mut mirrors: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for (topic, settings) in &facts.topics {
        if let Some(mirror) = settings.get(keys::MIRROR_OF).and_then(MirrorOf::parse) {
            mirrors.entry(mirror.name).or_default().push(topic);
        }
        // A mirror that cannot create its topics has only its notes.
        if let Some(name) = topic.strip_prefix(TOPIC_PREFIX)
            && !survey.restraint.avoids_denials
        {
            mirrors.entry(name.to_owned()).or_default();
        }
    }
    for (name, topics) in mirrors {
        let is_listed = facts.partitions.contains_key(&(format!("{TOPIC_PREFIX}{name}"), 0));
        if survey.restraint.avoids_denials && !is_listed && !facts.has_all_topics {
            survey.denied(SUBJECT);
            continue;
        }
        let mut notes = Notes::new(&name);
        match of_mirror(&survey.cluster, &mut notes, &topics, facts.now).await {
            Ok(found) => {
                facts.mirrors.extend(found);
                facts.mirror_problems.insert(name, notes.problems(facts.now));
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
