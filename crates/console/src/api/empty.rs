//! Empties a topic in two steps: a preview, and the deletion of exactly the records of that preview.

use std::collections::BTreeMap;

use futures::future::join_all;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient, TopicMetadata};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, ErrorCode, Offset, Operation, map_of};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use serde_json::{Value, json};

use super::{Call, chosen_partitions, long};
use crate::error::{Error, Kind, Result};
use crate::limits::MAX_PAGE_ROWS;
use crate::params::invalid;

const COMPACTED: &str = "A compacted topic cannot be emptied: it keeps the last message of each \
                         key. Set cleanup.policy=compact,delete first, and set it back afterwards.";
const NO_LEADER: &str = "The partition has no leader; start a broker that has its records.";

/// The offsets of the partitions that have records, or whose leader does not answer. A range ends
/// before the first open transaction, which could else commit with a part of its records gone.
pub async fn preview(Call { client, params, .. }: Call) -> Result<Value> {
    let topic = ordinary_topic(&client, params.text("topic")?).await?;
    if is_only_compacted(&client, &topic.name).await? {
        return Err(Kind::Conflict.because(COMPACTED));
    }
    let keys = chosen_partitions(&topic, &params)?;
    let starts = client.list_offsets(&keys, EARLIEST, false).await;
    let answered = Vec::from_iter(starts.keys().cloned());
    // The high watermarks come first, so that records that arrive in between do not count as held.
    let watermarks = client.list_offsets(&answered, LATEST, false).await;
    let ends = client.list_offsets(&answered, LATEST, true).await;
    let both = ends.iter().filter_map(|(key, (end, _))| Some((*end, watermarks.get(key)?.0)));
    let held = both.filter(|(end, watermark)| end < watermark).count();
    let items = keys.iter().filter_map(|key| {
        let range = starts.get(key).zip(ends.get(key));
        let (start, end) = range.map(|((start, _), (end, _))| (start.get(), end.get())).unzip();
        (range.is_none() || start < end)
            .then(|| json!({"partition": key.1, "start": long(start), "end": long(end)}))
    });
    Ok(json!({"id": topic.id.to_string(), "items": Value::from_iter(items), "held": held}))
}

/// Deletes the records before the ends of a preview; later records stay. Partitions fail one by one,
/// so the answer counts the failures and names the first of them.
pub async fn execute(Call { client, mut params, .. }: Call) -> Result<Value> {
    let mut ends = BTreeMap::new();
    for item in params.take_list("items", "partition end")? {
        // To a broker, -1 means all records, also those that the preview has not shown.
        let end @ 0.. = item.number::<i64>("end")? else {
            return Err(invalid("end", "must be 0 or more"));
        };
        ends.insert(item.number::<i32>("partition")?, Offset(end));
    }
    if ends.is_empty() {
        return Err(invalid("items", "needs the items of a preview"));
    }
    let topic = ordinary_topic(&client, params.text("topic")?).await?;
    if topic.id.to_string() != params.text("id")? {
        return Err(Kind::Conflict
            .because("The topic was deleted and created again after the preview; preview again."));
    }
    let mut by_leader = BTreeMap::<Option<BrokerId>, Vec<(i32, Offset)>>::new();
    for (&index, &end) in &ends {
        let missing = || Kind::NotFound.because(format!("The topic has no partition {index}."));
        let leader = topic.partition(index).ok_or_else(missing)?.leader;
        by_leader.entry(leader).or_default().push((index, end));
    }
    let calls = by_leader.iter().map(|(leader, led)| delete(&client, *leader, &topic.name, led));
    let reasons = map_of(join_all(calls).await.into_iter().flatten());
    let failures = reasons.iter().take(MAX_PAGE_ROWS).map(|(partition, reason)| {
        json!({"topic": topic.name, "partition": partition, "reason": reason})
    });
    Ok(json!({
        "done": ends.len().saturating_sub(reasons.len()),
        "failed": reasons.len(),
        "failures": Value::from_iter(failures),
    }))
}

/// Deletes at one leader. Returns the partitions that failed, each with the reason.
async fn delete(
    client: &ClusterClient,
    leader: Option<BrokerId>,
    topic: &str,
    ends: &[(i32, Offset)],
) -> Vec<(i32, String)> {
    let fail_all = |reason: &str| ends.iter().map(|(index, _)| (*index, reason.into())).collect();
    let Some(leader) = leader else { return fail_all(NO_LEADER) };
    match client.delete_records_at(leader, topic, ends).await {
        Ok(results) => results
            .into_iter()
            .filter_map(|(index, result)| Some((index, reason(&result.err()?))))
            .collect(),
        Err(error) => fail_all(&reason(&error)),
    }
}

fn reason(error: &ClientError) -> String {
    let known = match error.code() {
        Some(ErrorCode::PolicyViolation) => COMPACTED,
        Some(ErrorCode::OffsetOutOfRange) => {
            "The partition ends before this offset; preview again."
        }
        Some(ErrorCode::NotLeaderOrFollower) => "The leader has just changed; try again.",
        _ if matches!(error, ClientError::Timeout { .. })
            || error.code() == Some(ErrorCode::RequestTimedOut) =>
        {
            "Not all replicas responded in time; the messages may still be deleted."
        }
        _ => return Error::from(error).message,
    };
    known.to_owned()
}

async fn ordinary_topic(client: &ClusterClient, name: &str) -> Result<TopicMetadata> {
    let topic = client.fetch_topic(name, false).await?;
    if topic.is_internal {
        return Err(Kind::Conflict.because(
            "An internal topic cannot be emptied: the cluster keeps its own state there.",
        ));
    }
    Ok(topic)
}

/// Whether brokers would refuse for `cleanup.policy`. False if the person may not read the policy.
async fn is_only_compacted(client: &ClusterClient, name: &str) -> Result<bool> {
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic { name: Some(name.into()), ..Default::default() }]),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let topic = client.call(&request).await?.topics.pop().unwrap_or_default();
    if topic.topic_authorized_operations & Operation::DescribeConfigs.bit() == 0 {
        return Ok(false);
    }
    let settings = client.describe_configs(ConfigKind::Topic, name).await?;
    let policy = settings.into_iter().find(|entry| entry.name == "cleanup.policy");
    let policy = policy.and_then(|entry| entry.value).unwrap_or_default();
    Ok(policy.contains("compact") && !policy.contains("delete"))
}
