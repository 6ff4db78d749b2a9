//! Writes the records that a group has given up to its dead-letter topic (KIP-1191; QUEUE-21 to QUEUE-24).

use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::{Bytes, BytesMut};
use millrace_config::{Settings, broker, configs_of, topic};
use millrace_host::log_limited;
use millrace_metadata::{Resource, ResourceKind};
use millrace_model::{ErrorCode, Offset, PartitionId, Planted};
use millrace_protocol::batch::{
    BatchBuilder, HEADER_BYTES, Origin, Record, RecordHeader, RecordSet, UnvalidatedBatch, batches,
};
use millrace_protocol::compression::{Compression, output_limit};
use millrace_queue::limits::{MAX_DEAD_LETTER_BATCH_BYTES, MAX_DEAD_LETTERS_AT_ONCE};
use millrace_queue::{Cause, DeadLetter};
use millrace_replication::{Acks, Replica};
use millrace_rpc::proto::queues::exchange_request::Kind;
use millrace_rpc::proto::queues::{Append, Outcome};
use millrace_storage::PreviousBatch;

use super::partition::{Live, SharePartition};
use super::peers::{decode_partition, encode_partition, error_of, failed};
use super::{Queues, RETRIES, is_overdue};
use crate::append_errors::code_of_append;

/// Dead letters are validated like the records of a producer that sends this version of Produce.
const PRODUCE_VERSION: i16 = 13;

/// The most bytes that a record needs for its lengths, deltas and attributes, or a header for its
/// lengths.
const FRAMING_BYTES: usize = 40;

/// Checks the name of a dead-letter topic.
///
/// # Errors
/// A sentence for the operator.
pub fn check_topic_name(settings: &Settings, name: &str) -> Result<(), String> {
    let prefix = settings.text(broker::ERRORS_DEADLETTERQUEUE_TOPIC_NAME_PREFIX);
    if name.starts_with("__") || !name.starts_with(prefix) {
        return Err(format!("the topic's name must begin with {prefix:?}, and not with \"__\""));
    }
    if name.starts_with(millrace_model::topic_names::MIRROR_NOTES_PREFIX) {
        return Err("the topic holds the notes of a mirror".to_owned());
    }
    Ok(())
}

/// One batch of dead letters while it is filled.
struct LetterBatch<'a> {
    partition: &'a SharePartition,
    source_topic: &'a str,
    builder: BatchBuilder,
    max_bytes: usize,
}

impl SharePartition {
    /// Writes dead letters until the window has none left.
    pub(super) async fn write_dead_letters(self: Arc<Self>) {
        let mut backoff = RETRIES;
        while let Some(Some((replica, letters, version))) = self.if_live(next_letters) {
            if Planted::ArchivedBeforeDeadLetter.is_here() {
                self.archive(&letters);
            }
            if self.wait_until_saved(version).await.is_err() {
                return;
            }
            let settings = self.queues.settings_of(&self.group);
            let Some(topic) = &settings.dead_letter_topic else {
                self.archive(&letters);
                continue;
            };
            match self.send(&replica, topic, &letters, settings.copies_records).await {
                Ok(sent) => {
                    self.queues.counters.dead_letters.fetch_add(sent as u64, Ordering::Relaxed);
                    self.archive(&letters[..sent]);
                    backoff.reset();
                }
                Err(why) => {
                    if is_overdue(&backoff) {
                        log_limited!(warn, &*self.group, group = &*self.group, topic, %why,
                            "cannot write dead letters; their records stay locked until that works, \
                             or until the group has no errors.deadletterqueue.topic.name");
                    }
                    backoff.pause().await;
                }
            }
        }
    }

    fn archive(&self, letters: &[DeadLetter]) {
        self.if_live(|live| {
            live.loaded.iter_mut().for_each(|loaded| loaded.window.archive(letters))
        });
        self.wakeup.notify_one();
    }

