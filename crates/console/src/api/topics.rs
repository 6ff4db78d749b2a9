//! Topics and their partitions. Offsets and sizes are asked only for the rows of a page.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::join_all;
use millrace_client::admin::pages::name_of;
use millrace_client::{ClientError, ClusterClient, NewTopic, TopicPartition};
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{BrokerId, ErrorCode, Operation};
use millrace_protocol::messages::describe_log_dirs_request::{
    DescribableLogDirTopic, DescribeLogDirsRequest,
};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use millrace_protocol::messages::metadata_response::{
    MetadataResponsePartition as Partition, MetadataResponseTopic as Topic,
};
use millrace_protocol::report::{self, TierSizeReport};
use serde_json::{Value, json};

use super::{Call, cluster, long, once_shown, operations, sum};
use crate::api::{census, mirrors};
use crate::error::{Kind, Result};
use crate::limits::OPTIONAL_CALL_TIMEOUT;

#[derive(Clone, Copy, Debug, PartialEq)]
enum Sort {
    Name,
    Partitions,
    Bytes,
}

const SORTS: [(&str, Sort); 3] =
    [("name", Sort::Name), ("partitions", Sort::Partitions), ("bytes", Sort::Bytes)];

/// A number for each partition whose leader has answered.
type Figures = BTreeMap<TopicPartition, i64>;

/// The bytes of the partitions whose leaders have answered.
#[derive(Default)]
struct Sizes {
    /// On the leader's disk.
    local: Figures,
    /// In the store of objects; only for tiered topics. Recent records count in both.
    tiered: Figures,
}

/// Which topics a list has, and which of them are wanted.
#[derive(Debug)]
struct Listing {
    internal: bool,
    /// If only topics with problems are listed, the brokers that do not answer.
    unhealthy: Option<BTreeSet<i32>>,
    sort: Sort,
    descending: bool,
    rows: Range<usize>,
}

