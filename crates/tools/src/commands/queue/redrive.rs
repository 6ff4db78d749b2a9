//! `millrace queue redrive`: writes dead letters back to the partitions that they came from.
//!
//! It reads the dead-letter topic up to the end that it had at the start, so a record that fails
//! again waits for the next run. The start offsets of the share group `NAME.redrive` are its bookmark,
//! since these never expire. The group has no members: deliveries to a member would be counted, and a
//! dead letter would be lost after a few failed runs.
//!
//! The bookmark moves after the records are committed. So a run may meet letters that a run before or
//! beside it has sent. Every run writes a letter as the same batch of the same idempotent producer, and
//! brokers drop the second one. That needs no lock, and no right beyond Write.
//!
//! The bookmark passes a dead letter that is not sent only if no later run could send it. At any
//! other obstacle the run ends, with the bookmark on that letter.

use std::collections::BTreeMap;
use std::ops::Range;

use clap::Args;
use futures::future::join_all;
use millrace_client::admin::configs::ConfigKind;
use millrace_client::{
    ClientError, Consumer, ConsumerOptions, ConsumerRecord, OnceRecord, ProducerRecord,
    StartPosition, TopicPartition,
};
use millrace_command_support::failure::{self, Failure, refuse_if};
use millrace_command_support::output::Output;
use millrace_command_support::progress::Progress;
use millrace_model::special_timestamps::LATEST;
use millrace_model::{ErrorCode, Offset, ProducerEpoch, ProducerId, Uuid};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::key_fingerprint;
use serde_json::json;

use super::sent::{Letters, Sent, Waiting, parse_letters};
use super::{Named, Queue, REDRIVE_SUFFIX, cannot, keys, other_readers};
use crate::admin::{join, partition_name};

/// The start of the names of the headers that a broker adds to a dead letter.
const HEADER_PREFIX: &str = "__dlq.errors.";

/// Letters that are on their way at once, each by a producer of its own. Other versions must derive the same
/// producers, so this never changes.
const LANES: i64 = 64;

/// The bookmark moves after so many letters.
const LETTERS_AT_ONCE: usize = 512;

/// The producer ids of letters begin here, far above those that brokers give out.
const FIRST_PRODUCER_ID: i64 = 1 << 61;

/// Kafka's default of `max.message.bytes`, for a client that may not read a topic's settings.
const DEFAULT_MAX_BATCH_BYTES: usize = 1_048_588;

/// How far a producer's clock may be ahead of the broker's that stamps a dead letter.
const MAX_CLOCK_SKEW_MS: i64 = 1000;

#[derive(Args, Debug)]
pub(super) struct RedriveArgs {
    #[command(flatten)]
    queue: Named,
    /// Also allow sending dead letters back to this topic. By default, only the topic with the
    /// queue's name is allowed
    #[arg(long = "topic", value_name = "TOPIC")]
    topics: Vec<String>,
    /// Send the dead letters at these offsets, which an earlier redrive has already passed, instead
    /// of the waiting ones
    #[arg(long, value_name = "[PARTITION:]FIRST[-LAST]", value_parser = parse_letters)]
    again: Option<Letters>,
    /// Send only the waiting dead letters at these offsets; the others go on waiting
    #[arg(long, value_name = "[PARTITION:]FIRST[-LAST]", value_parser = parse_letters, conflicts_with = "again")]
    offset: Option<Letters>,
    /// Only count the dead letters, without sending them
    #[arg(long)]
    dry_run: bool,
}

impl RedriveArgs {
    /// The letters that an option selects. Such a run leaves the bookmark alone.
    fn chosen(&self) -> Option<&Letters> {
        self.again.as_ref().or(self.offset.as_ref())
    }
}

/// A dead letter that cannot be sent until the operator has changed something.
struct Obstacle {
    offset: Offset,
    why: Failure,
    /// Whether the cause is the state of the cluster, and not the letter.
    may_pass: bool,
}

/// Where a dead letter came from.
#[derive(Debug, PartialEq, Eq)]
struct Source {
    group: String,
    partition: TopicPartition,
    offset: Offset,
}

struct Redrive<'a> {
    args: &'a RedriveArgs,
    queue: &'a Queue,
    /// The id of the dead-letter topic.
    letter_topic: Uuid,
    /// The smallest `max.message.bytes` of the queue's topics.
    max_batch_bytes: usize,
    /// Where each partition ended before this run wrote to it.
    ends: BTreeMap<TopicPartition, Offset>,
    /// The letters that this run has sent, by topic.
    sent: BTreeMap<String, u64>,
    sent_before: u64,
    /// The waiting letters that a run with `--offset` has sent.
    sent_singly: Sent,
    progress: Progress,
}

