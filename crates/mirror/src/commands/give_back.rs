//! `return`: writes the records of promoted topics to the source as a producer, and translates the positions of
//! the groups that have moved (MIRROR-18).
//!
//! The source's log is the progress: what it has behind the cut must be the first of our own records.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use millrace_client::{
    Compression, GroupListing, Producer, ProducerOptions, ProducerRecord, TopicPartition,
};
use millrace_command_support::mirror_notes::{Notes, State};
use millrace_model::{Timestamp, set_of};
use millrace_protocol::batch::RecordSet;
use millrace_protocol::compression::output_limit;
use serde::Serialize;

use super::check::check_write;
use super::order::Order;
use crate::core::convert::{checked, in_current_format};
use crate::core::positions::Positions;
use crate::core::topic_settings;
use crate::error::{Error, Obstacles, Result};
use crate::groups::{self, Groups, Standing, has_members};
use crate::journal::{Changes, RIGHTS_ENDED, TOPICS, TopicNote};
use crate::limits::{FOLLOWING_BYTES, RETURNED_AT_ONCE};
use crate::mirror::{Mirror, Offer, Topic, all};
use crate::side::{Bound, CONSUMER, LedPartition, Side, value_of};

/// What a `return` has done.
#[derive(Serialize)]
pub struct Return {
    pub partitions: Vec<Returned>,
    /// The groups whose offsets were translated.
    pub groups: Vec<String>,
    /// The chosen topics that the source lacks. Their records stay here.
    pub only_here: Vec<String>,
    /// The chosen topics that this cluster lacks. They stay as they are.
    pub only_at_source: Vec<String>,
}

/// What became of one partition.
#[derive(Serialize)]
pub struct Returned {
    pub topic: String,
    pub partition: i32,
    /// The own records that the source has now.
    pub records: i64,
    /// Own offsets that this cluster had deleted before.
    pub deleted_offsets: i64,
    /// The first offset here that has another number at the source.
    pub changed_from: Option<i64>,
}

/// One partition on its way back.
struct Journey {
    there: LedPartition,
    here: LedPartition,
    /// Where the own records begin at the source.
    cut: i64,
    /// The offset that the next record gets there.
    next: i64,
    /// The own offsets that the source lacks.
    rest: Range<i64>,
    /// The positions behind the cut that no record has reached yet.
    untranslated: BTreeSet<i64>,
    translated: BTreeMap<i64, i64>,
    outcome: Returned,
}

/// The committed records in a range of a log.
struct Reader<'a> {
    side: &'a Side,
    place: LedPartition,
    unfetched: Range<i64>,
    /// Fetched batches that an application sees, and the offsets that count in them.
    batches: VecDeque<(Bytes, Range<i64>)>,
    records: VecDeque<(i64, ProducerRecord)>,
}

/// Returns the chosen topics. Compacted topics that may have dropped a tombstone need `--force`.
pub async fn give_back(mirror: &Mirror, order: &Order) -> Result<Return> {
    order.patience(mirror).insist(|| attempt(mirror, order)).await
}

async fn attempt(mirror: &Mirror, order: &Order) -> Result<Return> {
    let offer = mirror.offer().await?;
    let survey = order.survey(mirror).await?;
    let (only_here, only_at_source) = mirror.one_sided(&survey, &offer, &|name| order.has(name));
    order.check(mirror, &survey.topics)?;
    let mut obstacles = Obstacles::default();
    let mut topics = choose(mirror, survey.topics, &offer, &mut obstacles).await;
    let moved = moved_groups(mirror, &topics).await?;
    // A topic that is still a mirror has no own records, and its positions go back as they are.
    topics.retain(|topic| !topic.is_mirror);
    let mut journeys = BTreeMap::new();
    for topic in &topics {
        let planned = Box::pin(plan(mirror, order, topic, &moved)).await;
        journeys.extend(obstacles.take(planned)?.into_iter().flatten());
        obstacles.take(check_write(&mirror.source, &topic.source_name).await)?;
    }
    obstacles.check()?;
    note_progress(mirror, &topics, false).await?;
    let producer = producer_for(&mirror.source, &topics).await?;
    for journey in journeys.values_mut() {
        Box::pin(journey.send(mirror, &producer)).await?;
    }
    for Journey { here, rest, .. } in journeys.values() {
        if mirror.here.offset(here, Bound::End).await? != rest.end {
            return Err(Error::refusal(format!(
                "{here} is still receiving records here; stop its producers, and run the command \
                 again"
            )));
        }
    }
    let mut ids = Vec::new();
    for (group, found) in moved {
        let positions = translate(found.here, &journeys);
        groups::commit(&mirror.source, &group, &positions).await?;
        for (key @ (topic, index), new) in &positions {
            if let Some(old) = found.there.get(key).filter(|old| old.offset != new.offset) {
                (order.tell)(&format!(
                    "Group {} goes from offset {} to {} in {topic}-{index} at the source.",
                    group.id, old.offset, new.offset
                ));
            }
        }
        ids.push(group.id);
    }
    for topic in &mut topics {
        let ends =
            (0..topic.partitions).map(|index| journeys[&(topic.name.clone(), index)].rest.end);
        topic.note.returned_ends = ends.collect();
    }
    note_progress(mirror, &topics, true).await?;
    let partitions = journeys.into_values().map(|journey| journey.outcome).collect();
    Ok(Return { partitions, groups: ids, only_here, only_at_source })
}

