//! `millrace queue create`. It keeps what exists: records, progress, and the group's own settings
//! that no option names.

use std::collections::BTreeMap;

use clap::Args;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClusterClient, NewTopic};
use millrace_model::ErrorCode;
use millrace_model::special_timestamps::EARLIEST;
use serde_json::json;

use super::{Named, cannot, keys, offsets_at};
use crate::admin::refuse_if;
use crate::failure::Failure;
use crate::output::Output;
use crate::share_support::{self, DEAD_LETTER_LEVEL};

/// Kafka's default of `errors.deadletterqueue.topic.name.prefix`.
const DEFAULT_PREFIX: &str = "dlq.";

/// `DescribeConfigsResponse.ConfigSource.GROUP_CONFIG`.
const OF_GROUP: i8 = 8;

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    queue: Named,
    /// The partitions of a new topic; any number of workers can share one [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The replicas of both new topics [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// How often a record is delivered before it is a dead letter [default: the cluster's, 5]
    #[arg(long, value_name = "N")]
    deliveries: Option<u32>,
    /// How long a worker may take for a record [default: the cluster's, 30000]
    #[arg(long, value_name = "MS")]
    lock_ms: Option<u32>,
}

pub(super) async fn create(args: &CreateArgs, output: Output) -> Result<(), Failure> {
    let name = &args.queue.name;
    let cluster = &args.queue.bootstrap.cluster("queue")?;
    let failed = cannot(format!("create the queue {name}"));
    check(cluster, name).await?;
    let entries = cluster.describe_configs(ConfigKind::Group, name).await.map_err(&failed)?;
    let own = entries.into_iter().filter(|entry| entry.config_source == OF_GROUP);
    let mut settings =
        BTreeMap::from_iter(own.filter_map(|entry| Some((entry.name, entry.value?))));
    settings.retain(|_, value| !value.trim().is_empty());
    let letters = format!("{}{name}", prefix(cluster).await);
    let letters = settings.entry(keys::DEAD_LETTER_TOPIC.to_owned()).or_insert(letters).clone();
    settings.entry(keys::COPIES_RECORDS.to_owned()).or_insert_with(|| "true".to_owned());
    settings.entry(keys::OFFSET_RESET.to_owned()).or_insert_with(|| "earliest".to_owned());
    for (key, number) in
        [(keys::DELIVERY_LIMIT, args.deliveries), (keys::LOCK_DURATION, args.lock_ms)]
    {
        settings.extend(number.map(|number| (key.to_owned(), number.to_string())));
    }
    let replication_factor = args.replication_factor;
    let topic = NewTopic { name: name.clone(), replication_factor, ..NewTopic::default() };
    let is_new =
        create_topic(cluster, &NewTopic { partitions: args.partitions, ..topic.clone() }).await?;
    let configs = [(keys::TAKES_DEAD_LETTERS.to_owned(), "true".to_owned())].into();
    let letter_topic = NewTopic { name: letters.clone(), partitions: Some(1), configs, ..topic };
    if !create_topic(cluster, &letter_topic).await? {
        let enable = [(keys::TAKES_DEAD_LETTERS, Some("true"))];
        cluster.alter_configs(ConfigKind::Topic, &letters, &enable).await.map_err(&failed)?;
    }
    let changes = Vec::from_iter(settings.iter().map(|(key, value)| (&**key, Some(&**value))));
    cluster.alter_configs(ConfigKind::Group, name, &changes).await.map_err(&failed)?;
    if settings[keys::OFFSET_RESET].eq_ignore_ascii_case("earliest") {
        begin_group(cluster, name).await?;
    }
    let topic = if is_new { "the new topic" } else { "the existing topic" };
    output.print(
        format!(
            "The queue {name} is ready: the share group {name} reads {topic} {name}, and its dead \
             letters go to {letters}."
        ),
        &json!({"queue": name, "deadLetterTopic": letters, "created": is_new}),
    );
    Ok(())
}

/// Refuses what would fail only after the first change.
async fn check(cluster: &ClusterClient, name: &str) -> Result<(), Failure> {
    share_support::check(cluster, DEAD_LETTER_LEVEL).await?;
    let groups = cluster.list_groups(&[], &[]).await?;
    refuse_if(
        groups.iter().any(|group| group.id == name && !group.is_share()),
        format!(
            "the group {name} exists, and is no share group; delete it, or choose another name"
        ),
    )
}

/// What the names of dead-letter topics must begin with. A client that may not ask takes the default.
async fn prefix(cluster: &ClusterClient) -> String {
    let prefix = share_support::broker_setting(cluster, keys::DEAD_LETTER_PREFIX).await;
    prefix.filter(|prefix| !prefix.is_empty()).unwrap_or_else(|| DEFAULT_PREFIX.to_owned())
}

/// Creates a topic, unless it exists. Returns whether it is new.
async fn create_topic(cluster: &ClusterClient, topic: &NewTopic) -> Result<bool, Failure> {
    match cluster.create_topic(topic).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
        Err(error) => Err(cannot(format!("create the topic {}", topic.name))(error)),
    }
}

/// Gives a group without progress in its topic the log start, so that it exists, and its lag shows
/// before the first worker comes.
async fn begin_group(cluster: &ClusterClient, name: &str) -> Result<(), Failure> {
    let failed = cannot(format!("create the share group {name}"));
    cluster.wait_topic_ready(name, false).await.map_err(&failed)?;
    let starts = cluster.retry(name, || offsets_at(cluster, name, EARLIEST)).await;
    let starts = starts.map_err(&failed)?;
    let progress = cluster.share_progress(name).await.map_err(&failed)?;
    if progress.keys().any(|(topic, _)| topic == name) {
        return Ok(());
    }
    match cluster.alter_share_offsets(name, &starts).await {
        Err(error) if error.code() == Some(ErrorCode::CoordinatorNotAvailable) => {
            Err(Failure::new(format!(
                "cannot create the share group {name}: __share_group_state has no leader; it needs \
                 share.coordinator.state.topic.replication.factor brokers"
            )))
        }
        // Workers that have come meanwhile begin by the group's setting.
        Err(error) if error.code() != Some(ErrorCode::NonEmptyGroup) => Err(failed(error)),
        _ => Ok(()),
    }
}