pub(super) async fn redrive(args: &RedriveArgs, output: Output) -> Result<(), Failure> {
    let queue = &Queue::find(&args.queue).await?;
    let Queue { cluster, name, .. } = queue;
    let topic = queue.setting(keys::DEAD_LETTER_TOPIC).ok_or_else(|| {
        Failure::new(format!(
            "the queue {name} has no dead-letter topic; `millrace queue create` adds one"
        ))
    })?;
    let all = queue.waiting_letters(topic).await?;
    let sent_singly = queue.sent_singly(topic, &all).await?;
    let mut waiting = select(args, topic, all, &sent_singly)?;
    waiting.retain(|_, offsets| !offsets.is_empty());
    if !waiting.is_empty() {
        let readers = other_readers(cluster, name, &queue.topics(), false).await;
        if !readers.is_empty() {
            eprintln!(
                "WARN: these groups also receive the records a second time: {}",
                join(readers, ", ")
            );
        }
    }
    let total =
        waiting.values().map(|offsets| offsets.end.get().abs_diff(offsets.start.get())).sum();
    let mut run = Redrive {
        args,
        queue,
        letter_topic: cluster.topic(topic).await?.id.0,
        max_batch_bytes: max_batch_bytes(queue).await,
        ends: BTreeMap::new(),
        sent: BTreeMap::new(),
        sent_before: 0,
        sent_singly,
        progress: Progress::new("dead letters read", Some(total)),
    };
    for (partition, offsets) in waiting {
        Box::pin(run.drain(&partition, offsets)).await?;
    }
    let Redrive { sent: topics, sent_before, progress, .. } = run;
    drop(progress);
    let sent: u64 = topics.values().sum();
    let verb = if args.dry_run { "Would send" } else { "Sent" };
    let mut text = format!("{verb} {sent} dead letter(s) from {topic} back to the queue {name}.");
    text.extend(topics.iter().map(|(topic, count)| format!("\n{count} to the topic {topic}")));
    if sent_before > 0 {
        let options =
            if args.again.is_some() { "another range of offsets" } else { "their offsets" };
        text += &format!(
            "\n{sent_before} left out, because another run has already sent or skipped them; to \
             send them again, use --again with {options}"
        );
    }
    output.print(
        text,
        &json!({"queue": name, "sent": sent, "topics": topics, "sentBefore": sent_before, "dryRun": args.dry_run}),
    );
    Ok(())
}

/// The offsets that the options select, given those that are `waiting`.
fn select(
    args: &RedriveArgs,
    topic: &str,
    waiting: Waiting,
    sent_singly: &Sent,
) -> Result<Waiting, Failure> {
    let Some(Letters { partition: index, offsets }) = args.chosen() else { return Ok(waiting) };
    let partition = (topic.to_owned(), *index);
    let name = partition_name(&partition);
    let missing =
        || Failure::new(format!("the dead-letter topic {topic} has no partition {index}"));
    let Range { start: bookmark, end } = waiting.get(&partition).cloned().ok_or_else(missing)?;
    if args.again.is_some() {
        let mut later = (offsets.start.max(bookmark).get()..offsets.end.get()).map(Offset);
        refuse_if(
            !later.all(|offset| sent_singly.contains(*index, offset)),
            format!(
                "--again accepts only dead letters that were sent before, but those of {name} from offset \
                 {bookmark} on still wait; to send these, use --offset or no option"
            ),
        )?;
    } else {
        refuse_if(offsets.end > end, format!("{name} has only offsets below {end}"))?;
        refuse_if(
            offsets.start < bookmark,
            format!(
                "the dead letters of {name} below offset {bookmark} do not wait any more; to send \
                 them again, use --again"
            ),
        )?;
    }
    Ok([(partition, offsets.clone())].into())
}

