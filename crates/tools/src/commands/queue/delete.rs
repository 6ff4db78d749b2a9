//! `millrace queue delete`. The topics go first: without its group, their records would be delivered again.
//! The settings go last: they show a second run what is left of the queue.

use std::collections::BTreeSet;

use clap::Args;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Operation, policy_rules, set_of};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use serde_json::json;

use super::{
    Named, Queue, REDRIVE_SUFFIX, cannot, keys, offsets_at, other_readers, own_settings,
    usual_letter_topic,
};
use crate::admin::join;

#[derive(Args, Debug)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    queue: Named,
    /// Delete the queue even if it has unfinished records or waiting dead letters, or if other
    /// groups read its topics
    #[arg(long)]
    force: bool,
}

/// What is deleted of a queue, beside its settings.
struct Parts {
    /// The topic of the jobs comes first.
    topics: Vec<String>,
    groups: Vec<String>,
}

pub(super) async fn delete(args: &DeleteArgs, output: Output) -> Result<(), Failure> {
    let name = &args.queue.name;
    let cluster = &args.queue.bootstrap.cluster("queue")?;
    let failed = cannot(format!("delete the queue {name}"));
    let settings = own_settings(cluster, name).await.map_err(&failed)?;
    let groups = cluster.list_groups(&[], &[]).await.map_err(&failed)?;
    let group = groups.iter().find(|group| group.id == *name);
    refuse_if(
        group.map_or_else(
            || !settings.contains_key(keys::DEAD_LETTER_TOPIC),
            |group| !group.is_share(),
        ),
        format!("there is no queue {name}; `millrace queue list` shows the queues"),
    )?;
    let mut queue = Queue::read(cluster.clone(), name, group.is_some()).await?;
    refuse_if(
        queue.workers > 0,
        format!("the queue {name} has {} worker(s); stop them first", queue.workers),
    )?;
    let share_groups =
        Vec::from_iter(groups.iter().filter(|group| group.is_share()).map(|group| &*group.id));
    let parts = Box::pin(find_parts(&queue, &share_groups)).await.map_err(&failed)?;
    Box::pin(check_rights(cluster, &parts)).await?;
    Box::pin(check_unprotected(cluster, &parts)).await?;
    if !args.force {
        Box::pin(check_nothing_is_lost(
            &mut queue,
            &parts.topics.iter().map(|topic| &**topic).collect(),
        ))
        .await?;
    }
    let Parts { topics, groups } = parts;
    let stopped = |what: String| {
        move |error| {
            Failure::new(format!(
                "the queue {name} may be partly deleted; run the command again: cannot delete \
                 {what}: {error}"
            ))
        }
    };
    for topic in &topics {
        is_there(cluster.delete_topic(topic).await)
            .map_err(stopped(format!("the topic {topic}")))?;
    }
    for group in &groups {
        is_there(cluster.delete_group(group).await)
            .map_err(stopped(format!("the group {group}")))?;
    }
    let changes = Vec::from_iter(settings.keys().map(|key| (&**key, None)));
    if !changes.is_empty() {
        let altered = cluster.alter_configs(ConfigKind::Group, name, &changes).await;
        altered.map_err(stopped("its settings".to_owned()))?;
    }
    let mut kept = Vec::new();
    let named =
        queue.topics().into_iter().chain([&**name]).chain(queue.setting(keys::DEAD_LETTER_TOPIC));
    for topic in set_of(named) {
        if !topics.iter().any(|deleted| deleted == topic)
            && cluster.fetch_topic(topic, false).await.is_ok()
        {
            kept.push(topic.to_owned());
        }
    }
    let lists = [("topics deleted", &topics), ("groups deleted", &groups), ("topics kept", &kept)];
    let lists = lists.iter().filter(|(_, names)| !names.is_empty());
    let mut text = format!("The queue {name} and its settings are deleted.");
    text.extend(lists.map(|(label, names)| format!("\n{label:<16}{}", names.join(", "))));
    output.print(text, &json!({"queue": name, "deletedTopics": topics, "deletedGroups": groups, "keptTopics": kept}));
    Ok(())
}