    /// Commits as many of the first `letters` as fit one batch, and returns their number.
    ///
    /// A topic that compresses may find a batch too large that did fit before. It then gets fewer
    /// letters, and at last one without its copy; else that letter would hold up all later ones.
    async fn send(
        &self,
        replica: &Replica,
        topic: &str,
        mut letters: &[DeadLetter],
        mut copies_records: bool,
    ) -> Result<usize, String> {
        let (target, max_bytes) = self.target(topic)?;
        let index = target.index;
        loop {
            let (batch, count) = self.pack(replica, letters, copies_records, max_bytes).await?;
            match self.queues.append_at_leader(target, batch).await {
                Ok(()) => return Ok(count),
                Err(ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge)
                    if count > 1 || copies_records =>
                {
                    if count == 1 {
                        self.report_missing_copy(replica.topic().as_str(), letters[0].offset);
                        copies_records = false;
                    }
                    letters = &letters[..count.div_ceil(2)];
                }
                Err(error @ ErrorCode::InvalidRecord) => {
                    let hint = "a compacted topic takes no dead letter without a key";
                    return Err(format!("its partition {index} returns {error}; {hint}"));
                }
                Err(ErrorCode::LeaderNotAvailable) => {
                    return Err(format!("its partition {index} has no leader that responds"));
                }
                Err(error) => return Err(format!("its partition {index} returns {error}")),
            }
        }
    }

    /// A batch of as many of the first `letters` as fit `max_bytes`, and their number.
    async fn pack(
        &self,
        replica: &Replica,
        letters: &[DeadLetter],
        copies_records: bool,
        max_bytes: usize,
    ) -> Result<(Bytes, usize), String> {
        let builder = BatchBuilder::compressed(Compression::None);
        let source_topic = replica.topic().as_str();
        let mut batch = LetterBatch { partition: self, source_topic, builder, max_bytes };
        let mut has_room = true;
        while has_room && let Some(next) = letters.get(batch.builder.len()) {
            let source = if copies_records { self.read(replica, next.offset).await? } else { None };
            has_room = batch.add_from(source.as_deref(), &letters[batch.builder.len()..]);
        }
        let count = batch.builder.len();
        Ok((batch.builder.build().map_err(|error| error.to_string())?.freeze(), count))
    }

    fn report_missing_copy(&self, topic: &str, offset: Offset) {
        let partition = self.id.index;
        log_limited!(warn, &*self.group, group = &*self.group, topic, partition, %offset,
            "a dead letter goes without a copy of its record, which is too large; raise \
             max.message.bytes of the dead-letter topic");
    }

    /// The partition for this one's dead letters, and the largest batch that it takes.
    fn target(&self, name: &str) -> Result<(PartitionId, usize), String> {
        let config = self.queues.config.read().clone();
        let given = &config.settings;
        check_topic_name(given, name)?;
        let image = self.queues.quorum.image();
        let found = image.topic_named(name).ok_or("the topic does not exist")?;
        let own =
            configs_of(&image, &Resource { kind: ResourceKind::Topic, name: name.to_owned() });
        let is_enabled: bool = topic::get(given, own, topic::ERRORS_DEADLETTERQUEUE_GROUP_ENABLE);
        if !is_enabled {
            return Err("the topic lacks errors.deadletterqueue.group.enable=true".to_owned());
        }
        if own.contains_key(topic::MILLRACE_MIRROR_OF.name) {
            return Err("the topic is a mirror; promote it first".to_owned());
        }
        let max_bytes: usize = topic::get(given, own, topic::MAX_MESSAGE_BYTES);
        let segment_bytes: usize = topic::get(given, own, topic::SEGMENT_BYTES);
        let unpacked_bytes: usize = topic::get(given, own, topic::MAX_DECOMPRESSED_MESSAGE_BYTES);
        let max_bytes = max_bytes.min(segment_bytes).min(unpacked_bytes);
        let target =
            PartitionId { topic: found.id, index: self.id.index % found.partitions.max(1) };
        Ok((target, max_bytes.min(MAX_DEAD_LETTER_BATCH_BYTES)))
    }

    /// The batch with this offset, or the next one; `None` if the log start has passed the offset.
    async fn read(&self, replica: &Replica, from: Offset) -> Result<Option<Bytes>, String> {
        let partition = self.queues.records.get(self.id);
        let epoch = self.if_live(|live| live.epoch).ok_or("this broker no longer leads")?;
        let batch = partition.batch_at(replica, epoch, from).await;
        batch.map_err(|why| format!("cannot read offset {from} of {}: {why}", replica.topic()))
    }
}

/// The next dead letters, and the version of the window that has them. If there are none, the
/// writing ends.
fn next_letters(live: &mut Live) -> Option<(Arc<Replica>, Vec<DeadLetter>, u64)> {
    let window = &live.loaded.as_ref()?.window;
    let letters = Vec::from_iter(window.dead_letters().take(MAX_DEAD_LETTERS_AT_ONCE));
    live.is_writing_letters = !letters.is_empty();
    live.is_writing_letters.then(|| (live.replica.clone(), letters, window.version()))
}