/// The producer and epoch of a letter. Its leader epoch tells it from one that a cut log had in its place.
/// Each range of `--again`, and each letter of `--offset`, has producers of its own, so that such a run can be repeated too.
fn producer_of(
    topic: Uuid,
    args: &RedriveArgs,
    letter: &ConsumerRecord,
) -> (ProducerId, ProducerEpoch) {
    let epochs = i64::from(i16::MAX);
    let turn = letter.offset.get() / LANES;
    let lane = letter.offset.get() % LANES;
    let (from, to) = match (&args.again, &args.offset) {
        (Some(again), _) => (again.offsets.start.get(), again.offsets.end.get()),
        (None, Some(_)) => (-1, letter.offset.get()),
        (None, None) => (0, 0),
    };
    let name =
        [from, to, letter.partition.into(), letter.leader_epoch.get().into(), lane, turn / epochs];
    let hash = key_fingerprint(topic, name.map(i64::to_be_bytes).as_flattened());
    (ProducerId(FIRST_PRODUCER_ID + (hash >> 3) as i64), ProducerEpoch((turn % epochs) as i16))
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
            "the dead letter has no copy of its record, and the record at offset {offset} of \
             {topic}-{partition} is newer than the dead letter, so the topic was recreated or a \
             producer's clock is ahead; if that is the right record, send it yourself"
        ),
    )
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
        // A run that may not move the bookmark sends nothing.
        self.move_bookmark(partition, next).await?;
        while next < offsets.end {
            let mut letters = consumer.poll_up_to(LETTERS_AT_ONCE).await.map_err(&failed)?;
            letters.retain(|letter| offsets.contains(&letter.offset));
            if self.args.again.is_none() {
                let is_sent =
                    |one: &mut ConsumerRecord| self.sent_singly.contains(*index, one.offset);
                self.sent_before += letters.extract_if(.., is_sent).count() as u64;
            }
            let obstacle = Box::pin(self.send_back(letters)).await.err();
            let position = match &obstacle {
                Some(obstacle) => obstacle.offset,
                None => consumer.next_to_return(topic, *index).unwrap_or(next),
            };
            let handled = position.clamp(next, offsets.end);
            if handled > next {
                self.move_bookmark(partition, handled).await?;
            }
            if let Some(Obstacle { offset, why, may_pass }) = obstacle {
                refuse_if(
                    may_pass || self.args.chosen().is_some(),
                    format!(
                        "stopped at offset {offset} of {topic}-{index}: {}\nRun the same command \
                         again to continue from there.",
                        why.message
                    ),
                )?;
                return Err(Failure::new(format!(
                    "stopped at offset {offset} of {topic}-{index}, after {} dead letter(s): \
                     {}\nThe next run starts at that offset. To skip that dead letter, run \
                     `millrace share-groups reset-offsets {}{REDRIVE_SUFFIX} --topic \
                     {topic}:{index} --to-offset {} --execute`.",
                    self.sent.values().sum::<u64>(),
                    why.message,
                    self.queue.name,
                    offset.get() + 1
                )));
            }
            self.progress.advance(handled.get().abs_diff(next.get()));
            next = handled;
        }
        Ok(())
    }

    /// Moves the bookmark to `next`, unless another run has moved it further. A run with `--offset` notes its letters
    /// before `next` instead.
    async fn move_bookmark(
        &mut self,
        partition: &TopicPartition,
        next: Offset,
    ) -> Result<(), Failure> {
        if self.args.dry_run || self.args.again.is_some() {
            return Ok(());
        }
        if let Some(Letters { partition, offsets }) = self.args.offset.clone() {
            self.sent_singly.add(Letters { partition, offsets: offsets.start..next });
            let Queue { cluster, name, .. } = self.queue;
            let text = self.sent_singly.text(self.letter_topic);
            let change = [(keys::REDRIVEN, Some(text.as_str()))];
            let noted = cluster.alter_configs(ConfigKind::Group, name, &change).await;
            return noted.map_err(cannot(format!(
                "note the sent letters in the settings of the group {name}"
            )));
        }
        let cluster = &self.queue.cluster;
        let bookmark = format!("{}{REDRIVE_SUFFIX}", self.queue.name);
        let failed = cannot(format!("save the progress in the share group {bookmark}"));
        let present = cluster.share_progress(&bookmark).await.map_err(&failed)?;
        if present.get(partition).is_some_and(|present| present.start > next) {
            return Ok(());
        }
        cluster
            .alter_share_offsets(&bookmark, &[(partition.clone(), next)].into())
            .await
            .map_err(failed)
    }

    /// Writes the records of dead letters up to the first obstacle, and waits until all are committed.
    async fn send_back(&mut self, letters: Vec<ConsumerRecord>) -> Result<(), Obstacle> {
        let mut round: Vec<(Offset, OnceRecord)> = Vec::new();
        for letter in letters {
            let offset = letter.offset;
            let (producer_id, epoch) = producer_of(self.letter_topic, self.args, &letter);
            let (topic, record) = match Box::pin(self.record_of(letter)).await {
                Ok(None) => continue,
                Ok(Some(found)) => found,
                Err(why) => {
                    return self.send_round(&mut round).await.and(Err(Obstacle {
                        offset,
                        why,
                        may_pass: false,
                    }));
                }
            };
            // A large record may be refused, and no later one should overtake it.
            let goes_alone = content_bytes(&record) > self.max_batch_bytes / 2;
            if goes_alone
                || round.first().is_some_and(|(first, _)| offset.get() - first.get() >= LANES)
            {
                self.send_round(&mut round).await?;
            }
            round.push((offset, OnceRecord { topic, record, producer_id, epoch }));
            if goes_alone {
                self.send_round(&mut round).await?;
            }
        }
        self.send_round(&mut round).await
    }

    /// Writes letters of different lanes at once, and empties `round`.
    async fn send_round(&mut self, round: &mut Vec<(Offset, OnceRecord)>) -> Result<(), Obstacle> {
        let round = std::mem::take(round);
        let target = |once: &OnceRecord| (once.topic.clone(), once.record.partition.unwrap_or(0));
        for (_, once) in &round {
            let partition = target(once);
            if !self.ends.contains_key(&partition) {
                let end = self.queue.cluster.list_offset(&partition.0, partition.1, LATEST).await;
                let failed = cannot(format!("write to {}", partition_name(&partition)));
                let end = end.map_err(|error| Obstacle {
                    offset: round[0].0,
                    why: failed(error),
                    may_pass: true,
                })?;
                self.ends.insert(partition, end);
            }
        }
        let outcomes = join_all(round.iter().map(|(offset, once)| self.write(*offset, once))).await;
        let mut obstacle = None;
        for ((_, once), outcome) in round.iter().zip(outcomes) {
            match outcome {
                Ok(written) if self.args.dry_run || written >= Some(self.ends[&target(once)]) => {
                    *self.sent.entry(once.topic.clone()).or_default() += 1;
                }
                Ok(_) => self.sent_before += 1,
                // Later letters are written already. A new range behind this one would send them twice.
                Err(Obstacle { offset, why, may_pass: false }) if self.args.again.is_some() => {
                    failure::defer(
                        format!("left out the dead letter at offset {offset}: {}", why.message),
                        || {},
                    );
                }
                Err(found) => _ = obstacle.get_or_insert(found),
            }
        }
        obstacle.map_or(Ok(()), Err)
    }

    /// Writes a record, compressed if its topic takes it only so, as its first producer may have sent it.
    /// Gzip comes before Zstandard, because every client reads it.
    async fn write(&self, offset: Offset, once: &OnceRecord) -> Result<Option<Offset>, Obstacle> {
        if self.args.dry_run {
            return Ok(None);
        }
        let topic = &once.topic;
        let bytes = content_bytes(&once.record);
        let plain = (bytes <= self.max_batch_bytes).then_some(Compression::None);
        for compression in plain.into_iter().chain([Compression::Gzip, Compression::Zstd]) {
            match Box::pin(self.queue.cluster.write_once(once, compression)).await {
                Err(error) if error.code() == Some(ErrorCode::MessageTooLarge) => {}
                Ok(written) => return Ok(written),
                Err(error) => {
                    let may_pass = error.is_temporary();
                    return Err(Obstacle {
                        offset,
                        why: cannot(format!("write to {topic}"))(error),
                        may_pass,
                    });
                }
            }
        }
        let why = format!(
            "its record of {bytes} bytes is too large for {topic}; raise max.message.bytes there"
        );
        Err(Obstacle { offset, why: Failure::new(why), may_pass: false })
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
            return skipped("it is not a dead letter");
        };
        if source.group != self.queue.name {
            return Ok(None);
        }
        let topic = &source.partition.0;
        // Any client that may write a dead letter chooses its headers.
        if *topic != self.queue.name && !self.args.topics.contains(topic) {
            return Err(Failure::new(format!(
                "it comes from the topic {topic:?}, which is not the queue's own; if the queue \
                 also reads that topic, allow it with --topic"
            )));
        }
        if !self.queue.progress.contains_key(&source.partition) {
            return match self.exists(&source.partition).await? {
                false => skipped("its partition does not exist any more"),
                true => Err(Failure::new(format!(
                    "the queue does not read {} now; start a worker for that topic",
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
                None => {
                    return skipped(
                        "it has no copy of its record, and the original record is deleted",
                    );
                }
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
