//! `millrace queue`: a topic, a share group of the same name and its dead-letter topic, as one thing.
//! It uses only Kafka's APIs, and each verb is safe to repeat.

mod create;
mod delete;
mod list;
mod redrive;
mod sent;

use std::collections::{BTreeMap, BTreeSet};

use clap::{Args, Subcommand};
use futures::future::join_all;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{ClientError, ClusterClient, GroupListing, ShareProgress, TopicPartition};
use millrace_command_support::connect::Bootstrap;
use millrace_command_support::failure::{self, Failure};
use millrace_command_support::output::Output;
use millrace_command_support::share_support;
use millrace_command_support::table::Table;
use millrace_model::special_timestamps::{EARLIEST, LATEST};
use millrace_model::{ErrorCode, Offset, set_of};
use serde_json::{Value, json};

use crate::admin::join;
use sent::{Sent, Waiting};

/// The names of the settings of queues.
pub(crate) mod keys {
    pub use millrace_command_support::share_support::DEAD_LETTER_TOPIC;

    pub const COPIES_RECORDS: &str = "errors.deadletterqueue.copy.record.enable";
    pub const TAKES_DEAD_LETTERS: &str = "errors.deadletterqueue.group.enable";
    pub const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
    pub const OFFSET_RESET: &str = "share.auto.offset.reset";
    pub const DELIVERY_LIMIT: &str = "share.delivery.count.limit";
    pub const LOCK_DURATION: &str = "share.record.lock.duration.ms";
    pub const RETRY_DELAY: &str = "millrace.share.retry.delay.ms";
    pub const MAX_RETRY_DELAY: &str = "millrace.share.retry.delay.max.ms";
    pub const REDRIVEN: &str = "millrace.share.redriven";
}

/// The end of the id of the share group whose start offsets say which dead letters were sent back.
pub(crate) const REDRIVE_SUFFIX: &str = ".redrive";

/// `DescribeConfigsResponse.ConfigSource.GROUP_CONFIG`.
const OF_GROUP: i8 = 8;

/// Kafka's default of `errors.deadletterqueue.topic.name.prefix`.
const DEFAULT_PREFIX: &str = "dlq.";

/// Groups that are asked for their topics at the same time.
const GROUPS_AT_ONCE: usize = 16;

/// Create, list, describe or delete queues, or retry their dead letters.
#[derive(Args, Debug)]
pub struct QueueArgs {
    #[command(subcommand)]
    verb: Verb,
    #[command(flatten)]
    output: Output,
}

#[derive(Subcommand, Debug)]
enum Verb {
    /// Create a topic, a share group of the same name, and a dead-letter topic
    Create(create::CreateArgs),
    /// List the queues, with their workers, unfinished records and dead letters
    List(Bootstrap),
    /// Show the workers, the unfinished records and the dead letters of a queue
    Describe(Named),
    /// Send the dead letters of a queue back to the queue, each one once
    Redrive(redrive::RedriveArgs),
    /// Delete a queue with its topic, its dead letters, its groups and its settings
    Delete(delete::DeleteArgs),
}

#[derive(Args, Debug)]
struct Named {
    /// The queue's name, which is also the id of its share group
    #[arg(value_name = "NAME")]
    name: String,
    #[command(flatten)]
    bootstrap: Bootstrap,
}

/// A queue as the cluster has it.
struct Queue {
    cluster: ClusterClient,
    name: String,
    workers: usize,
    progress: BTreeMap<TopicPartition, ShareProgress>,
    /// All settings of the group.
    settings: BTreeMap<String, String>,
}

/// Runs `millrace queue`.
pub async fn run(args: QueueArgs) -> Result<(), Failure> {
    match args.verb {
        Verb::Create(new) => Box::pin(create::create(&new, args.output)).await,
        Verb::List(bootstrap) => Box::pin(list::list(&bootstrap, args.output)).await,
        Verb::Describe(named) => Box::pin(describe(&named, args.output)).await,
        Verb::Redrive(run) => Box::pin(redrive::redrive(&run, args.output)).await,
        Verb::Delete(old) => Box::pin(delete::delete(&old, args.output)).await,
    }
}

/// The failure of a step, which `doing` names as in "cannot ...".
fn cannot(doing: String) -> impl Fn(ClientError) -> Failure {
    move |error| Failure::new(format!("cannot {doing}: {error}"))
}

/// The first offset or the end of each partition of a topic; `timestamp` is that of ListOffsets.
async fn offsets_at(
    cluster: &ClusterClient,
    topic: &str,
    timestamp: i64,
) -> Result<BTreeMap<TopicPartition, Offset>, ClientError> {
    let mut offsets = BTreeMap::new();
    for partition in cluster.fetch_topic(topic, false).await?.partitions {
        let offset = cluster.list_offset(topic, partition.index, timestamp).await?;
        offsets.insert((topic.to_owned(), partition.index), offset);
    }
    Ok(offsets)
}

