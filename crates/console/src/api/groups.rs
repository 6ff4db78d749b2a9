//! Groups with their members and their lag.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::join_all;
use millrace_client::{
    ClusterClient, GroupDescription, GroupKind, GroupListing, GroupMember, ShareProgress,
    TopicPartition,
};
use millrace_model::special_timestamps::LATEST;
use millrace_model::{map_of, set_of};
use millrace_protocol::messages::consumer_group_describe_request::ConsumerGroupDescribeRequest;
use millrace_protocol::messages::describe_groups_request::DescribeGroupsRequest;
use serde_json::{Value, json};

use super::{Call, long, operations, sum};
use crate::error::{Kind, Result};
use crate::limits::{
    BROKER_TIMEOUT, GROUPS_AT_ONCE, MAX_ASSIGNED_PARTITIONS, MAX_COMPARED_GROUPS, MAX_PAGE_ROWS,
    MAX_TOPIC_NAME_BYTES,
};
use crate::params::Params;

/// A row of the list of groups.
struct Listed {
    group: GroupListing,
    topics: BTreeSet<String>,
    lag: Option<i64>,
}

/// Where a group stands in one partition.
#[derive(Clone, Copy)]
pub struct Position {
    /// The committed offset, or the start offset of a share group.
    pub offset: i64,
    /// The lag of a share group, which leaves out the finished records behind its start offset.
    share_lag: Option<i64>,
}

/// The end offsets that a request has asked for; `None` where no leader has answered.
#[derive(Default)]
struct Ends(BTreeMap<TopicPartition, Option<i64>>);

/// A page of groups. With `topic`, those that have committed on it, each with its lag there.
pub async fn list(Call { client, params, .. }: Call) -> Result<Value> {
    let is_wanted = params.filter()?;
    let topic = params.optional_text("topic")?;
    let states = Vec::from_iter(params.optional_text("state")?.map(str::to_owned));
    let mut groups = client.list_groups(&states, &[]).await?;
    groups.retain(|group| is_wanted(&group.id));
    let by_lag = sorts_by_lag(&params)?;
    let (total, rows) = if by_lag || topic.is_some() {
        let mut rows = with_lags(&client, &groups, topic).await?;
        rows.retain(|row| topic.is_none_or(|topic| row.topics.contains(topic)));
        rows.sort_by_key(|row| row.lag.filter(|_| by_lag));
        params.page(rows)?
    } else {
        let (total, groups) = params.page(groups)?;
        (total, with_lags(&client, &groups, None).await?)
    };
    let mut items = Vec::new();
    for rows in rows.chunks(GROUPS_AT_ONCE) {
        let described =
            join_all(rows.iter().map(|row| client.describe_any_group(&row.group.id))).await;
        for (Listed { group, topics, lag }, described) in rows.iter().zip(described) {
            items.push(json!({
                "group": group.id,
                "state": group.state,
                "type": group.kind.to_lowercase(),
                "protocol": group.protocol_type,
                "members": described.ok().map(|described| described.members.len()),
                "topics": topics,
                "lag": long(*lag),
            }));
        }
    }
    Ok(json!({"total": total, "items": items}))
}

async fn with_lags(
    client: &ClusterClient,
    groups: &[GroupListing],
    topic: Option<&str>,
) -> Result<Vec<Listed>> {
    if groups.len() > MAX_COMPARED_GROUPS {
        return Err(Kind::Invalid.because(format!(
            "The console compares at most {MAX_COMPARED_GROUPS} groups; filter them by name."
        )));
    }
    let mut rows = Vec::new();
    let mut ends = Ends::default();
    for groups in groups.chunks(GROUPS_AT_ONCE) {
        let commits =
            join_all(groups.iter().map(|group| positions(client, &group.id, group.is_share())))
                .await;
        for (group, commits) in groups.iter().zip(commits) {
            // A person may list a group without the right to describe it. Its lag is unknown then.
            let mut commits = commits.unwrap_or_default();
            commits.retain(|(name, _), _| topic.is_none_or(|topic| topic == name));
            ends.ask(client, commits.keys().cloned().collect()).await?;
            let lags = commits.iter().map(|(key, commit)| ends.lag(key, *commit));
            let lag = sum(lags).filter(|_| !commits.is_empty());
            let topics = set_of(commits.into_keys().map(|(name, _)| name));
            let topics = topics.into_iter().take(MAX_PAGE_ROWS).collect();
            rows.push(Listed { group: group.clone(), topics, lag });
        }
    }
    Ok(rows)
}

