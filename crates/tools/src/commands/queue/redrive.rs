//! `millrace queue redrive`: writes dead letters back to the partitions that they came from.
//!
//! It reads the dead-letter topic up to the end that it had at the start, so a record that fails
//! again waits for the next run. The start offsets of the share group `NAME.redrive` are its bookmark,
//! since these never expire. The bookmark moves after the records are committed, so a run that is
//! cut short may send some of them twice. The group has no members: deliveries to a member would be
//! counted, and a dead letter would be lost after a few failed runs.
//!
//! The bookmark passes a dead letter that is not sent only if no later run could send it. At any
//! other obstacle the run ends, with the bookmark on that letter.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::join_all;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{
    ClientError, Consumer, ConsumerOptions, ConsumerRecord, Producer, ProducerOptions,
    ProducerRecord, StartPosition, TopicPartition,
};
use millrace_model::{ErrorCode, Offset};
use millrace_protocol::compression::Compression;
use serde_json::json;

use super::{Named, Queue, REDRIVE_SUFFIX, cannot, keys};
use crate::admin::{join, partition_name, refuse_if};
use crate::failure::{self, Failure};
use crate::output::Output;
use crate::progress::Progress;

/// The start of the names of the headers that a broker adds to a dead letter.
const HEADER_PREFIX: &str = "__dlq.errors.";

/// Groups that are asked for their topics at the same time.
const GROUPS_AT_ONCE: usize = 16;

/// Kafka's default of `max.message.bytes`, for a client that may not read a topic's settings.
const DEFAULT_MAX_BATCH_BYTES: usize = 1_048_588;

/// How far a producer's clock may be ahead of the broker's that stamps a dead letter.
const MAX_CLOCK_SKEW_MS: i64 = 1000;

/// A dead letter that cannot be sent until the operator has changed something.
struct Obstacle {
    offset: Offset,
    why: Failure,
}

/// Where a dead letter came from.
#[derive(Debug, PartialEq, Eq)]
struct Source {
    group: String,
    partition: TopicPartition,
    offset: Offset,
}

struct Redrive<'a> {
    queue: &'a Queue,
    producer: Producer,
    /// The smallest `max.message.bytes` of the queue's topics.
    max_batch_bytes: usize,
    is_dry_run: bool,
    sent: u64,
    progress: Progress,
}

pub(super) async fn redrive(
    named: &Named,
    is_dry_run: bool,
    output: Output,
) -> Result<(), Failure> {
    let queue = &Queue::find(named).await?;
    let name = &queue.name;
    let topic = queue.setting(keys::DEAD_LETTER_TOPIC).ok_or_else(|| {
        Failure::new(format!(
            "the queue {name} keeps no dead letters; `millrace queue create` changes that"
        ))
    })?;
    let mut waiting = queue.waiting_letters(topic).await?;
    waiting.retain(|_, offsets| !offsets.is_empty());
    if !waiting.is_empty() {
        warn_of_other_groups(queue).await;
    }
    let total =
        waiting.values().map(|offsets| offsets.end.get().abs_diff(offsets.start.get())).sum();
    let max_batch_bytes = max_batch_bytes(queue).await;
    let mut options = ProducerOptions::default();
    options.batch_bytes = options.batch_bytes.min(max_batch_bytes / 2);
    let mut run = Redrive {
        queue,
        producer: Producer::new(&queue.cluster, options),
        max_batch_bytes,
        is_dry_run,
        sent: 0,
        progress: Progress::new("dead letters read", Some(total)),
    };
    for (partition, offsets) in waiting {
        Box::pin(run.drain(&partition, offsets)).await?;
    }
    let sent = run.sent;
    drop(run);
    let verb = if is_dry_run { "Would send" } else { "Sent" };
    output.print(
        format!("{verb} {sent} dead letter(s) from {topic} back to the queue {name}."),
        &json!({"queue": name, "sent": sent, "dryRun": is_dry_run}),
    );
    Ok(())
}

/// The largest batch that all topics of the queue take.
async fn max_batch_bytes(queue: &Queue) -> usize {
    let mut limits = Vec::new();
    for topic in queue.topics() {
        let entries = queue.cluster.describe_configs(ConfigKind::Topic, topic).await;
        let entry = entries.into_iter().flatten().find(|entry| entry.name == "max.message.bytes");
        let limit = entry.and_then(|entry| entry.value?.parse::<usize>().ok());
        limits.push(limit.unwrap_or(DEFAULT_MAX_BATCH_BYTES));
    }
    limits.into_iter().min().unwrap_or(DEFAULT_MAX_BATCH_BYTES)
}

/// The bytes of a record's key, value and headers.
fn content_bytes(record: &ProducerRecord) -> usize {
    let names = record.headers.iter().map(|(name, _)| name.len());
    let values = record.headers.iter().map(|(_, value)| value).chain([&record.key, &record.value]);
    names.chain(values.flatten().map(|bytes| bytes.len())).sum()
}