/// The topics and groups that exist, and belong to this queue alone. A name may be the same by chance.
async fn find_parts(queue: &Queue, share_groups: &[&str]) -> Result<Parts, ClientError> {
    let Queue { cluster, name, .. } = queue;
    let letters = usual_letter_topic(cluster, name).await;
    let has_usual_letters = queue.setting(keys::DEAD_LETTER_TOPIC) == Some(&letters);
    let has_group = share_groups.contains(&&**name);
    let others = Vec::from_iter(share_groups.iter().copied().filter(|group| group != name));
    let is_own = queue.topics().contains(&**name)
        || (has_group && has_usual_letters && queue.progress.is_empty());
    let bookmark = format!("{name}{REDRIVE_SUFFIX}");
    let queues = Vec::from_iter(others.iter().copied().filter(|group| *group != bookmark));
    let has_own_letters = has_usual_letters && !may_be_used_by(cluster, &queues, &letters).await;
    let mut parts =
        Parts { topics: Vec::new(), groups: Vec::from_iter(has_group.then(|| name.clone())) };
    for (topic, belongs) in [(name, is_own), (&letters, has_own_letters)] {
        if belongs && is_there(cluster.fetch_topic(topic, false).await)? {
            parts.topics.push(topic.clone());
        }
    }
    // A later queue of this name must not send the letters of a kept topic again.
    let keeps_letters = match queue.setting(keys::DEAD_LETTER_TOPIC) {
        Some(topic) if !has_own_letters => is_there(cluster.fetch_topic(topic, false).await)?,
        _ => false,
    };
    if !keeps_letters
        && others.contains(&&*bookmark)
        && !cluster.share_progress(&bookmark).await?.keys().any(|(topic, _)| *topic == bookmark)
    {
        parts.groups.push(bookmark);
    }
    Ok(parts)
}

/// Refuses before the first deletion if a later one would be refused.
async fn check_rights(cluster: &ClusterClient, parts: &Parts) -> Result<(), Failure> {
    let topic =
        |name: &String| MetadataRequestTopic { name: Some(name.clone()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(parts.topics.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let topics = cluster.call(&request).await?.topics.into_iter();
    let mut rights =
        Vec::from_iter(topics.map(|topic| {
            ("topic", topic.name.unwrap_or_default(), topic.topic_authorized_operations)
        }));
    for group in &parts.groups {
        let described = cluster.describe_share_group(group).await?.described;
        rights.push(("group", group.clone(), described.authorized_operations));
    }
    rights.into_iter().try_for_each(|(kind, name, operations)| {
        refuse_if(
            operations & Operation::Delete.bit() == 0,
            format!(
                "this client lacks the Delete permission on the {kind} {name}; nothing was deleted"
            ),
        )
    })
}

/// Refuses before the first deletion if a topic policy would refuse a later one.
async fn check_unprotected(cluster: &ClusterClient, parts: &Parts) -> Result<(), Failure> {
    for topic in &parts.topics {
        for policy in cluster.policies_of(topic).await? {
            refuse_if(
                policy.rules.iter().any(|rule| rule.name == policy_rules::PROTECT),
                format!(
                    "the policy {} protects the topic {topic}, so nothing was deleted; ask an \
                     administrator to exclude the topic from that policy",
                    policy.name
                ),
            )?;
        }
    }
    Ok(())
}

/// Whether the subject of a call existed.
fn is_there<T>(outcome: Result<T, ClientError>) -> Result<bool, ClientError> {
    match outcome.as_ref().map_err(ClientError::code) {
        Err(Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound)) => Ok(false),
        _ => outcome.map(|_| true),
    }
}

/// Whether one of these groups writes its dead letters to the topic, or hides its settings.
async fn may_be_used_by(cluster: &ClusterClient, groups: &[&str], topic: &str) -> bool {
    for group in groups {
        let Ok(settings) = own_settings(cluster, group).await else { return true };
        if settings.get(keys::DEAD_LETTER_TOPIC).is_some_and(|other| other.trim() == topic) {
            return true;
        }
    }
    false
}

/// Refuses if the queue has work left, or one of the `topics` has records that someone still needs.
async fn check_nothing_is_lost(queue: &mut Queue, topics: &BTreeSet<&str>) -> Result<(), Failure> {
    queue.add_unseen_partitions().await;
    let Queue { cluster, name, .. } = &*queue;
    let mut losses = Vec::new();
    let mut unfinished: Option<i64> = queue.progress.values().map(|progress| progress.lag).sum();
    if queue.progress.is_empty() && topics.contains(&**name) {
        let sum = async |time| {
            Some(
                offsets_at(cluster, name, time)
                    .await
                    .ok()?
                    .values()
                    .map(|at| at.get())
                    .sum::<i64>(),
            )
        };
        unfinished = sum(LATEST).await.zip(sum(EARLIEST).await).map(|(end, start)| end - start);
    }
    match unfinished {
        Some(0) => {}
        Some(count) => losses.push(format!("{count} unfinished record(s)")),
        None => losses.push("an unknown number of unfinished records".to_owned()),
    }
    if let Some(topic) = topics.iter().find(|topic| *topic != name) {
        let waiting = queue.waiting_letters(topic).await?;
        let count: i64 = waiting.values().map(|range| range.end.get() - range.start.get()).sum();
        losses.extend((count > 0).then(|| format!("{count} dead letter(s)")));
    }
    let readers = other_readers(cluster, name, topics, true).await;
    if !readers.is_empty() {
        losses.push(format!("topics that these groups may read too: {}", join(readers, ", ")));
    }
    refuse_if(
        !losses.is_empty(),
        format!("the queue {name} has {}; to delete it anyway, add --force", losses.join(", and ")),
    )
}
