//! `millrace queue redrive`: writes dead letters back to the partitions that they came from.
//!
//! It reads the dead-letter topic up to the end that it had at the start, so a record that fails
//! again waits for the next run. The start offsets of the share group `NAME.redrive` are its bookmark,
//! since these never expire. The bookmark moves after the records are committed, so a run that is
//! cut short may send some of them twice. The group has no members: deliveries to a member would be
//! counted, and a dead letter would be lost after a few failed runs.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use futures::future::join_all;
use millrace_client::{
    ClientError, Consumer, ConsumerOptions, ConsumerRecord, Producer, ProducerOptions,
    ProducerRecord, StartPosition, TopicPartition,
};
use millrace_model::{ErrorCode, Offset};
use serde_json::json;

use super::{Named, Queue, REDRIVE_SUFFIX, cannot, keys};
use crate::admin::{join, partition_name};
use crate::failure::{self, Failure};
use crate::output::Output;
use crate::progress::Progress;

/// The start of the names of the headers that a broker adds to a dead letter.
const HEADER_PREFIX: &str = "__dlq.errors.";

/// Groups that are asked for their topics at the same time.
const GROUPS_AT_ONCE: usize = 16;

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
    let mut run = Redrive {
        queue,
        producer: Producer::new(&queue.cluster, ProducerOptions::default()),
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
            Box::pin(self.send_back(letters)).await?;
            let position = consumer.position(topic, *index).map_or(next, |(position, _)| position);
            let handled = position.clamp(next, offsets.end);
            if handled > next && !self.is_dry_run {
                let moved = BTreeMap::from([(partition.clone(), handled)]);
                let noted = cluster.alter_share_offsets(&bookmark, &moved).await;
                noted
                    .map_err(cannot(format!("note the progress in the share group {bookmark}")))?;
            }
            self.progress.advance(handled.get().abs_diff(next.get()));
            next = handled;
        }
        Ok(())
    }

    /// Writes the records of dead letters, and waits until all are committed.
    async fn send_back(&mut self, letters: Vec<ConsumerRecord>) -> Result<(), Failure> {
        let mut outcomes = Vec::new();
        for letter in letters {
            let Some((topic, record)) = Box::pin(self.record_of(letter)).await? else { continue };
            self.sent += 1;
            if !self.is_dry_run {
                outcomes.push((self.producer.send(&topic, record).await?, topic));
            }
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
        Ok(())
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
            return skipped("the queue does not read its partition any more");
        }
        letter.headers.retain(|(name, _)| !name.starts_with(HEADER_PREFIX));
        if letter.key.is_none() && letter.value.is_none() && letter.headers.is_empty() {
            let failed = cannot(format!("read the original of {place}"));
            match self.original(&source).await.map_err(failed)? {
                Some(original) => letter = original,
                None => return skipped("it has no copy, and its original is deleted"),
            }
        }
        let ConsumerRecord { key, value, headers, .. } = letter;
        let (topic, index) = source.partition;
        let record =
            ProducerRecord { partition: Some(index), key, value, headers, timestamp: None };
        Ok(Some((topic, record)))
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
