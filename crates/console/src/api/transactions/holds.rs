//! Which transactions hold `read_committed` consumers back, as the leaders of partitions see it.
//!
//! The search begins at the partitions, because no coordinator knows of a hanging transaction.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::producers::TransactionFilter;
use millrace_client::{
    ClientError, ClusterClient, OpenTransaction, TopicPartition, TransactionDescription,
};
use millrace_command_support::txn_diagnosis::Diagnosis;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{ErrorCode, Operation, ProducerId, Timestamp, map_of};
use millrace_protocol::messages::metadata_request::{MetadataRequest, MetadataRequestTopic};
use serde_json::{Value, json};

use super::{advice, age, describe_all, open_since, tool};
use crate::api::census;
use crate::api::{Call, long};
use crate::error::Result;
use crate::limits::{MAX_CHECKED_PARTITIONS, MAX_HELD_PARTITIONS, MAX_SHOWN_HOLDS};

/// Where `read_committed` consumers of a partition stop.
#[derive(Clone, Copy)]
struct Stop {
    last_stable: i64,
    /// The offsets from there to the high watermark.
    held: i64,
}

/// What the coordinators say of some producers.
struct Coordinated {
    transactions: BTreeMap<ProducerId, TransactionDescription>,
    /// Why a producer may be missing although a coordinator knows it.
    gap: Option<ClientError>,
}

/// How an open transaction of a partition relates to its coordinator, the worst first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Standing {
    /// The coordinator knows the producer, and plans no marker for the partition.
    Hanging,
    /// No coordinator shows the producer to this person.
    Unlisted,
    /// A coordinator did not answer.
    Unanswered,
    Open,
}

/// The partitions that are held back, each with the transaction that holds it, the oldest first.
pub async fn holds(call: Call) -> Result<Value> {
    let client = &call.client;
    let (topics, visible) = first_topics(&call).await?;
    let topics = topics.iter().map(String::as_str).collect();
    let (mut partitions, readable) = visible_partitions(client, topics).await?;
    let visible = visible.max(partitions.len());
    partitions.truncate(MAX_CHECKED_PARTITIONS);
    let stops = stops(client, &partitions).await;
    let mut held = Vec::from_iter(stops.keys().filter(|key| stops[*key].held > 0).cloned());
    let held_count = held.len();
    held.retain(|(topic, _)| readable.contains(topic));
    let unreadable = held_count - held.len();
    held.sort_by_key(|key| Reverse(stops[key].held));
    let beyond_limit = held.len().saturating_sub(MAX_HELD_PARTITIONS);
    held.truncate(MAX_HELD_PARTITIONS);

    let earlier = holders(client, &held).await?;
    let coordinated = coordinated(client, earlier.values().map(|open| open.producer_id).collect());
    let coordinated = coordinated.await?;
    // A marker may have arrived meanwhile. The coordinator then spoke of a later transaction.
    let mut rows = Vec::from_iter(holders(client, &held).await?);
    rows.retain(|(key, open)| {
        open.first_offset.get() <= stops[key].last_stable
            && earlier.get(key).is_some_and(|before| before.first_offset == open.first_offset)
    });
    rows.sort_by_cached_key(|(key, open)| {
        let began = coordinated.transactions.get(&open.producer_id).and_then(open_since);
        (coordinated.standing(key, open), began.map(Timestamp::get))
    });
    let now = client.host().clock.wall();
    let tool = tool(&call);
    let items = rows.iter().take(MAX_SHOWN_HOLDS).map(|(key, open)| {
        let mut item = coordinated.explain(key, open, now, &tool);
        item["last_stable"] = long(stops[key].last_stable);
        item["held"] = long(stops[key].held);
        item
    });
    Ok(json!({
        "total": rows.len(),
        "items": Value::from_iter(items),
        "unreadable": unreadable,
        "unchecked": visible - stops.len() + beyond_limit,
    }))
}

/// What the transaction of a producer does to each of these partitions.
pub async fn shares_of(
    client: &ClusterClient,
    producer: ProducerId,
    partitions: &[TopicPartition],
) -> Result<Vec<Value>> {
    let topics = partitions.iter().map(|(topic, _)| topic.as_str()).collect();
    let (_, readable) = visible_partitions(client, topics).await?;
    let stops = stops(client, partitions).await;
    let asked = stops.keys().filter(|(topic, _)| readable.contains(topic)).cloned();
    let open = client.open_transactions_in(&Vec::from_iter(asked)).await?;
    let shares = partitions.iter().map(|key @ (topic, partition)| {
        let open = open.get(key);
        let own = open.and_then(|open| open.iter().find(|open| open.producer_id == producer));
        let role = open.map(|open| match own {
            None => "no_records",
            own if own == open.first() => "holds",
            Some(_) => "behind",
        });
        json!({
            "topic": topic,
            "partition": partition,
            "role": role,
            "first_offset": long(own.map(|own| own.first_offset.get())),
            "last_stable": long(stops.get(key).map(|stop| stop.last_stable)),
            "held": long(stops.get(key).map(|stop| stop.held)),
        })
    });
    Ok(shares.collect())
}

