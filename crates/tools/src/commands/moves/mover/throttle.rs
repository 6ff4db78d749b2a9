//! The throttle of the moves (KIP-73). Brokers and topics get their earlier settings back.

use std::collections::{BTreeMap, BTreeSet};

use millrace_client::admin::configs::{ConfigEntry, ConfigKind};
use millrace_client::{ClientError, ClusterClient};
use millrace_command_support::failure::Failure;
use millrace_command_support::moves::layout::Move;
use millrace_model::{BrokerId, ErrorCode};

use crate::commands::moves::journal::{Journal, Resource, Throttled};
use crate::commands::reassign_partitions::throttle::{
    FOLLOWER_RATE, FOLLOWER_REPLICAS, LEADER_RATE, LEADER_REPLICAS,
};

/// The values of `ConfigSource` for the own settings of a topic and of a broker.
const OWN_SOURCES: [i8; 2] = [1, 2];

/// Limits the copies of `moves` to `rate` bytes a second on each broker that runs.
pub async fn set(
    cluster: &ClusterClient,
    journal: &mut Journal,
    moves: &[Move],
    rate: u64,
) -> Result<(), Failure> {
    let mut topics: BTreeMap<&String, [Vec<String>; 2]> = BTreeMap::new();
    let mut brokers = BTreeSet::new();
    for planned in moves.iter().filter(|planned| planned.added().next().is_some()) {
        let (topic, index) = &planned.partition;
        let [leaders, followers] = topics.entry(topic).or_default();
        leaders.extend(planned.from.iter().map(|id| format!("{index}:{id}")));
        followers.extend(planned.added().map(|id| format!("{index}:{id}")));
        brokers.extend(planned.from.iter().chain(&planned.to).copied());
    }
    let brokers = &brokers & &cluster.node_ids().await?;
    let rates = brokers
        .iter()
        .map(|id| (Resource::Broker(id.get()), [rate; 2].map(|rate| Some(rate.to_string()))));
    let lists = topics.into_iter().map(|(name, lists)| {
        (Resource::Topic(name.clone()), lists.map(|list| Some(list.join(","))))
    });
    let mut wanted = Vec::from_iter(rates.chain(lists));
    wanted.retain(|(resource, _)| {
        journal.notes.throttled.iter().all(|noted| noted.resource != *resource)
    });
    let names = Vec::from_iter(wanted.iter().filter_map(|(resource, _)| topic_of(resource)));
    let mut described = Box::pin(cluster.try_describe_topic_configs(&names)).await;
    for (resource, _) in &wanted {
        let before = match topic_of(resource).and_then(|name| described.remove(name)) {
            Some(entries) => own_values(resource, &entries),
            None => read(cluster, resource).await?,
        };
        journal.notes.throttled.push(Throttled { resource: resource.clone(), before });
    }
    journal.save()?;
    let all = Vec::from_iter(wanted.iter().map(|(resource, values)| (resource, values)));
    let written = write_topics(cluster, &all).await;
    for (resource, values) in wanted.iter().filter(|(resource, _)| !is_among(resource, &written)) {
        write(cluster, resource, values).await?;
    }
    Ok(())
}

/// Restores the settings of the resources that `is_done` accepts. The journal keeps those that fail.
pub async fn clear(
    cluster: &ClusterClient,
    journal: &mut Journal,
    is_done: fn(&Resource) -> bool,
) -> Result<(), ClientError> {
    let throttled = &mut journal.notes.throttled;
    let done = throttled.iter().filter(|noted| is_done(&noted.resource));
    let done = Vec::from_iter(done.map(|noted| (&noted.resource, &noted.before)));
    let written = write_topics(cluster, &done).await;
    throttled.retain(|noted| !is_among(&noted.resource, &written));
    while let Some(place) = throttled.iter().position(|noted| is_done(&noted.resource)) {
        let Throttled { resource, before } = &throttled[place];
        // A command without the right to set the throttle has not set it.
        if let Err(error) = write(cluster, resource, before).await
            && (error.is_retriable() || read(cluster, resource).await? != *before)
        {
            return Err(error);
        }
        throttled.remove(place);
    }
    Ok(())
}

fn keys(resource: &Resource) -> [&'static str; 2] {
    match resource {
        Resource::Broker(_) => [LEADER_RATE, FOLLOWER_RATE],
        Resource::Topic(_) => [LEADER_REPLICAS, FOLLOWER_REPLICAS],
    }
}

async fn read(
    cluster: &ClusterClient,
    resource: &Resource,
) -> Result<[Option<String>; 2], ClientError> {
    let (kind, name) = match resource {
        Resource::Broker(id) => (ConfigKind::Broker, id.to_string()),
        Resource::Topic(name) => (ConfigKind::Topic, name.clone()),
    };
    let entries = cluster.describe_configs(kind, &name).await.or_else(ignore_gone)?;
    Ok(own_values(resource, &entries))
}

fn own_values(resource: &Resource, entries: &[ConfigEntry]) -> [Option<String>; 2] {
    let own = || entries.iter().filter(|entry| OWN_SOURCES.contains(&entry.config_source));
    keys(resource).map(|key| own().find(|entry| entry.name == key)?.value.clone())
}

fn topic_of(resource: &Resource) -> Option<&str> {
    match resource {
        Resource::Broker(_) => None,
        Resource::Topic(name) => Some(name),
    }
}

fn is_among(resource: &Resource, topics: &BTreeSet<String>) -> bool {
    topic_of(resource).is_some_and(|name| topics.contains(name))
}

fn changes<'a>(
    resource: &Resource,
    values: &'a [Option<String>; 2],
) -> Vec<(&'a str, Option<&'a str>)> {
    keys(resource).into_iter().zip(values.iter().map(Option::as_deref)).collect()
}

/// Writes the settings of the topics among `resources` in one request. Returns the topics for which
/// that succeeded.
async fn write_topics(
    cluster: &ClusterClient,
    resources: &[(&Resource, &[Option<String>; 2])],
) -> BTreeSet<String> {
    let topics = resources
        .iter()
        .filter_map(|(resource, values)| Some((topic_of(resource)?, changes(resource, values))));
    let topics = Vec::from_iter(topics);
    Box::pin(cluster.try_alter_topic_configs(&topics)).await
}

async fn write(
    cluster: &ClusterClient,
    resource: &Resource,
    values: &[Option<String>; 2],
) -> Result<(), ClientError> {
    let changes = changes(resource, values);
    let written = match resource {
        Resource::Broker(id) => cluster.alter_broker(BrokerId(*id), &changes).await,
        Resource::Topic(name) => cluster.alter_configs(ConfigKind::Topic, name, &changes).await,
    };
    written.or_else(ignore_gone)
}

/// Treats a missing topic or broker as success: topics may be deleted and brokers unregistered at
/// any time.
pub fn ignore_gone<T: Default>(error: ClientError) -> Result<T, ClientError> {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::BrokerIdNotRegistered) => {
            Ok(T::default())
        }
        _ => Err(error),
    }
}