impl LetterBatch<'_> {
    /// Adds the first of `letters`, and the further ones that `source` covers. Returns whether the
    /// batch has room for more.
    fn add_from(&mut self, source: Option<&[u8]>, letters: &[DeadLetter]) -> bool {
        let first = source.and_then(|source| batches(source).next()?.ok());
        let last = first.as_ref().and_then(|batch| batch.last_offset().ok());
        let covered = letters.partition_point(|letter| Some(letter.offset) <= last).max(1);
        let limit = output_limit(source.map_or(0, <[u8]>::len).saturating_sub(HEADER_BYTES));
        let records: Option<RecordSet<'_>> = first.and_then(|batch| batch.records(limit).ok());
        let mut records =
            records.iter().flat_map(|records| records.iter().map_while(Result::ok)).peekable();
        letters[..covered].iter().all(|letter| {
            while records.next_if(|record| record.offset < letter.offset).is_some() {}
            self.add(letter, records.peek().filter(|record| record.offset == letter.offset))
        })
    }

    /// Adds a letter if there is room. A copy that no batch has room for is left out.
    fn add(&mut self, letter: &DeadLetter, original: Option<&Record<'_>>) -> bool {
        let message = match letter.cause {
            Cause::Rejected => "Offset rejected by client.",
            Cause::Exhausted => "Offset delivery count exceeded the threshold.",
        };
        let texts = [
            ("__dlq.errors.topic", self.source_topic.to_owned()),
            ("__dlq.errors.partition", self.partition.id.index.to_string()),
            ("__dlq.errors.offset", letter.offset.to_string()),
            ("__dlq.errors.group", self.partition.group.to_string()),
            ("__dlq.errors.delivery.count", letter.count.to_string()),
            ("__dlq.errors.message", message.to_owned()),
        ];
        let own_bytes: usize =
            texts.iter().map(|(key, text)| key.len() + text.len() + FRAMING_BYTES).sum();
        let copy =
            original.filter(|record| HEADER_BYTES + own_bytes + record.size <= self.max_bytes);
        let bytes = own_bytes + copy.map_or(0, |record| record.size);
        if !self.builder.is_empty() && self.builder.size() + bytes > self.max_bytes {
            return false;
        }
        if original.is_some() && copy.is_none() {
            self.partition.report_missing_copy(self.source_topic, letter.offset);
        }
        let own = texts
            .iter()
            .map(|(key, text)| RecordHeader { key: key.as_bytes(), value: Some(text.as_bytes()) });
        let headers = Vec::from_iter(copy.into_iter().flat_map(Record::headers).chain(own));
        let key = copy.and_then(|record| record.key);
        let value = copy.and_then(|record| record.value);
        self.builder.push(self.partition.queues.host.clock.wall(), key, value, &headers);
        true
    }
}

impl Queues {
    /// Has the partition's leader append a batch in this node's name, and waits until it is committed.
    ///
    /// # Errors
    /// The leader's error, or LEADER_NOT_AVAILABLE if no leader responds.
    pub async fn append_at_leader(&self, id: PartitionId, batch: Bytes) -> Result<(), ErrorCode> {
        let append = Kind::Append(Append { partition: encode_partition(id), batch });
        let outcomes = self.while_led(id, |leader| self.ask(leader, append)).await;
        outcomes.unwrap_or_default().first().map_or(Err(ErrorCode::LeaderNotAvailable), error_of)
    }

    /// Handles Append as the leader of a dead-letter partition.
    pub(super) async fn answer_append(&self, append: Append) -> Option<Vec<Outcome>> {
        let id = decode_partition(append.partition.as_ref())?;
        let committed = self.append(id, append.batch.into()).await;
        Some(vec![failed(committed.err().unwrap_or(ErrorCode::None))])
    }

    async fn append(&self, id: PartitionId, batch: BytesMut) -> Result<(), ErrorCode> {
        let _awake = self.replicas.awake(id).await;
        let (replica, _) = self.led_replica(id)?;
        let deadline = self.host.clock.now() + self.write_timeout;
        let room = tokio::time::timeout_at(deadline, replica.log().wait_for_queue_capacity());
        room.await.map_err(|_| ErrorCode::RequestTimedOut)?;
        let origin = Origin::Client { produce_version: PRODUCE_VERSION };
        let batch = UnvalidatedBatch::of(batch, origin).map_err(|refusal| refusal.code)?;
        let code = |failure| code_of_append(&failure);
        let (appended, epoch) =
            replica.append(batch, Acks::All, PreviousBatch::Unnumbered).map_err(code)?;
        replica.wait_committed(appended.last, epoch, Acks::All, deadline).await.map_err(code)
    }
}