/// Finds out what the source lacks of a topic, and checks that it will take that. It writes nothing.
async fn plan(
    mirror: &Mirror,
    order: &Order,
    topic: &Topic,
    moved: &[(GroupListing, Standing)],
) -> Result<Vec<(TopicPartition, Journey)>> {
    let mut journeys = Vec::new();
    for index in 0..topic.partitions {
        let key = (topic.name.clone(), index);
        let positions =
            set_of(moved.iter().filter_map(|(_, found)| Some(found.here.get(&key)?.offset)));
        let journey = Box::pin(Journey::resume(mirror, topic, index, positions)).await?;
        if !order.is_forced && !journey.rest.is_empty() {
            check_tombstones(mirror, topic)?;
        }
        journeys.push((key, journey));
    }
    let names = std::slice::from_ref(&topic.source_name);
    let settings = mirror.source.settings(names, &[], None).await?;
    if let Some((key, limit_ms)) = settings.values().find_map(|all| topic_settings::age_limit(all))
    {
        for (_, journey) in &journeys {
            Box::pin(journey.check_ages(mirror, key, limit_ms)).await?;
        }
    }
    Ok(journeys)
}

/// Refuses a topic whose cleaner may have dropped the tombstone of a key that the source still has.
fn check_tombstones(mirror: &Mirror, topic: &Topic) -> Result<()> {
    let age_ms = mirror.host().clock.wall().get() - topic.note.cut_ms;
    if topic.tombstones_ms.is_some_and(|kept_ms| age_ms > kept_ms) {
        return Err(Error::refusal(format!(
            "topic {} was promoted more than delete.retention.ms ago, so keys that were deleted \
             here may stay at the source; use --force, and delete them there",
            topic.name
        )));
    }
    Ok(())
}

/// A producer whose batches all these topics take at the source.
async fn producer_for(source: &Side, topics: &[Topic]) -> Result<Producer> {
    const LIMIT: &str = "max.message.bytes";
    let names = Vec::from_iter(topics.iter().map(|topic| topic.source_name.clone()));
    let mut options =
        ProducerOptions { compression: Compression::Lz4, ..ProducerOptions::default() };
    for settings in source.settings(&names, &[LIMIT], None).await?.values() {
        let limit = value_of(settings, LIMIT).and_then(|bytes| bytes.parse().ok());
        // Half leaves room for records that grow by compression.
        options.batch_bytes = options.batch_bytes.min(limit.unwrap_or(usize::MAX) / 2);
    }
    Ok(Producer::new(&source.client, options))
}

async fn note_progress(mirror: &Mirror, topics: &[Topic], is_back: bool) -> Result<()> {
    let mut decide = |notes: &Notes, changes: &mut Changes| {
        let own = set_of(topics.iter().map(|topic| TopicNote::key(&topic.name)));
        let others = notes.keys(TOPICS).filter(|key| !own.contains(*key));
        let mut others = others.filter_map(|key| notes.get::<TopicNote>(key));
        if is_back && !own.is_empty() && others.all(|note| note.is_back || note.cuts.is_empty()) {
            changes.remove(RIGHTS_ENDED);
        }
        for topic in topics {
            changes.put(
                TopicNote::key(&topic.name),
                &TopicNote { is_returned: true, is_back, ..topic.note.clone() },
            );
        }
    };
    mirror.journal.update(&mut decide).await
}

/// The topics that can return. The others become obstacles.
async fn choose(
    mirror: &Mirror,
    mut topics: Vec<Topic>,
    offer: &Offer,
    obstacles: &mut Obstacles,
) -> Vec<Topic> {
    let notes = mirror.journal.known().await;
    topics.retain(|topic| {
        let is_stopped = notes.status(topic.id, mirror.journal.read_at()).state == State::Stopped;
        let problem = match offer.origin_of(topic) {
            None => "is gone at the source, or was replaced; leave it out with --exclude",
            Some(origin) if origin.partitions.len() < topic.partitions as usize => {
                "has more partitions here than at the source; add them there"
            }
            _ if topic.is_mirror && topic.note.has_gap() => {
                "is in the middle of a failover; finish it with `millrace mirror failover`"
            }
            _ if topic.is_mirror && is_stopped => {
                "has diverged at the source; leave it out with --exclude"
            }
            _ => return true,
        };
        obstacles.add(format!("topic {} {problem}", topic.name));
        false
    });
    topics
}

