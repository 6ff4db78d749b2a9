//! Resets the offsets of a group in two steps: a preview, and the commit of exactly that preview.

use std::collections::BTreeMap;

use millrace_client::GroupKind;
use millrace_model::Offset;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use serde_json::{Value, json};

use super::groups::{find_leaders, positions};
use super::{Call, chosen_partitions, long};
use crate::error::{Kind, Result};
use crate::params::{Params, invalid};

#[derive(Clone, Copy)]
enum Target {
    Offset(i64),
    /// Milliseconds since 1970.
    Time(i64),
    /// From the committed offset.
    Shift(i64),
}

/// The offsets that a reset would commit. Each lies within its log, as with Kafka's tool.
pub async fn preview(Call { client, params, .. }: Call) -> Result<Value> {
    let target = target(&params)?;
    let group = client.describe_any_group(params.text("group")?).await?;
    let commits = positions(&client, &group.id, group.kind == GroupKind::Share).await?;
    let keys = match params.optional_text("topic")? {
        Some(topic) => chosen_partitions(&client.fetch_topic(topic, false).await?, &params)?,
        None if params.optional_text("partition")?.is_some() => {
            return Err(invalid("partition", "needs a topic"));
        }
        None => commits.keys().cloned().collect(),
    };
    find_leaders(&client, &keys).await?;
    let starts = client.list_offsets(&keys, EARLIEST, false).await;
    let ends = client.list_offsets(&keys, LATEST, false).await;
    let at_time = match target {
        Target::Time(time) => client.list_offsets(&keys, time, false).await,
        _ => BTreeMap::new(),
    };
    let mut items = Vec::new();
    for key @ (topic, partition) in &keys {
        let [start, end, at_time] = [&starts, &ends, &at_time].map(|found| {
            let silent =
                || Kind::Unavailable.because(format!("No leader of {topic}-{partition} responds."));
            found.get(key).map(|(offset, _)| offset.get()).ok_or_else(silent)
        });
        let current = commits.get(key).map(|commit| commit.offset);
        let wanted = match (target, current) {
            (Target::Offset(offset), _) => offset,
            (Target::Time(_), _) => Some(at_time?).filter(|found| *found >= 0).unwrap_or(i64::MAX),
            (Target::Shift(by), Some(current)) => current.saturating_add(by),
            (Target::Shift(_), None) => continue,
        };
        items.push(json!({
            "topic": topic,
            "partition": partition,
            "current": long(current),
            "target": long(wanted.max(start?).min(end?)),
        }));
    }
    Ok(json!({"active": !group.members.is_empty(), "items": items}))
}

/// Commits the items of a preview, unless the group has moved since.
pub async fn execute(Call { client, mut params, .. }: Call) -> Result<Value> {
    let items = params.take_list("items", "topic partition current target")?;
    let group = client.describe_any_group(params.text("group")?).await?;
    if !group.members.is_empty() {
        return Err(Kind::Conflict.because("The group has members; stop its consumers first."));
    }
    let commits = positions(&client, &group.id, group.kind == GroupKind::Share).await?;
    let mut targets = BTreeMap::new();
    for item in items {
        let key = (item.text("topic")?.to_owned(), item.number("partition")?);
        if item.optional_number("current")? != commits.get(&key).map(|commit| commit.offset) {
            return Err(Kind::Conflict
                .because("The group has committed offsets after the preview; preview again."));
        }
        let target @ 0.. = item.number::<i64>("target")? else {
            return Err(invalid("target", "must be 0 or more"));
        };
        targets.insert(key, Offset(target));
    }
    if targets.is_empty() {
        return Err(invalid("items", "needs the items of a preview"));
    }
    if group.kind == GroupKind::Share {
        client.alter_share_offsets(&group.id, &targets).await?;
    } else {
        client.commit_offsets(&group.id, &targets).await?;
    }
    Ok(json!({}))
}

fn target(params: &Params) -> Result<Target> {
    match (params.text("to")?, params.number("value")) {
        ("earliest", _) => Ok(Target::Offset(0)),
        ("latest", _) => Ok(Target::Offset(i64::MAX)),
        ("offset", value) => value.map(Target::Offset),
        ("time", value) => value.map(|time| Target::Time(time.max(0))),
        ("shift", value) => value.map(Target::Shift),
        _ => Err(invalid("to", "must be one of earliest, latest, offset, time, shift")),
    }
}