impl Coordinated {
    fn standing(&self, partition: &TopicPartition, open: &OpenTransaction) -> Standing {
        match self.transactions.get(&open.producer_id) {
            Some(known) if known.partitions.contains(partition) => Standing::Open,
            Some(_) => Standing::Hanging,
            None if self.gap.is_some() => Standing::Unanswered,
            None => Standing::Unlisted,
        }
    }

    fn explain(
        &self,
        key: &TopicPartition,
        open: &OpenTransaction,
        now: Timestamp,
        tool: &str,
    ) -> Value {
        let described = self.transactions.get(&open.producer_id);
        let diagnosis = match (described, &self.gap) {
            (None, Some(error)) => Diagnosis::unanswered(error),
            _ => Diagnosis::of_open(key, open.first_offset, described, now, tool),
        };
        let (standing, age) = match self.standing(key, open) {
            Standing::Hanging => ("hanging", None),
            Standing::Unlisted => ("unlisted", None),
            Standing::Unanswered => ("unanswered", None),
            Standing::Open => ("open", described.map(|transaction| age(transaction, now))),
        };
        json!({
            "topic": key.0,
            "partition": key.1,
            "producer_id": long(open.producer_id.get()),
            "id": described.map(|transaction| &transaction.id),
            "standing": standing,
            "age": age,
            "advice": advice(diagnosis),
        })
    }
}

/// The topics whose partitions are checked, and how many partitions the person may see in all.
async fn first_topics(call: &Call) -> Result<(Vec<String>, usize)> {
    let mut topics = Vec::new();
    let mut partitions = 0;
    let mut pages = call.client.topic_pages("");
    while let Some(page) = pages.next_page().await? {
        if partitions >= MAX_CHECKED_PARTITIONS {
            return Ok((topics, census::number(&census::counts(call).await?["partitions"])));
        }
        partitions += page.iter().map(|topic| topic.partitions.len()).sum::<usize>();
        topics.extend(page.into_iter().filter_map(|topic| topic.name));
    }
    Ok((topics, partitions))
}

/// The partitions of these topics, and the topics whose producers the person may see.
/// Asking for the others would put a denial in the audit log.
async fn visible_partitions(
    client: &ClusterClient,
    topics: BTreeSet<&str>,
) -> Result<(Vec<TopicPartition>, BTreeSet<String>)> {
    let named = |name: &str| MetadataRequestTopic { name: Some(name.into()), ..Default::default() };
    let request = MetadataRequest {
        topics: Some(topics.into_iter().map(named).collect()),
        allow_auto_topic_creation: false,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let mut partitions = Vec::new();
    let mut readable = BTreeSet::new();
    for topic in client.refresh_by(&request).await?.topics {
        let name = topic.name.unwrap_or_default();
        partitions.extend(topic.partitions.iter().map(|one| (name.clone(), one.partition_index)));
        if topic.topic_authorized_operations & Operation::Read.bit() != 0 {
            readable.insert(name);
        }
    }
    Ok((partitions, readable))
}

/// The stops of the partitions whose leaders answer.
async fn stops(
    client: &ClusterClient,
    partitions: &[TopicPartition],
) -> BTreeMap<TopicPartition, Stop> {
    // The high watermark comes first, so that records that arrive in between do not count as held.
    let ends = client.list_offsets(partitions, LATEST, false).await;
    let answered = Vec::from_iter(ends.keys().cloned());
    let stable = client.list_offsets(&answered, LATEST, true).await;
    let stops = stable.into_iter().filter_map(|(key, (last_stable, _))| {
        let last_stable = last_stable.get();
        let held = (ends.get(&key)?.0.get() - last_stable).max(0);
        Some((key, Stop { last_stable, held }))
    });
    map_of(stops)
}

/// The oldest open transaction of each partition that has one.
async fn holders(
    client: &ClusterClient,
    partitions: &[TopicPartition],
) -> Result<BTreeMap<TopicPartition, OpenTransaction>> {
    let open = client.open_transactions_in(partitions).await?.into_iter();
    Ok(open.filter_map(|(key, open)| Some((key, *open.first()?))).collect())
}

async fn coordinated(
    client: &ClusterClient,
    producers: BTreeSet<ProducerId>,
) -> Result<Coordinated> {
    // An empty filter would select all ids.
    if producers.is_empty() {
        return Ok(Coordinated { transactions: BTreeMap::new(), gap: None });
    }
    let producer_id_filters = producers.into_iter().map(ProducerId::get).collect();
    let filter = TransactionFilter { producer_id_filters, ..Default::default() };
    let (listed, mut complete) = client.list_all_transactions(&filter).await?;
    let ids = Vec::from_iter(listed.iter().map(|(id, (broker, _))| (*broker, id)));
    let described = describe_all(client, ids).await;
    if complete.is_ok() && described.len() < listed.len() {
        let why = "a coordinator has changed or does not answer".to_owned();
        complete = ClientError::check(ErrorCode::NotCoordinator.code(), Some(why));
    }
    let transactions = described.into_values().map(|known| (known.producer_id, known)).collect();
    Ok(Coordinated { transactions, gap: complete.err() })
}