/// The groups that have run here, with their positions.
async fn moved_groups(mirror: &Mirror, topics: &[Topic]) -> Result<Vec<(GroupListing, Standing)>> {
    let groups = Groups::list(mirror, topics).await?;
    let mut moved = Vec::new();
    for (id, group) in &groups.here {
        let found = groups.confirmed_standing(group, false).await?;
        if !found.is_moved() || found.here.is_empty() {
            continue;
        }
        for (side, listed) in [(&mirror.here, Some(group)), (&mirror.source, groups.there.get(id))]
        {
            if let Some(listed) = listed
                && has_members(side, listed).await?
            {
                return Err(Error::not_yet(format!(
                    "group {id} has members {}; stop them",
                    side.label
                )));
            }
        }
        moved.push((group.clone(), found));
    }
    Ok(moved)
}

fn translate(mut positions: Positions, journeys: &BTreeMap<TopicPartition, Journey>) -> Positions {
    for (key, position) in &mut positions {
        if let Some(journey) = journeys.get(key).filter(|journey| position.offset > journey.cut) {
            position.offset = *journey.translated.get(&position.offset).unwrap_or(&journey.next);
        }
    }
    positions
}

impl Journey {
    /// Finds out how much the source has already. It writes nothing.
    async fn resume(
        mirror: &Mirror,
        topic: &Topic,
        index: i32,
        untranslated: BTreeSet<i64>,
    ) -> Result<Journey> {
        let here = mirror.here.place(&topic.name, index)?;
        let there = mirror.source.place(&topic.source_name, index)?;
        let cut = topic.cut(index).unwrap_or(0);
        let first = topic.note.gap_ends.get(index as usize).copied().unwrap_or(cut);
        let start = mirror.here.offset(&here, Bound::Start).await?.max(first);
        let end = settled_end(&mirror.here, &here).await?;
        let source_end = settled_end(&mirror.source, &there).await?;
        let note = mirror.journal.known().await.partition(topic.id, index).unwrap_or_default();
        if source_end < cut || note.state == State::Stopped {
            return Err(Error::refusal(format!(
                "{there} at the source is missing records before offset {cut}, where the mirror \
                 stopped copying; leave the topic out with --exclude"
            )));
        }
        let stranded = Error::refusal(format!(
            "{there} has different records at the source from offset {cut} on; return cannot merge \
             diverged logs, so leave the topic out with --exclude"
        ));
        let mut theirs = Reader::new(&mirror.source, &there, cut..source_end);
        let mut ours = Reader::new(&mirror.here, &here, start..end);
        let outcome = Returned {
            topic: topic.name.clone(),
            partition: index,
            records: 0,
            deleted_offsets: start - first,
            changed_from: None,
        };
        let mut journey = Journey {
            there,
            here,
            cut,
            next: cut,
            rest: start..end,
            untranslated,
            translated: BTreeMap::new(),
            outcome,
        };
        while let Some((at, record)) = theirs.next().await? {
            // The source may give records the time of their append.
            let is_same = |own: &ProducerRecord| {
                (&own.key, &own.value, &own.headers)
                    == (&record.key, &record.value, &record.headers)
            };
            match ours.next().await? {
                Some((offset, own)) if topic.note.is_returned && is_same(&own) => {
                    journey.pass(offset, at)
                }
                _ => return Err(stranded),
            }
        }
        journey.next = source_end;
        Ok(journey)
    }

    /// Refuses records that the source would reject as too old. `key` is the setting with that limit.
    async fn check_ages(&self, mirror: &Mirror, key: &str, limit_ms: i64) -> Result<()> {
        let mut ours = Reader::new(&mirror.here, &self.here, self.rest.clone());
        let mut oldest_ms = i64::MAX;
        while let Some((_, record)) = ours.next().await? {
            let time_ms = record.timestamp.map(Timestamp::get).filter(|time_ms| *time_ms >= 0);
            oldest_ms = oldest_ms.min(time_ms.unwrap_or(i64::MAX));
        }
        let age_ms = mirror.host().clock.wall().get().saturating_sub(oldest_ms);
        if age_ms > limit_ms {
            return Err(Error::refusal(format!(
                "{} has a record that is {age_ms} ms old, and the source's {key} is {limit_ms}; \
                 raise that setting there until the return has finished",
                self.here
            )));
        }
        Ok(())
    }