/// A page of the topics that the person may describe.
pub async fn list(call: Call) -> Result<Value> {
    let Call { state, client, principal, params } = &call;
    let silent = state.verdicts.silent_brokers(principal, state.host.clock.now());
    let skip: usize = params.optional_number("skip")?.unwrap_or(0);
    let mut listing = Listing {
        internal: params.flag("internal")?,
        unhealthy: params.flag("unhealthy")?.then_some(silent),
        sort: params.choice("sort", &SORTS)?,
        descending: params.flag("descending")?,
        rows: skip..skip.saturating_add(params.limit()?),
    };
    if listing.sort == Sort::Bytes {
        if state.is_large() {
            let why = "The cluster has too many partitions to sort its topics by size.";
            return Err(Kind::TooLarge.because(why));
        }
        listing = Listing { descending: false, rows: 0..usize::MAX, ..listing };
    }
    let question = format!("{listing:?} {:?}", params.optional_text("q")?);
    let found = census::recent(&call, question, Box::pin(select(&call, &listing))).await?;
    let total = &found["total"];
    let names = found["names"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let mut topics = client.refresh(Some(&Vec::from_iter(names)), false).await?.topics;
    topics.retain(|topic| ClientError::check(topic.error_code, None).is_ok());
    if listing.sort == Sort::Bytes {
        let sizes = sizes(client, &topics).await?.local;
        topics.sort_by_cached_key(|topic| sum(keys(topic).map(|key| sizes.get(&key).copied())));
        topics = params.page(topics)?.1;
    }
    let ([starts, ends], sizes) = figures(client, &topics).await?;
    let mirrors =
        Box::pin(mirrors::names_by_topic(client, topics.iter().map(name).collect())).await;
    let items = topics.iter().map(|topic| {
        let mut item = summary(topic);
        item["mirror_name"] = json!(mirrors.get(name(topic)));
        item["records"] =
            long(sum(keys(topic).map(|key| Some(ends.get(&key)? - starts.get(&key)?))));
        item["bytes"] = long(sum(keys(topic).map(|key| sizes.local.get(&key).copied())));
        item["tiered_bytes"] = long(sum(keys(topic).map(|key| sizes.tiered.get(&key).copied())));
        item
    });
    Ok(json!({"total": total, "items": Value::from_iter(items)}))
}

/// The `total` of the topics in a list, and the `names` in its wanted rows.
async fn select(call: &Call, listing: &Listing) -> Result<Value> {
    let Listing { internal, unhealthy, sort, descending, rows } = listing;
    let is_named = call.params.filter()?;
    let is_whole = unhealthy.is_none() && is_named("");
    // With the total at hand, a list by name ends at its last wanted row.
    let mut known_total = None;
    if call.state.is_large() && is_whole && *sort == Sort::Name && !descending {
        let counts = census::counts(call).await?;
        let hidden = if *internal { 0 } else { census::number(&counts["internal"]) };
        known_total = Some(census::number(&counts["topics"]) - hidden);
    }
    let mut total = 0;
    let mut first_rows: Vec<(usize, String)> = Vec::new();
    let mut pages = call.client.topic_pages("");
    while let Some(page) = pages.next_page().await? {
        for topic in
            page.iter().filter(|topic| *internal || !census::counts_as_internal(name_of(topic)))
        {
            let has_problem = |silent| {
                let mut all = topic.partitions.iter();
                all.any(|one| {
                    is_unhealthy(one.leader_id, &one.replica_nodes, &one.isr_nodes, silent)
                })
            };
            if is_named(name_of(topic)) && unhealthy.as_ref().is_none_or(has_problem) {
                let rank = if *sort == Sort::Partitions { topic.partitions.len() } else { 0 };
                first_rows.push((rank, name_of(topic).to_owned()));
                total += 1;
            }
        }
        if first_rows.len() / 2 > rows.end {
            keep_first(&mut first_rows, listing);
        }
        if known_total.is_some() && total >= rows.end {
            break;
        }
    }
    keep_first(&mut first_rows, listing);
    let names = Vec::from_iter(first_rows.into_iter().skip(rows.start).map(|(_, name)| name));
    Ok(json!({"total": known_total.unwrap_or(total), "names": names}))
}

/// Sorts rows, and drops those behind the wanted ones.
fn keep_first(rows: &mut Vec<(usize, String)>, listing: &Listing) {
    rows.sort();
    if listing.descending {
        rows.reverse();
    }
    rows.truncate(listing.rows.end);
}

/// One topic with a page of its partitions.
pub async fn describe(Call { state, client, principal, params }: Call) -> Result<Value> {
    let mut topic = with_operations(&client, params.text("topic")?).await?;
    let mut answer = summary(&topic);
    if params.flag("unhealthy")? {
        let silent = state.verdicts.silent_brokers(&principal, state.host.clock.now());
        topic
            .partitions
            .retain(|one| is_unhealthy(one.leader_id, &one.replica_nodes, &one.isr_nodes, &silent));
    }
    topic.partitions.sort_by_key(|partition| partition.partition_index);
    let (total, partitions) = params.page(topic.partitions)?;
    topic.partitions = partitions;
    let ([starts, ends], sizes) = figures(&client, std::slice::from_ref(&topic)).await?;
    let items = topic.partitions.iter().zip(keys(&topic)).map(|(partition, key)| {
        json!({
            "partition": partition.partition_index,
            "leader": (!is_offline(partition)).then_some(partition.leader_id),
            "leader_epoch": partition.leader_epoch,
            "replicas": partition.replica_nodes,
            "isr": partition.isr_nodes,
            "start": long(starts.get(&key).copied()),
            "end": long(ends.get(&key).copied()),
            "bytes": long(sizes.local.get(&key).copied()),
            "tiered_bytes": long(sizes.tiered.get(&key).copied()),
        })
    });
    answer["id"] = topic.topic_id.to_string().into();
    answer["mirror"] = Box::pin(mirrors::of_topic(&client, &topic)).await.into();
    answer["operations"] = operations(topic.topic_authorized_operations);
    answer["total"] = total.into();
    answer["items"] = items.collect();
    Ok(answer)
}

/// The metadata of a topic, with the operations that the person may perform on it.
pub(super) async fn with_operations(client: &ClusterClient, name: &str) -> Result<Topic> {
    let topic = all_with_operations(client, &[name]).await?.pop().unwrap_or_default();
    ClientError::check(topic.error_code, None)?;
    Ok(topic)
}

/// Like [`with_operations`] for several topics, each with its own error code.
pub(super) async fn all_with_operations(
    client: &ClusterClient,
    names: &[&str],
) -> Result<Vec<Topic>> {
    let topic =
        |name: &&str| MetadataRequestTopic { name: Some((*name).to_owned()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(names.iter().map(topic).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    Ok(client.refresh_by(&request).await?.topics)
}

/// Creates a topic.
pub async fn create(Call { state, client, params, .. }: Call) -> Result<Value> {
    let configs = params.pairs("configs")?.into_iter();
    let topic = NewTopic {
        name: params.text("topic")?.to_owned(),
        partitions: params.optional_number("partitions")?,
        replication_factor: params.optional_number("replication_factor")?,
        assignment: Vec::new(),
        configs: configs.filter_map(|(key, value)| Some((key.into(), value?.into()))).collect(),
    };
    client.create_topic(&topic).await?;
    state.passes.clear();
    once_shown(|| async { Ok(partition_count(&client, &topic.name).await? > 0) }).await
}

/// Deletes a topic.
pub async fn delete(Call { state, client, params, .. }: Call) -> Result<Value> {
    let topic = params.text("topic")?;
    client.delete_topic(topic).await?;
    state.passes.clear();
    once_shown(|| async { Ok(partition_count(&client, topic).await? == 0) }).await
}

/// Raises the number of a topic's partitions to `partitions`.
pub async fn add_partitions(Call { state, client, params, .. }: Call) -> Result<Value> {
    let topic = params.text("topic")?;
    let count = params.number("partitions")?;
    client.create_partitions(topic, count, &[]).await?;
    state.passes.clear();
    once_shown(|| async { Ok(partition_count(&client, topic).await? >= count as usize) }).await
}

async fn partition_count(
    client: &ClusterClient,
    topic: &str,
) -> std::result::Result<usize, ClientError> {
    match client.fetch_topic(topic, false).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(0),
        found => Ok(found?.partitions.len()),
    }
}

/// The start offsets, end offsets and sizes of partitions.
async fn figures(client: &ClusterClient, topics: &[Topic]) -> Result<([Figures; 2], Sizes)> {
    let partitions = &Vec::from_iter(topics.iter().flat_map(keys));
    let offsets = |timestamp| async move {
        let found = client.list_offsets(partitions, timestamp, false).await;
        found.into_iter().map(|(key, (offset, _))| (key, offset.get())).collect()
    };
    Ok(([offsets(EARLIEST).await, offsets(LATEST).await], sizes(client, topics).await?))
}

/// The bytes of the leaders' logs. They need Describe on the cluster.
async fn sizes(client: &ClusterClient, topics: &[Topic]) -> Result<Sizes> {
    let mut sizes = Sizes::default();
    if cluster::rights(client).await? & Operation::Describe.bit() == 0 {
        return Ok(sizes);
    }
    let mut by_leader: BTreeMap<i32, BTreeMap<String, Vec<i32>>> = BTreeMap::new();
    for topic in topics {
        for (partition, (name, index)) in topic.partitions.iter().zip(keys(topic)) {
            by_leader.entry(partition.leader_id).or_default().entry(name).or_default().push(index);
        }
    }
    let answers = join_all(by_leader.into_iter().map(|(leader, led)| async move {
        let led = led.into_iter().map(|(name, indexes)| DescribableLogDirTopic::new(name, indexes));
        let request = DescribeLogDirsRequest {
            topics: Some(led.collect()),
            unknown_tagged_fields: report::question(),
        };
        client.broker(BrokerId(leader)).await?.call(&request, OPTIONAL_CALL_TIMEOUT).await
    }));
    let directories = answers.await.into_iter().flatten().flat_map(|answer| answer.results);
    for topic in directories.flat_map(|directory| directory.topics) {
        for log in topic.partitions.iter().filter(|log| !log.is_future_key) {
            let key = (topic.name.clone(), log.partition_index);
            if let Some(tier) = report::read::<TierSizeReport>(&log.unknown_tagged_fields) {
                sizes.tiered.insert(key.clone(), tier.bytes);
            }
            sizes.local.insert(key, log.partition_size);
        }
    }
    Ok(sizes)
}

fn summary(topic: &Topic) -> Value {
    let partitions = || topic.partitions.iter();
    json!({
        "name": name(topic),
        "internal": topic.is_internal,
        "counts_as_internal": census::counts_as_internal(name(topic)),
        "partitions": topic.partitions.len(),
        // A partition that is being moved has more replicas for a while.
        "replication_factor": partitions().map(|partition| partition.replica_nodes.len()).min(),
        "under_replicated": partitions().filter(|p| is_under_replicated(p)).count(),
        "offline": partitions().filter(|p| is_offline(p)).count(),
    })
}

fn name(topic: &Topic) -> &str {
    topic.name.as_deref().unwrap_or_default()
}

fn keys(topic: &Topic) -> impl Iterator<Item = TopicPartition> {
    topic.partitions.iter().map(|partition| (name(topic).to_owned(), partition.partition_index))
}

fn is_offline(partition: &Partition) -> bool {
    partition.leader_id == BrokerId::NONE.get()
}

fn is_under_replicated(partition: &Partition) -> bool {
    partition.isr_nodes.len() < partition.replica_nodes.len()
}

/// Without a controller the metadata stays as it was, so the `silent` brokers count too.
fn is_unhealthy(leader: i32, replicas: &[i32], isr: &[i32], silent: &BTreeSet<i32>) -> bool {
    leader == BrokerId::NONE.get()
        || isr.len() < replicas.len()
        || replicas.iter().any(|id| silent.contains(id))
}
