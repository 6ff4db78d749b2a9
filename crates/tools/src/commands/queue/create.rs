//! `millrace queue create`. It keeps what exists: records, progress, and the group's own settings
//! that no option names.

use std::collections::BTreeMap;

use clap::Args;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient, NewTopic};
use millrace_command_support::failure::{Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::share_support::{self, DEAD_LETTER_LEVEL};
use millrace_model::ErrorCode;
use millrace_model::special_timestamps::EARLIEST;
use serde_json::json;

use super::{Named, cannot, keys, offsets_at, own_settings, usual_letter_topic};
use crate::commands::topics::parse_configs;

/// `DescribeConfigsResponse.ConfigSource.DYNAMIC_TOPIC_CONFIG`.
const OF_TOPIC: i8 = 1;

/// What a dead letter has more than its record: the broker's headers.
const LETTER_HEADER_BYTES: i64 = 16 << 10;

/// The four delays between five deliveries add up to 375 s, so a record outlasts an outage of five minutes.
const DEFAULT_RETRY_DELAY_MS: u32 = 25_000;

/// The beginnings of the settings with which a dead-letter topic would refuse or drop dead letters.
const ONLY_FOR_JOBS: [&str; 4] =
    ["cleanup.policy", "confluent.", "millrace.schema.", "message.timestamp."];

#[derive(Args, Debug)]
pub(super) struct CreateArgs {
    #[command(flatten)]
    queue: Named,
    /// The number of partitions, if the topic is new; any number of workers can share a partition
    /// [default: the cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// The replication factor of the topic and the dead-letter topic, if they are new [default: the
    /// cluster's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// How many times a record is delivered before it becomes a dead letter [default: the
    /// cluster's, 5]
    #[arg(long, value_name = "N")]
    deliveries: Option<u32>,
    /// How long a worker may take to process all records of one poll [default: the cluster's,
    /// 30000]
    #[arg(long, value_name = "MS")]
    lock_ms: Option<u32>,
    /// How long a record waits after its first failed delivery; the delay doubles with each
    /// further one, and 0 turns it off [default: 25s]
    #[arg(long, value_name = "MS")]
    retry_delay: Option<u32>,
    /// Where the doubling of the delay ends [default: 10m]
    #[arg(long, value_name = "MS")]
    max_retry_delay: Option<u32>,
    /// A setting of the topic and the dead-letter topic, if they are new; may be repeated
    #[arg(long, value_name = "NAME=VALUE")]
    config: Vec<String>,
}

pub(super) async fn create(args: &CreateArgs, output: Output) -> Result<(), Failure> {
    let name = &args.queue.name;
    let cluster = &args.queue.bootstrap.cluster("queue")?;
    let failed = cannot(format!("create the queue {name}"));
    check(cluster, name).await?;
    let settings = Box::pin(group_settings(cluster, args)).await.map_err(&failed)?;
    let letters = settings[keys::DEAD_LETTER_TOPIC].clone();
    let [topic, letter_topic] = new_topics(args, &letters)?;
    is_new_topic(&topic, cluster.validate_topic(&topic).await)?;
    match cluster.validate_topic(&letter_topic).await {
        Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
            return Err(lacks_letter_acl(name, &letters));
        }
        outcome => is_new_topic(&letter_topic, outcome)?,
    };
    let changes = Vec::from_iter(settings.iter().map(|(key, value)| (&**key, Some(&**value))));
    // A broker may refuse the name of a dead-letter topic that does not exist yet.
    let checked =
        Vec::from_iter(changes.iter().copied().filter(|(key, _)| *key != keys::DEAD_LETTER_TOPIC));
    cluster.validate_configs(ConfigKind::Group, name, &checked).await.map_err(&failed)?;
    let is_new = is_new_topic(&topic, cluster.create_topic(&topic).await)?;
    if !is_new_topic(&letter_topic, cluster.create_topic(&letter_topic).await)? {
        let enable = [(keys::TAKES_DEAD_LETTERS, Some("true"))];
        cluster.alter_configs(ConfigKind::Topic, &letters, &enable).await.map_err(&failed)?;
    }
    let raised = Box::pin(keep_as_much(cluster, name, &letters)).await;
    cluster.alter_configs(ConfigKind::Group, name, &changes).await.map_err(&failed)?;
    if settings[keys::OFFSET_RESET].eq_ignore_ascii_case("earliest") {
        begin_group(cluster, name).await?;
    }
    raised.map_err(|error| limits_not_raised(name, &letters, &error))?;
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

/// The topic of the jobs, and the dead-letter topic.
fn new_topics(args: &CreateArgs, letters: &str) -> Result<[NewTopic; 2], Failure> {
    let topic = NewTopic {
        name: args.queue.name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: parse_configs(&args.config)?,
        ..NewTopic::default()
    };
    let mut configs = topic.configs.clone();
    configs.retain(|key, _| !ONLY_FOR_JOBS.iter().any(|prefix| key.starts_with(prefix)));
    configs.insert(keys::TAKES_DEAD_LETTERS.to_owned(), "true".to_owned());
    let letter_topic =
        NewTopic { name: letters.to_owned(), partitions: Some(1), configs, ..topic.clone() };
    Ok([topic, letter_topic])
}

/// The settings that the group has of its own, with those of the options, and the defaults of a queue for the rest.
async fn group_settings(
    cluster: &ClusterClient,
    args: &CreateArgs,
) -> Result<BTreeMap<String, String>, ClientError> {
    let name = &args.queue.name;
    let mut settings = own_settings(cluster, name).await?;
    settings.retain(|_, value| !value.trim().is_empty());
    for (key, number) in [
        (keys::DELIVERY_LIMIT, args.deliveries),
        (keys::LOCK_DURATION, args.lock_ms),
        (keys::RETRY_DELAY, args.retry_delay),
        (keys::MAX_RETRY_DELAY, args.max_retry_delay),
    ] {
        settings.extend(number.map(|number| (key.to_owned(), number.to_string())));
    }
    let mut defaults = vec![
        (keys::DEAD_LETTER_TOPIC, usual_letter_topic(cluster, name).await),
        (keys::COPIES_RECORDS, "true".to_owned()),
        (keys::OFFSET_RESET, "earliest".to_owned()),
    ];
    if cluster.has_finalized_0_6().await? {
        defaults.push((keys::RETRY_DELAY, DEFAULT_RETRY_DELAY_MS.to_string()));
    } else if !settings.contains_key(keys::RETRY_DELAY) {
        eprintln!(
            "WARN: failed records are delivered again at once, because a retry delay needs Millrace \
             0.6.0 with a finalized upgrade; run this command again after the upgrade."
        );
    }
    for (key, value) in defaults {
        settings.entry(key.to_owned()).or_insert(value);
    }
    Ok(settings)
}

/// Brokers demand a prefix for dead-letter topics, so the ACLs for a team's own prefix do not cover them.
fn lacks_letter_acl(queue: &str, letters: &str) -> Failure {
    let team = queue
        .find(['.', '-', '_'])
        .and_then(|end| Some(format!("{}{}", letters.strip_suffix(queue)?, &queue[..=end])));
    let pattern = team.map_or_else(
        || format!("--topic {letters}"),
        |prefix| format!("--topic {prefix} --resource-pattern-type prefixed"),
    );
    Failure::new(format!(
        "nothing was created, because this user may not create the dead-letter topic {letters}. Ask \
         an administrator for this ACL, with your name in place of USER:\n  millrace acls --add \
         --allow-principal User:USER --operation All {pattern}"
    ))
}

/// Refuses what would fail only after the first change.
async fn check(cluster: &ClusterClient, name: &str) -> Result<(), Failure> {
    share_support::check(cluster, DEAD_LETTER_LEVEL).await?;
    let groups = cluster.list_groups(&[], &[]).await?;
    refuse_if(
        groups.iter().any(|group| group.id == name && !group.is_share()),
        format!(
            "the group {name} exists, but is not a share group; delete it, or choose another name"
        ),
    )
}

/// Raises the limits of the dead-letter topic, so that it keeps what the queue's topic keeps. A retention
/// that it has of its own stays, with a warning.
async fn keep_as_much(
    cluster: &ClusterClient,
    queue: &str,
    letters: &str,
) -> Result<(), ClientError> {
    let partitions = cluster.wait_topic_ready(queue, false).await?.partitions.len() as i64;
    let describe =
        |topic| cluster.retry(topic, move || cluster.describe_configs(ConfigKind::Topic, topic));
    let of_queue = describe(queue).await?;
    let mut raised = Vec::new();
    for entry in describe(letters).await? {
        let number = |value: &Option<String>| value.as_ref()?.parse::<i64>().ok();
        let of_queue = of_queue.iter().find(|other| other.name == entry.name);
        let Some((has, needs)) =
            number(&entry.value).zip(of_queue.and_then(|other| number(&other.value)))
        else {
            continue;
        };
        let needs = match &*entry.name {
            "max.message.bytes" => (needs + LETTER_HEADER_BYTES).min(i32::MAX.into()),
            "retention.ms" => needs,
            "retention.bytes" => needs.saturating_mul(partitions).max(-1),
            _ => continue,
        };
        // A negative limit is none.
        if has >= 0 && (needs < 0 || needs > has) {
            let key = entry.name;
            if entry.config_source != OF_TOPIC || key == "max.message.bytes" {
                raised.push((key, needs.to_string()));
            } else {
                eprintln!(
                    "WARN: {letters} has {key}={has}, so it keeps less data than {queue}; to \
                     change that, run `millrace configs --alter --topic {letters} --add-config \
                     {key}={needs}`"
                );
            }
        }
    }
    let changes = Vec::from_iter(raised.iter().map(|(key, value)| (&**key, Some(&**value))));
    if changes.is_empty() {
        Ok(())
    } else {
        cluster.alter_configs(ConfigKind::Topic, letters, &changes).await
    }
}

/// The failure of [`keep_as_much`].
fn limits_not_raised(queue: &str, letters: &str, error: &ClientError) -> Failure {
    let remedy = if error.code() == Some(ErrorCode::TopicAuthorizationFailed) {
        format!("Grant DescribeConfigs on both topics and AlterConfigs on {letters}")
    } else {
        "Fix the cause".to_owned()
    };
    Failure::new(format!(
        "The queue {queue} exists, but may lose dead letters, because max.message.bytes and the \
         retention of {letters} cannot be raised to those of {queue}: {error}\n{remedy}, and run \
         this command again."
    ))
}

/// Whether a topic is new, by the outcome of its creation. One that exists is no failure.
fn is_new_topic(topic: &NewTopic, outcome: Result<(), ClientError>) -> Result<bool, Failure> {
    match outcome {
        Ok(()) => Ok(true),
        Err(error) if error.code() == Some(ErrorCode::TopicAlreadyExists) => Ok(false),
        Err(error) if error.code() == Some(ErrorCode::PolicyViolation) => {
            Err(Failure::new(format!(
                "cannot create the topic {}: {error}\nChoose other values with --partitions, \
             --replication-factor or --config NAME=VALUE.",
                topic.name
            )))
        }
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
