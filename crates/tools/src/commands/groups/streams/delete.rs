//! `--delete`: groups without members, and on request their internal topics.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::{ClientError, ClusterClient, StreamsGroup};
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::java;
use millrace_command_support::output::Output;
use millrace_model::{ErrorCode, set_of};
use serde_json::json;

use super::super::java_failure;
use super::{StreamsGroupsArgs, listed, wanted};
use crate::commands::streams_reset::is_internal;

/// What was deleted, and the reasons for the rest by group.
#[derive(Default)]
struct Outcome {
    groups: Vec<String>,
    errors: BTreeMap<String, String>,
    /// The groups whose internal topics were deleted.
    cleaned: Vec<String>,
    topic_errors: BTreeMap<String, String>,
}

pub(super) async fn delete(
    cluster: &ClusterClient,
    args: &StreamsGroupsArgs,
) -> Result<(), Failure> {
    let all = listed(cluster, &[]).await?;
    let mut outcome = Outcome::default();
    for id in set_of(wanted(cluster, args).await?) {
        let refusal = match all.iter().find(|group| group.id == id) {
            None => Some(java::with_class(
                "java.lang.IllegalArgumentException",
                format!("Group '{id}' does not exist or is not a streams group."),
            )),
            Some(group) if group.state != "Empty" => Some(java::with_class(
                &java::class(ErrorCode::NonEmptyGroup),
                format!("Streams group '{id}' is not EMPTY."),
            )),
            Some(_) => None,
        };
        if let Some(reason) = refusal {
            outcome.errors.insert(id, reason);
            continue;
        }
        // The topology ends with the group, so its topics are looked up first.
        let mut topics = Vec::new();
        if args.delete_all_internal_topics {
            let group = cluster.describe_streams_group(&id, false).await;
            topics = internal_topics(&group.map_err(|error| java_failure(&error))?, args.output);
        }
        if let Err(error) = cluster.delete_group(&id).await {
            outcome.errors.insert(id, java::exception(&error));
            continue;
        }
        match delete_topics(cluster, &topics).await.first() {
            Some((_, error)) => _ = outcome.topic_errors.insert(id.clone(), java::exception(error)),
            None if topics.is_empty() => {}
            None => outcome.cleaned.push(id.clone()),
        }
        outcome.groups.push(id);
    }
    print(outcome, args.output);
    Ok(())
}

/// The changelogs and repartition topics of a group. A topic whose name Kafka Streams would not have
/// chosen may belong to another application, and is left out.
pub(super) fn internal_topics(group: &StreamsGroup, output: Output) -> Vec<String> {
    let id = &group.described.group_id;
    let sources = set_of(group.subtopologies().flat_map(|each| &each.source_topics));
    let mut topics = BTreeSet::new();
    for each in group.subtopologies() {
        let internal = each.repartition_source_topics.iter().chain(&each.state_changelog_topics);
        for name in internal.map(|topic| &topic.name).filter(|name| !sources.contains(name)) {
            if is_internal(name, id) {
                topics.insert(name.clone());
                continue;
            }
            let reason = format!(
                "The internal topic '{name}' is not inferred as internal and thus will not be \
                 deleted with the group '{id}'."
            );
            output.fail_later("\nError: ", reason);
        }
    }
    topics.into_iter().collect()
}

/// Deletes topics, and returns those that could not be deleted.
pub(super) async fn delete_topics<'a>(
    cluster: &ClusterClient,
    topics: &'a [String],
) -> Vec<(&'a str, ClientError)> {
    let mut failed = Vec::new();
    for topic in topics {
        failed.extend(cluster.delete_topic(topic).await.err().map(|error| (&**topic, error)));
    }
    failed
}

fn print(outcome: Outcome, output: Output) {
    let Outcome { groups, errors, cleaned, topic_errors } = outcome;
    output.json(&json!({"deleted": groups, "errors": errors, "topicErrors": topic_errors}));
    let quoted = |mut groups: Vec<String>| {
        java::sort_as_hash_map(&mut groups, |group| java::string_hash(group));
        format!("'{}'", groups.join("', '"))
    };
    let report = |subject: &str, errors: BTreeMap<String, String>| {
        let mut errors = Vec::from_iter(errors);
        java::sort_as_hash_map(&mut errors, |(group, _)| java::string_hash(group));
        for (group, error) in errors {
            let reason = format!("{subject} '{group}' could not be deleted due to: {error}");
            failure::defer(&reason, || output.line(format!("* {reason}")));
        }
    };
    if errors.is_empty() {
        let names = quoted(groups);
        output.line(format!("Deletion of requested streams groups ({names}) was successful."));
    } else {
        output.stock_line("\nError: Deletion of some streams groups failed:");
        report("Group", errors);
        if !groups.is_empty() {
            let names = quoted(groups);
            output.line(format!("\nThese streams groups were deleted successfully: {names}."));
        }
    }
    if !topic_errors.is_empty() {
        output.stock_line("Deletion of some associated internal topics failed:");
        report("Internal topics of the streams group", topic_errors);
    } else if !cleaned.is_empty() {
        output.line(format!(
            "Deletion of associated internal topics of the streams groups ({}) was successful.",
            quoted(cleaned)
        ));
    }
}
