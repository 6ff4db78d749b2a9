//! The start of a reassignment: a preview of new replicas for one topic, and then exactly those moves.

use std::collections::BTreeMap;

use millrace_client::{ClusterClient, TopicPartition};
use millrace_command_support::moves::layout::Layout;
use millrace_command_support::moves::survey;
use millrace_model::set_of;
use millrace_protocol::messages::describe_moves_request::DescribeMovesRequest;
use millrace_protocol::moves::goal;
use serde_json::{Value, json};

use super::{Call, chosen_partitions};
use crate::error::{Error, Kind, Result};
use crate::limits::MAX_REASSIGNED_PARTITIONS;
use crate::params::invalid;

/// The moves that spread a topic, or one of its partitions, over the field `brokers`.
pub async fn preview(Call { client, params, .. }: Call) -> Result<Value> {
    let name = params.text("topic")?;
    let topic = client.fetch_topic(name, false).await?;
    let keys = chosen_partitions(&topic, &params)?;
    let layout = resting_layout(&client, name, &keys).await?;
    let brokers = set_of(params.brokers("brokers")?);
    if let Some(id) = brokers.iter().find(|id| layout.is_down(**id)) {
        return Err(invalid("brokers", &format!("names broker {id}, which is not running")));
    }
    let present = keys.iter().map(|key| layout.partitions[key].replicas.len()).max().unwrap_or(1);
    let factor = params.optional_number("replication_factor")?.unwrap_or(present);
    if !(1..=brokers.len()).contains(&factor) {
        return Err(Kind::Invalid.because(format!(
            "The replication factor must be from 1 to the number of chosen brokers, {}; it is {factor}.",
            brokers.len()
        )));
    }
    let request = DescribeMovesRequest {
        goal: goal::ASSIGN,
        brokers: brokers.iter().map(|id| id.get()).collect(),
        topics: vec![name.to_owned()],
        partition_index: params.optional_number("partition")?.unwrap_or(-1),
        replication_factor: factor as i32,
        ..Default::default()
    };
    let mut plan = client.describe_moves(&request).await?;
    if !plan.obstacle.is_empty() {
        return Err(Kind::Conflict.because(format!("{}.", plan.obstacle)));
    }
    plan.moves.sort_by_key(|planned| planned.partition_index);
    let text = |ids: &[i32]| Vec::from_iter(ids.iter().map(i32::to_string)).join(", ");
    let items = plan.moves.iter().map(|planned| {
        json!({"partition": planned.partition_index, "from": text(&planned.before), "to": text(&planned.after)})
    });
    Ok(json!({"items": Value::from_iter(items), "has_fewer_replicas": factor < present}))
}

/// Starts the moves of a preview, unless one of its partitions has changed since.
pub async fn start(Call { client, mut params, .. }: Call) -> Result<Value> {
    let items = params.take_list("items", "partition from to")?;
    let topic = params.text("topic")?;
    let mut moves = BTreeMap::new();
    for item in items {
        let key: TopicPartition = (topic.to_owned(), item.number("partition")?);
        moves.insert(key, (item.brokers("from")?, item.brokers("to")?));
    }
    let keys = Vec::from_iter(moves.keys().cloned());
    let layout = resting_layout(&client, topic, &keys).await?;
    if moves.iter().any(|(key, (from, _))| layout.partitions[key].replicas != *from) {
        return Err(
            Kind::Conflict.because("The replicas have changed since the preview; preview again.")
        );
    }
    let targets = Vec::from_iter(moves.iter().map(|(key, (_, to))| (key, Some(&to[..]))));
    let results = client.alter_reassignments(&targets, true).await?;
    let failures = Vec::from_iter(results.iter().filter_map(|((_, partition), result)| {
        let reason = Error::from(result.as_ref().err()?).message;
        Some(json!({"topic": topic, "partition": partition, "reason": reason}))
    }));
    Ok(
        json!({"done": results.len() - failures.len(), "failed": failures.len(), "failures": failures}),
    )
}

/// The layout of a topic, in which each of `keys` exists and none moves.
async fn resting_layout(
    client: &ClusterClient,
    topic: &str,
    keys: &[TopicPartition],
) -> Result<Layout> {
    if keys.len() > MAX_REASSIGNED_PARTITIONS {
        return Err(Kind::TooLarge.because(format!(
            "The console moves at most {MAX_REASSIGNED_PARTITIONS} partitions at a time; use \
             `millrace reassign-partitions`."
        )));
    }
    let active = client.list_reassignments().await?;
    let layout = survey::places(client, Some([topic].into())).await?;
    for key @ (_, index) in keys {
        if !layout.partitions.contains_key(key) {
            return Err(Kind::NotFound.because(format!("There is no partition {topic}-{index}.")));
        }
        if active.contains_key(key) {
            return Err(Kind::Conflict.because(format!(
                "The partition {topic}-{index} is already moving; wait for that move, or cancel it."
            )));
        }
    }
    Ok(layout)
}