/// The name that `create` gives the dead-letter topic. A client that may not ask takes the default prefix.
async fn usual_letter_topic(cluster: &ClusterClient, queue: &str) -> String {
    let prefix = share_support::broker_setting(cluster, keys::DEAD_LETTER_PREFIX).await;
    format!(
        "{}{queue}",
        prefix.as_deref().filter(|prefix| !prefix.is_empty()).unwrap_or(DEFAULT_PREFIX)
    )
}

/// The settings that a group has of its own.
async fn own_settings(
    cluster: &ClusterClient,
    group: &str,
) -> Result<BTreeMap<String, String>, ClientError> {
    let entries = cluster.describe_configs(ConfigKind::Group, group).await?;
    let own = entries.into_iter().filter(|entry| entry.config_source == OF_GROUP);
    Ok(own.filter_map(|entry| Some((entry.name, entry.value?))).collect())
}

/// The groups beside those of a queue that read one of `topics`. `if_hidden` says whether a group counts
/// whose offsets this client may not see.
async fn other_readers(
    cluster: &ClusterClient,
    queue: &str,
    topics: &BTreeSet<&str>,
    if_hidden: bool,
) -> BTreeSet<String> {
    let mut groups = cluster.list_groups(&[], &[]).await.unwrap_or_default();
    groups
        .retain(|group| group.id != queue && group.id.strip_suffix(REDRIVE_SUFFIX) != Some(queue));
    let mut readers = BTreeSet::new();
    for groups in groups.chunks(GROUPS_AT_ONCE) {
        let asked = groups.iter().map(async |group| {
            let read = Box::pin(topics_of(cluster, group)).await;
            let reads =
                read.map_or(if_hidden, |read| read.iter().any(|topic| topics.contains(&**topic)));
            reads.then(|| group.id.clone())
        });
        readers.extend(join_all(asked).await.into_iter().flatten());
    }
    readers
}

/// The topics in which a group has offsets, or of which a member has partitions.
async fn topics_of(
    cluster: &ClusterClient,
    group: &GroupListing,
) -> Result<BTreeSet<String>, ClientError> {
    if group.is_share() {
        return Ok(cluster
            .share_progress(&group.id)
            .await?
            .into_keys()
            .map(|(topic, _)| topic)
            .collect());
    }
    let committed = cluster.committed_offsets(&group.id).await?.into_keys().map(|(topic, _)| topic);
    let members =
        cluster.describe_group(&group.id).await.map(|group| group.members).unwrap_or_default();
    Ok(committed
        .chain(members.into_iter().flat_map(|member| member.assignment.into_keys()))
        .collect())
}

impl Queue {
    async fn find(named: &Named) -> Result<Queue, Failure> {
        Queue::read(named.bootstrap.cluster("queue")?, &named.name, true).await
    }

    /// Without `has_group` it reads what is left of a queue whose group is deleted.
    async fn read(cluster: ClusterClient, name: &str, has_group: bool) -> Result<Queue, Failure> {
        let failed = cannot(format!("look up the queue {name}"));
        let mut workers = 0;
        if has_group {
            let group =
                cluster.describe_share_group(name).await.map_err(|error| match error.code() {
                    Some(ErrorCode::GroupIdNotFound) => Failure::new(format!(
                        "there is no queue {name}; `millrace queue list` shows the queues"
                    )),
                    _ => failed(error),
                })?;
            workers = group.described.members.len();
        }
        let progress = cluster.share_progress(name).await.map_err(&failed)?;
        let entries = cluster.describe_configs(ConfigKind::Group, name).await.map_err(&failed)?;
        let settings = entries.into_iter().filter_map(|entry| Some((entry.name, entry.value?)));
        Ok(Queue {
            cluster,
            name: name.to_owned(),
            workers,
            progress,
            settings: settings.collect(),
        })
    }