/// Refuses a record that was made after the dead letter that names its place. A dead letter has no
/// topic id, so only the times tell that the topic was created again. They prove nothing if a
/// producer's clock is wrong, so the operator decides whether the letter is left out.
fn check_age(original: &ConsumerRecord, letter: &ConsumerRecord) -> Result<(), Failure> {
    let ConsumerRecord { topic, partition, offset, timestamp, .. } = original;
    refuse_if(
        timestamp.get().saturating_sub(letter.timestamp.get()) > MAX_CLOCK_SKEW_MS,
        format!(
            "it has no copy, and the record at offset {offset} of {topic}-{partition} is younger \
             than it, so the topic was created again or a producer's clock is ahead; if that is the \
             right record, send it yourself"
        ),
    )
}

/// Names the other groups that read the queue's topics, as far as this client may see them.
async fn warn_of_other_groups(queue: &Queue) {
    let cluster = &queue.cluster;
    let topics = &queue.topics();
    let mut groups = cluster.list_groups(&[], &[]).await.unwrap_or_default();
    groups.retain(|group| group.id != queue.name);
    let mut readers = BTreeSet::new();
    for groups in groups.chunks(GROUPS_AT_ONCE) {
        let asked = groups.iter().map(async |group| {
            let partitions: Vec<TopicPartition> = if group.is_share() {
                cluster.share_progress(&group.id).await.ok()?.into_keys().collect()
            } else {
                cluster.committed_offsets(&group.id).await.ok()?.into_keys().collect()
            };
            partitions.iter().any(|(topic, _)| topics.contains(&**topic)).then_some(&group.id)
        });
        readers.extend(join_all(asked).await.into_iter().flatten());
    }
    if !readers.is_empty() {
        eprintln!("WARN: these groups get the records a second time too: {}", join(readers, ", "));
    }
}