/// One group, with a page of the partitions that it has committed on or is assigned.
pub async fn describe(Call { client, params, .. }: Call) -> Result<Value> {
    let group = client.describe_any_group(params.text("group")?).await?;
    let commits = positions(&client, &group.id, group.kind == GroupKind::Share).await?;
    let rights = rights(&client, &group).await?;
    let owners = owners(&group);
    let keys = set_of(commits.keys().chain(owners.keys()));
    let mut ends = Ends::default();
    ends.ask(&client, keys.iter().copied().cloned().collect()).await?;
    let committed = |key: &TopicPartition| commits.get(key).map(|commit| commit.offset);
    let lag = |key: &TopicPartition| ends.lag(key, *commits.get(key)?);
    let is_wanted = params.filter()?;
    let mut rows = Vec::from_iter(keys.iter().copied().filter(|(topic, _)| is_wanted(topic)));
    if sorts_by_lag(&params)? {
        rows.sort_by_cached_key(|key| lag(key));
    }
    let (total, rows) = params.page(rows)?;
    let items = rows.into_iter().map(|key| {
        json!({
            "topic": key.0,
            "partition": key.1,
            "committed": long(committed(key)),
            "end": long(ends.0[key]),
            "lag": long(lag(key)),
            "member": owners.get(key).map(|member| &member.id),
            "client_id": owners.get(key).map(|member| &member.client_id),
        })
    });
    Ok(json!({
        "group": group.id,
        "state": group.state,
        "type": group.kind.name(),
        "coordinator": group.coordinator.id.get(),
        "assignor": group.assignor,
        "lag": long(sum(commits.keys().map(lag)).filter(|_| !commits.is_empty())),
        "topics": set_of(keys.iter().map(|(topic, _)| topic)),
        "member_count": group.members.len(),
        "members": Value::from_iter(group.members.iter().take(MAX_PAGE_ROWS).map(show_member)),
        "operations": rights.map(operations),
        "total": total,
        "items": Value::from_iter(items),
    }))
}

/// Deletes a group without members.
pub async fn delete(Call { client, params, .. }: Call) -> Result<Value> {
    client.delete_group(params.text("group")?).await?;
    Ok(json!({}))
}

/// Where a group stands in each partition that it has an offset of.
pub async fn positions(
    client: &ClusterClient,
    group: &str,
    is_share: bool,
) -> Result<BTreeMap<TopicPartition, Position>> {
    if is_share {
        let progress = client.share_progress(group).await?.into_iter();
        let position =
            |found: ShareProgress| Position { offset: found.start.get(), share_lag: found.lag };
        return Ok(progress.map(|(key, found)| (key, position(found))).collect());
    }
    let commits = client.committed_offsets(group).await?.into_iter();
    Ok(commits
        .map(|(key, commit)| (key, Position { offset: commit.offset.get(), share_lag: None }))
        .collect())
}

/// Looks up the present leaders of partitions.
pub async fn find_leaders(client: &ClusterClient, partitions: &[TopicPartition]) -> Result<()> {
    let mut topics = Vec::from_iter(partitions.iter().map(|(topic, _)| topic.as_str()));
    topics.dedup();
    client.refresh(Some(&topics), false).await?;
    Ok(())
}

impl Ends {
    async fn ask(&mut self, client: &ClusterClient, mut keys: Vec<TopicPartition>) -> Result<()> {
        keys.retain(|key| !self.0.contains_key(key));
        if !keys.is_empty() {
            find_leaders(client, &keys).await?;
            let found = client.list_offsets(&keys, LATEST, false).await;
            for key in keys {
                let end = found.get(&key).map(|(end, _)| end.get());
                self.0.insert(key, end);
            }
        }
        Ok(())
    }

    fn lag(&self, key: &TopicPartition, position: Position) -> Option<i64> {
        let behind = self.0.get(key)?.map(|end| end.saturating_sub(position.offset).max(0));
        position.share_lag.or(behind)
    }
}

/// The bits of the person's operations on a group.
async fn rights(client: &ClusterClient, group: &GroupDescription) -> Result<Option<i32>> {
    if group.kind == GroupKind::Share {
        let group = client.describe_share_group(&group.id).await?;
        return Ok(Some(group.described.authorized_operations));
    }
    if group.kind == GroupKind::Streams {
        let group = client.describe_streams_group(&group.id, false).await?;
        return Ok(Some(group.described.authorized_operations));
    }
    let coordinator = client.connect(&group.coordinator).await?;
    let ids = vec![group.id.clone()];
    Ok(if group.kind == GroupKind::Consumer {
        let request = ConsumerGroupDescribeRequest {
            group_ids: ids,
            include_authorized_operations: true,
            ..Default::default()
        };
        let answer = coordinator.call(&request, BROKER_TIMEOUT).await?;
        answer.groups.first().map(|group| group.authorized_operations)
    } else {
        let request = DescribeGroupsRequest {
            groups: ids,
            include_authorized_operations: true,
            ..Default::default()
        };
        let answer = coordinator.call(&request, BROKER_TIMEOUT).await?;
        answer.groups.first().map(|group| group.authorized_operations)
    })
}

fn sorts_by_lag(params: &Params) -> Result<bool> {
    params.choice("sort", &[("name", false), ("lag", true)])
}

/// A classic group's leader may write any assignment, so names and their number are bounded here.
fn owners(group: &GroupDescription) -> BTreeMap<TopicPartition, &GroupMember> {
    let owned = group.members.iter().flat_map(|member| {
        let topics =
            member.assignment.iter().filter(|(name, _)| name.len() <= MAX_TOPIC_NAME_BYTES);
        topics.flat_map(move |(name, indexes)| {
            indexes.iter().map(move |i| ((name.clone(), *i), member))
        })
    });
    map_of(owned.take(MAX_ASSIGNED_PARTITIONS))
}

fn show_member(member: &GroupMember) -> Value {
    json!({
        "id": member.id,
        "instance": member.instance,
        "client_id": member.client_id,
        "host": member.host,
        "partitions": member.assignment.values().map(Vec::len).sum::<usize>(),
    })
}