    /// The value of a setting of the group, unless it is empty.
    fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
    }

    fn topics(&self) -> BTreeSet<&str> {
        set_of(self.progress.keys().map(|(topic, _)| topic.as_str()))
    }

    /// Adds the partitions that no worker has seen yet. The group will read them from their start.
    async fn add_unseen_partitions(&mut self) {
        for topic in Vec::from_iter(self.topics().into_iter().map(str::to_owned)) {
            let Ok(found) = self.cluster.fetch_topic(&topic, false).await else { continue };
            for partition in found.partitions {
                let name = (topic.clone(), partition.index);
                if self.progress.contains_key(&name) {
                    continue;
                }
                let start = self.cluster.list_offset(&topic, partition.index, EARLIEST).await.ok();
                let end = self.cluster.list_offset(&topic, partition.index, LATEST).await.ok();
                let lag = start.zip(end).map(|(start, end)| end.get() - start.get());
                let start = start.unwrap_or(Offset::ZERO);
                let leader_epoch = partition.leader_epoch;
                self.progress.insert(name, ShareProgress { start, leader_epoch, lag });
            }
        }
    }

    /// The number of unfinished records, if the brokers know it.
    fn lag(&self) -> Option<i64> {
        self.progress.values().map(|progress| progress.lag).sum()
    }

    /// The number of dead letters that no redrive has handled. After an error the command fails at its end.
    async fn count_dead_letters(&self) -> Option<i64> {
        let topic = self.setting(keys::DEAD_LETTER_TOPIC)?;
        let counting = async {
            let waiting = self.waiting_letters(topic).await?;
            let all: i64 = waiting.values().map(|range| range.end.get() - range.start.get()).sum();
            Ok::<_, Failure>(all - self.sent_singly(topic, &waiting).await?.count())
        };
        counting.await.map_err(|why| failure::defer(why, || {})).ok()
    }

    /// Those of the `waiting` offsets that `redrive --offset` has sent.
    async fn sent_singly(&self, topic: &str, waiting: &Waiting) -> Result<Sent, Failure> {
        let Some(setting) = self.setting(keys::REDRIVEN) else { return Ok(Sent::default()) };
        Ok(Sent::parse(setting, self.cluster.topic(topic).await?.id.0, waiting))
    }

    /// The offsets of each partition of the dead-letter topic from its bookmark on.
    async fn waiting_letters(&self, topic: &str) -> Result<Waiting, Failure> {
        let failed = cannot(format!("read the dead letters of {} in {topic}", self.name));
        let starts = offsets_at(&self.cluster, topic, EARLIEST).await.map_err(&failed)?;
        let ends = offsets_at(&self.cluster, topic, LATEST).await.map_err(&failed)?;
        let bookmark = format!("{}{REDRIVE_SUFFIX}", self.name);
        let handled = self.cluster.share_progress(&bookmark).await.map_err(&failed)?;
        let waiting = starts.into_iter().filter_map(|(partition, start)| {
            let end = *ends.get(&partition)?;
            let next = handled.get(&partition).map_or(start, |progress| progress.start.max(start));
            Some((partition, next.min(end)..end))
        });
        Ok(waiting.collect())
    }
}

/// A number that may be unknown.
fn shown(count: Option<i64>) -> String {
    count.map_or_else(|| "?".to_owned(), |count| count.to_string())
}

async fn describe(named: &Named, output: Output) -> Result<(), Failure> {
    let mut queue = Queue::find(named).await?;
    Box::pin(queue.add_unseen_partitions()).await;
    let letter_topic = queue.setting(keys::DEAD_LETTER_TOPIC);
    let letters = queue.count_dead_letters().await;
    let lag = queue.lag();
    let number = |key| queue.setting(key).and_then(|text| text.parse::<i64>().ok());
    let letter_line = letter_topic
        .map_or_else(|| "are dropped".to_owned(), |topic| format!("{} in {topic}", shown(letters)));
    let delay = match number(keys::RETRY_DELAY) {
        Some(ms @ 1..) => format!("{ms} ms, doubled with each delivery"),
        _ => "none".to_owned(),
    };
    let mut table = Table::new(&["TOPIC", "PARTITION", "START-OFFSET", "UNFINISHED"]);
    let mut partitions = Vec::new();
    for ((topic, index), ShareProgress { start, lag, .. }) in &queue.progress {
        table.row([topic.clone(), index.to_string(), start.to_string(), shown(*lag)]);
        partitions.push(
            json!({"topic": topic, "partition": index, "startOffset": start.get(), "lag": lag}),
        );
    }
    let text = format!(
        "queue         {}\nworkers       {}\nunfinished    {}\ndead letters  {letter_line}\n\
         limits        {} deliveries, each locked for {} ms\nretry delay   {delay}\n\n{}",
        queue.name,
        queue.workers,
        shown(lag),
        shown(number(keys::DELIVERY_LIMIT)),
        shown(number(keys::LOCK_DURATION)),
        join(table.spaced(&[15, 10, 13]).lines().map(str::trim_end), "\n")
    );
    let document = json!({
        "queue": queue.name,
        "workers": queue.workers,
        "lag": lag,
        "deadLetterTopic": letter_topic,
        "deadLetters": letters,
        "deliveryLimit": number(keys::DELIVERY_LIMIT),
        "lockDurationMs": number(keys::LOCK_DURATION),
        "retryDelayMs": number(keys::RETRY_DELAY).unwrap_or(0),
        "partitions": Value::from(partitions),
    });
    output.print(text, &document);
    Ok(())
}