impl Redrive<'_> {
    /// Sends back the dead letters at these offsets, and moves the bookmark behind them.
    async fn drain(
        &mut self,
        partition: &TopicPartition,
        offsets: Range<Offset>,
    ) -> Result<(), Failure> {
        let cluster = &self.queue.cluster;
        let (topic, index) = partition;
        let failed = cannot(format!("read the dead letters of {}", partition_name(partition)));
        let out_of_range = Some(StartPosition::Earliest);
        let mut consumer =
            Consumer::new(cluster, ConsumerOptions { out_of_range, ..ConsumerOptions::default() });
        let start = StartPosition::At(offsets.start);
        let mut next = consumer.assign(topic, *index, start).await.map_err(&failed)?;
        let bookmark = format!("{}{REDRIVE_SUFFIX}", self.queue.name);
        while next < offsets.end {
            let mut letters = consumer.poll().await.map_err(&failed)?;
            letters.retain(|letter| offsets.contains(&letter.offset));
            let obstacle = Box::pin(self.send_back(letters)).await?;
            let position = match &obstacle {
                Some(obstacle) => obstacle.offset,
                None => consumer.position(topic, *index).map_or(next, |(position, _)| position),
            };
            let handled = position.clamp(next, offsets.end);
            if handled > next && !self.is_dry_run {
                let moved = BTreeMap::from([(partition.clone(), handled)]);
                let noted = cluster.alter_share_offsets(&bookmark, &moved).await;
                noted
                    .map_err(cannot(format!("note the progress in the share group {bookmark}")))?;
            }
            if let Some(Obstacle { offset, why }) = obstacle {
                return Err(Failure::new(format!(
                    "stopped at offset {offset} of {topic}-{index}, after {} dead letter(s): {}\n\
                     The next run begins there. To leave that dead letter out, run `millrace \
                     share-groups reset-offsets {bookmark} --topic {topic}:{index} --to-offset {} \
                     --execute`.",
                    self.sent,
                    why.message,
                    offset.get() + 1
                )));
            }
            self.progress.advance(handled.get().abs_diff(next.get()));
            next = handled;
        }
        Ok(())
    }

    /// Writes the records of dead letters up to the first obstacle, and waits until all are committed.
    async fn send_back(
        &mut self,
        letters: Vec<ConsumerRecord>,
    ) -> Result<Option<Obstacle>, Failure> {
        let mut outcomes = Vec::new();
        let mut obstacle = None;
        for letter in letters {
            let offset = letter.offset;
            let sent = match Box::pin(self.record_of(letter)).await {
                Ok(None) => continue,
                Ok(Some(_)) if self.is_dry_run => Ok(()),
                Ok(Some((topic, record))) if content_bytes(&record) > self.max_batch_bytes / 2 => {
                    Box::pin(self.send_large(&topic, record)).await
                }
                Ok(Some((topic, record))) => {
                    outcomes.push((self.producer.send(&topic, record).await?, topic));
                    Ok(())
                }
                Err(why) => Err(why),
            };
            if let Err(why) = sent {
                obstacle = Some(Obstacle { offset, why });
                break;
            }
            self.sent += 1;
        }
        for (outcome, topic) in outcomes {
            let why = match outcome.await {
                Ok(Ok(_)) => continue,
                Ok(Err(error)) => error.to_string(),
                Err(ended) => ended.to_string(),
            };
            return Err(Failure::new(format!(
                "cannot write to {topic}: {why}; another run goes on, and may send some records twice"
            )));
        }
        Ok(obstacle)
    }

    /// Writes a record that its topic may take only compressed, as its first producer sent it. Gzip
    /// comes before Zstandard, because every client reads it.
    async fn send_large(&self, topic: &str, record: ProducerRecord) -> Result<(), Failure> {
        self.producer.flush().await;
        let bytes = content_bytes(&record);
        let plain = (bytes <= self.max_batch_bytes).then_some(Compression::None);
        for compression in plain.into_iter().chain([Compression::Gzip, Compression::Zstd]) {
            // After a refusal, an idempotent producer writes nothing more to the partition.
            let options = ProducerOptions { compression, ..ProducerOptions::default() };
            let producer = Producer::new(&self.queue.cluster, options);
            match Box::pin(producer.send_and_wait(topic, record.clone())).await {
                Ok(_) => return Ok(()),
                Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) => {}
                Err(error) => {
                    return Err(Failure::new(format!("cannot write to {topic}: {error}")));
                }
            }
        }
        Err(Failure::new(format!(
            "its record of {bytes} bytes is too large for {topic}; raise max.message.bytes there"
        )))
    }

    /// The record that a dead letter of this queue stands for, and its topic.
    async fn record_of(
        &self,
        mut letter: ConsumerRecord,
    ) -> Result<Option<(String, ProducerRecord)>, Failure> {
        let place = format!("{}-{} at offset {}", letter.topic, letter.partition, letter.offset);
        let skipped = |why: &str| {
            failure::defer(format!("skipped the record of {place}: {why}"), || {});
            Ok(None)
        };
        let Some(source) = Source::named_by(&letter) else {
            return skipped("it is no dead letter");
        };
        if source.group != self.queue.name {
            return Ok(None);
        }
        if !self.queue.progress.contains_key(&source.partition) {
            return match self.exists(&source.partition).await? {
                false => skipped("its partition does not exist any more"),
                true => Err(Failure::new(format!(
                    "the queue does not read {} now; start a worker of that topic",
                    partition_name(&source.partition)
                ))),
            };
        }
        letter.headers.retain(|(name, _)| !name.starts_with(HEADER_PREFIX));
        if letter.key.is_none() && letter.value.is_none() && letter.headers.is_empty() {
            let failed = cannot(format!("read the original of {place}"));
            match self.original(&source).await.map_err(failed)? {
                Some(original) => {
                    check_age(&original, &letter)?;
                    letter = original;
                }
                None => return skipped("it has no copy, and its original is deleted"),
            }
        }
        let ConsumerRecord { key, value, headers, .. } = letter;
        let (topic, index) = source.partition;
        let record =
            ProducerRecord { partition: Some(index), key, value, headers, timestamp: None };
        Ok(Some((topic, record)))
    }

    /// Whether the cluster has a partition. It fails for a topic that this client may not describe.
    async fn exists(&self, (topic, index): &TopicPartition) -> Result<bool, Failure> {
        match self.queue.cluster.fetch_topic(topic, false).await {
            Ok(found) => Ok(found.partition(*index).is_some()),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => Ok(false),
            Err(error) => Err(cannot(format!("look up the topic {topic}"))(error)),
        }
    }

    /// The record of a dead letter without a copy, if its log still has it.
    async fn original(&self, source: &Source) -> Result<Option<ConsumerRecord>, ClientError> {
        let (topic, index) = &source.partition;
        let options = ConsumerOptions { max_partition_bytes: 1, ..ConsumerOptions::default() };
        let mut consumer = Consumer::new(&self.queue.cluster, options);
        consumer.assign(topic, *index, StartPosition::At(source.offset)).await?;
        loop {
            match consumer.next().await {
                Ok(Some(found)) => {
                    return Ok(Some(found).filter(|found| found.offset == source.offset));
                }
                Err(error) if error.code() == Some(ErrorCode::OffsetOutOfRange) => return Ok(None),
                Err(error) => return Err(error),
                Ok(None) => {}
            }
            let is_passed = |(next, end): (Offset, Offset)| next > source.offset || end == next;
            if consumer.position(topic, *index).is_none_or(is_passed) {
                return Ok(None);
            }
        }
    }
}

impl Source {
    /// Reads the headers of a dead letter. The broker's come after those of the original.
    fn named_by(letter: &ConsumerRecord) -> Option<Source> {
        let header = |wanted: &str| {
            let mut headers = letter.headers.iter();
            let found = headers.rfind(|(name, _)| name.strip_prefix(HEADER_PREFIX) == Some(wanted));
            str::from_utf8(found?.1.as_ref()?).ok()
        };
        Some(Source {
            group: header("group")?.to_owned(),
            partition: (header("topic")?.to_owned(), header("partition")?.parse().ok()?),
            offset: Offset(header("offset")?.parse().ok()?),
        })
    }
}