    /// Notes that the record at `offset` here is at `at` there.
    fn pass(&mut self, offset: i64, at: i64) {
        while let Some(position) =
            self.untranslated.first().copied().filter(|position| *position <= offset)
        {
            self.untranslated.remove(&position);
            self.translated.insert(position, at);
        }
        if offset != at {
            self.outcome.changed_from.get_or_insert(offset);
        }
        self.outcome.records += 1;
        self.rest.start = offset + 1;
        self.next = at + 1;
    }

    async fn send(&mut self, mirror: &Mirror, producer: &Producer) -> Result<()> {
        let doing = format!("write to {}", self.there);
        let mut ours = Reader::new(&mirror.here, &self.here, self.rest.clone());
        let mut has_more = true;
        while has_more {
            let mut sent = Vec::new();
            let sending = async {
                while sent.len() < RETURNED_AT_ONCE
                    && let Some((offset, record)) = ours.next().await?
                {
                    sent.push((
                        offset,
                        mirror.source.ask(&doing, producer.send(&self.there.topic, record)).await?,
                    ));
                }
                Ok(())
            };
            // No record may be on its way when the next attempt reads the source.
            let mut outcomes = vec![sending.await];
            has_more = sent.len() == RETURNED_AT_ONCE;
            producer.flush().await;
            for (offset, receipt) in sent {
                match receipt.await {
                    Ok(Ok(written)) if written.offset.get() == self.next => {
                        self.pass(offset, self.next)
                    }
                    Ok(Err(error)) => outcomes.push(Err(mirror.source.failed(&doing, &error))),
                    _ => outcomes.push(Err(Error::refusal(format!(
                        "another client writes to {} at the source; stop it",
                        self.there
                    )))),
                }
            }
            all(outcomes)?;
        }
        if self.next != self.rest.end {
            self.outcome.changed_from.get_or_insert(self.rest.end);
        }
        Ok(())
    }
}

/// The end of a log in which all is committed.
async fn settled_end(side: &Side, place: &LedPartition) -> Result<i64> {
    let end = side.offset(place, Bound::End).await?;
    if side.offset(place, Bound::LastStable).await? != end {
        return Err(Error::not_yet(format!(
            "{place} {} has an open transaction or new records; stop its producers",
            side.label
        )));
    }
    Ok(end)
}

impl<'a> Reader<'a> {
    fn new(side: &'a Side, place: &LedPartition, unfetched: Range<i64>) -> Reader<'a> {
        Reader {
            side,
            place: place.clone(),
            unfetched,
            batches: VecDeque::new(),
            records: VecDeque::new(),
        }
    }

    async fn next(&mut self) -> Result<Option<(i64, ProducerRecord)>> {
        while self.records.is_empty() {
            match self.batches.pop_front() {
                Some((batch, wanted)) => self.unpack(&batch, &wanted)?,
                None if self.unfetched.is_empty() => break,
                None => self.fetch().await?,
            }
        }
        Ok(self.records.pop_front())
    }

    async fn fetch(&mut self) -> Result<()> {
        let wanted = self.unfetched.clone();
        let fetched = self.side.read(&self.place, wanted.start, CONSUMER, FOLLOWING_BYTES).await?;
        let bytes = in_current_format(&fetched.batches)?;
        for batch in checked(&bytes, &fetched.aborted)? {
            let batch = batch?;
            self.unfetched.start = self.unfetched.start.max(batch.header.next_offset().get());
            self.batches.extend(
                batch.is_visible.then(|| (bytes.slice_ref(batch.raw.bytes), wanted.clone())),
            );
        }
        if self.unfetched == wanted {
            return Err(Error::not_yet(format!(
                "{} returned no complete batch at offset {}",
                self.place, wanted.start
            )));
        }
        Ok(())
    }

    fn unpack(&mut self, batch: &[u8], wanted: &Range<i64>) -> Result<()> {
        for record in RecordSet::of_batch(batch, output_limit(batch.len()))?.iter() {
            let record = record?;
            let headers = record.headers().map(|header| {
                (
                    String::from_utf8_lossy(header.key).into_owned(),
                    header.value.map(Bytes::copy_from_slice),
                )
            });
            let copy = ProducerRecord {
                partition: Some(self.place.index),
                key: record.key.map(Bytes::copy_from_slice),
                value: record.value.map(Bytes::copy_from_slice),
                headers: headers.collect(),
                timestamp: Some(record.timestamp),
            };
            self.records.extend(
                wanted.contains(&record.offset.get()).then_some((record.offset.get(), copy)),
            );
        }
        Ok(())
    }
}
