//! Reads earlier records of a topic beside its feed, so that live messages do not wait for them.
//!
//! If the topic has `copies`, it reads those instead, and also follows the new ones.
//!
//! It takes whole batches, and copies only the records that are wanted. So a scan is cheap, and it can
//! read a record that is too large for the memory of a consumer.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use millrace_client::{
    ClientError, ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, FetchedBatches,
    StartPosition,
};
use millrace_host::{Mutex, log_limited};
use millrace_model::special_timestamps::LATEST;
use millrace_model::{Offset, TopicId};
use millrace_protocol::batch::{
    BatchError, BatchHeader, Record, RecordCursor, Step, TimestampType,
};
use tokio::time::{sleep, timeout};

use super::audience::Audience;
use super::audience::Reach;
use super::copies::{self, as_original};
use super::gateway::Gateway;
use super::limits::{
    FEED_FETCH_BYTES, MAX_UNPACKED_BYTES, MEMORY_PAUSE, RETRY_PAUSE, SCAN_STEP, SCAN_WINDOW_BYTES,
    SURVEY_INTERVAL,
};
use super::publication::name_of;
use super::retained::{Retained, Scan, Source, Tail};
use super::routes::Routes;

/// The log of one topic, as one login reads it.
#[derive(Clone)]
pub struct History {
    pub gateway: Arc<Gateway>,
    pub routes: Arc<Routes>,
    pub topic: Arc<str>,
    pub audience: Arc<Audience>,
    pub client: ClusterClient,
}

/// What is at an offset.
pub enum Found {
    Whole(ConsumerRecord),
    /// The record is too large to be sent. If it has the retain flag, this is a tombstone for its key.
    TooLarge(ConsumerRecord),
    /// The records before this offset are too large to be decompressed, so their keys are unknown.
    Unreadable(Offset),
}

/// The records of fetched batches.
struct Records {
    run: FetchedBatches,
    open: Option<RecordCursor>,
    /// The most memory that a whole record may take.
    max_bytes: usize,
}

impl History {
    /// Runs each scan that subscribers wait for, for ever.
    pub async fn serve(self, retained: Arc<Mutex<Retained>>) {
        let wanted = retained.lock().wanted.clone();
        loop {
            let scan = retained.lock().scan();
            let Some(scan) = scan else {
                wanted.notified().await;
                continue;
            };
            if let Err(error) = Box::pin(self.scan(scan, &retained)).await {
                let topic = &*self.topic;
                log_limited!(warn, topic, topic, %error,
                    "the MQTT gateway cannot read the retained messages of a topic, and tries again");
                sleep(RETRY_PAUSE).await;
            }
            // A page that lacks memory is wanted again at once.
            sleep(MEMORY_PAUSE).await;
        }
    }

    /// Reads new copies for ever, whenever they are the source of the retained messages.
    pub async fn follow_copies(self, retained: Arc<Mutex<Retained>>) {
        let Some(copies) = &self.gateway.copies.topic_of(&self.topic) else { return };
        let changed = retained.lock().cleared.clone();
        loop {
            let source = retained.lock().source();
            let followed = match source {
                Source::Copies(id) => Box::pin(self.follow(copies, id, &retained)).await,
                Source::Log => Ok(()),
            };
            if let Err(error) = followed {
                let topic = &**copies;
                log_limited!(warn, topic, topic, %error,
                    "the MQTT gateway cannot read the retained messages of a topic, and tries again");
            }
            timeout(SURVEY_INTERVAL, changed.notified()).await.ok();
        }
    }

    /// Follows the topic `copies` while it exists, until the retained messages are cleared.
    async fn follow(
        &self,
        copies: &str,
        source_id: TopicId,
        retained: &Mutex<Retained>,
    ) -> Result<(), ClientError> {
        let Tail { topic_id, mut next } = self.end_of_copies(copies).await?;
        {
            let mut retained = retained.lock();
            if retained.source() != Source::Copies(source_id) {
                return Ok(());
            }
            match retained.tail() {
                Some(old) if old.topic_id.is_none() => next = old.next,
                Some(old) if old.topic_id == topic_id && old.next <= next => next = old.next,
                // The copies were deleted, or their log was cut.
                Some(_) => retained.clear(),
                None => {}
            }
            retained.note_tail(Tail { topic_id, next });
        }
        if topic_id.is_none() {
            return Ok(());
        }
        let client = self.client.with_own_connections();
        let mut consumer = new_consumer(&client, Some(StartPosition::Earliest));
        consumer.assign(copies, 0, StartPosition::At(next)).await?;
        let mut looked_at = self.gateway.now();
        loop {
            for run in consumer.poll_batches().await? {
                self.note_copies(run, source_id, retained).await?;
            }
            let now = self.gateway.now();
            if looked_at + SURVEY_INTERVAL <= now {
                looked_at = now;
                if copies::find(&self.client, copies).await? != topic_id {
                    return Ok(());
                }
            }
            next = consumer.next_to_return(copies, 0).unwrap_or(next);
            let mut retained = retained.lock();
            if retained.tail().is_none() {
                return Ok(());
            }
            retained.note_tail(Tail { topic_id, next });
        }
    }

    /// Takes in new copies, and sends the messages that subscribers have missed.
    async fn note_copies(
        &self,
        run: FetchedBatches,
        source_id: TopicId,
        retained: &Mutex<Retained>,
    ) -> Result<(), ClientError> {
        let audience = &self.audience;
        let mut records = self.records(run);
        while !records.is_done() && retained.lock().tail().is_some() {
            for _ in 0..SCAN_STEP {
                let Some(Found::Whole(copy) | Found::TooLarge(copy)) = records.step(|_| true)?
                else {
                    continue;
                };
                let record = as_original(copy, source_id);
                let name = self.routed_name(&record);
                if let Some(missed) = name.and_then(|name| retained.lock().note_copy(name, &record))
                {
                    let reach = Reach { late_from: 0, is_retained: true };
                    audience.publish(&missed, reach, self.gateway.now());
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    async fn end_of_copies(&self, copies: &str) -> Result<Tail, ClientError> {
        let topic_id = copies::find(&self.client, copies).await?;
        let next = match topic_id {
            Some(_) => self.client.list_visible_offset(copies, 0, LATEST, true).await?,
            None => Offset(0),
        };
        Ok(Tail { topic_id, next })
    }

    /// The first record of a partition from `offset` on, if one fetch brings it.
    pub async fn read_one(
        &self,
        partition: i32,
        offset: Offset,
    ) -> Result<Option<Found>, ClientError> {
        let mut consumer = new_consumer(&self.client, None);
        consumer.assign(&self.topic, partition, StartPosition::At(offset)).await?;
        let Some(run) = consumer.poll_batches().await?.into_iter().next() else { return Ok(None) };
        let mut records = self.records(run);
        while !records.is_done() {
            if let Some(found) = records.step(|_| true)? {
                return Ok(Some(found));
            }
        }
        Ok(None)
    }

    /// Logs that a record is not sent. Its MQTT topic must not keep an older retained message.
    pub fn note_unsent(&self, partition: i32, found: &Found, retained: Option<&Mutex<Retained>>) {
        let topic = &*self.topic;
        match found {
            Found::Whole(_) => {}
            Found::TooLarge(record) => log_limited!(
                warn,
                topic,
                topic,
                partition,
                offset = record.offset.get(),
                "MQTT subscribers do not get a record, because it is too large; \
                 raise millrace.gateway.mqtt.max.packet.bytes"
            ),
            Found::Unreadable(end) => {
                log_limited!(
                    warn,
                    topic,
                    topic,
                    partition,
                    before_offset = end.get(),
                    "MQTT subscribers get neither a compressed batch with a record above 16 MiB, \
                     nor the earlier retained messages of its partition, which it may replace"
                );
                let starts = BTreeMap::from([(partition, *end)]);
                retained.inspect(|retained| retained.lock().forget_before(&starts));
            }
        }
    }

    async fn scan(&self, mut scan: Scan, retained: &Mutex<Retained>) -> Result<(), ClientError> {
        let copies =
            self.gateway.copies.topic_of(&self.topic).filter(|_| scan.source != Source::Log);
        if let Some(copies) = &copies {
            // The new pages must get each copy that is acknowledged by now.
            let end = self.end_of_copies(copies).await?.next;
            while retained.lock().tail().is_some_and(|tail| tail.next < end)
                && retained.lock().is_running(&scan)
            {
                sleep(MEMORY_PAUSE).await;
            }
        }
        let log = copies.as_ref().unwrap_or(&self.topic);
        let mut consumer = new_consumer(&self.client, Some(StartPosition::Earliest));
        for (index, (next, _)) in &scan.left {
            consumer.assign(log, *index, StartPosition::At(*next)).await?;
        }
        retained.lock().note_progress(&scan);
        while retained.lock().is_running(&scan) {
            for run in consumer.poll_batches().await? {
                self.scan_run(run, &scan, retained).await?;
            }
            scan.left.retain(|index, (next, end)| {
                *next = consumer.next_to_return(log, *index).unwrap_or(*next);
                next < end
            });
            retained.lock().note_progress(&scan);
        }
        Ok(())
    }

    async fn scan_run(
        &self,
        run: FetchedBatches,
        scan: &Scan,
        retained: &Mutex<Retained>,
    ) -> Result<(), ClientError> {
        let partition = run.partition;
        let Some((_, end)) = scan.left.get(&partition) else { return Ok(()) };
        let is_wanted = |record: &Record<'_>| {
            let key = record.key.filter(|key| record.offset < *end && *key >= scan.from.as_bytes());
            key.and_then(|key| str::from_utf8(key).ok())
                .is_some_and(|key| retained.lock().wants(key))
        };
        let mut records = self.records(run);
        while !records.is_done() && retained.lock().is_running(scan) {
            for _ in 0..SCAN_STEP {
                let Some(found) = records.step(is_wanted)? else { continue };
                self.note_unsent(
                    partition,
                    &found,
                    (scan.source == Source::Log).then_some(retained),
                );
                let (Found::Whole(record) | Found::TooLarge(record)) = found else { continue };
                let record = match scan.source {
                    Source::Log => record,
                    Source::Copies(id) => as_original(record, id),
                };
                let mut retained = retained.lock();
                if let Some(name) = self.routed_name(&record)
                    && retained.is_running(scan)
                {
                    retained.note_scanned(name, &record);
                }
            }
            tokio::task::yield_now().await;
        }
        Ok(())
    }

    /// The MQTT topic of a record, if its route leads here. Otherwise a writer of this topic could pose
    /// as one of another route.
    pub fn routed_name<'a>(&self, record: &'a ConsumerRecord) -> Option<&'a str> {
        let is_routed = |name: &&str| self.routes.target_of(name).topic() == Some(&self.topic);
        name_of(record).filter(is_routed)
    }

    fn records(&self, run: FetchedBatches) -> Records {
        Records { run, open: None, max_bytes: self.gateway.max_record_bytes() }
    }
}

impl Records {
    fn is_done(&self) -> bool {
        self.open.is_none() && self.run.batches.is_empty()
    }

    /// Opens a batch, decompresses a part of it, or passes a record. Returns the record if it is wanted.
    fn step(
        &mut self,
        is_wanted: impl Fn(&Record<'_>) -> bool,
    ) -> Result<Option<Found>, ClientError> {
        let found = self.try_step(is_wanted);
        self.open.take_if(|cursor| cursor.header().record_count == 0);
        let FetchedBatches { topic, partition, .. } = &self.run;
        found.map_err(|error| ClientError::Codec(format!("{topic}-{partition}: {error}")))
    }

    fn try_step(
        &mut self,
        is_wanted: impl Fn(&Record<'_>) -> bool,
    ) -> Result<Option<Found>, BatchError> {
        let run = &mut self.run;
        let Some(cursor) = &mut self.open else {
            if !run.batches.is_empty() {
                let cursor = self.open.insert(RecordCursor::new(&run.batches)?);
                run.batches = run.batches.slice(cursor.header().size..);
            }
            return Ok(None);
        };
        match cursor.peek()? {
            Step::Lacks(least) if least > MAX_UNPACKED_BYTES => {
                let end = cursor.header().last_offset().next();
                self.open = None;
                Ok(Some(Found::Unreadable(end)))
            }
            Step::Lacks(least) => {
                // Each window is decompressed from the batch's start, so later ones are larger.
                let ahead =
                    (cursor.passed_bytes() / 8).clamp(SCAN_WINDOW_BYTES, MAX_UNPACKED_BYTES);
                cursor.unpack(least.max(ahead)).map(|_| None)
            }
            Step::Record(record) => {
                let found = (record.offset >= run.from && is_wanted(&record))
                    .then(|| copy(run, cursor.header(), &record, self.max_bytes));
                cursor.pass(record.size);
                Ok(found)
            }
        }
    }
}

/// A consumer of committed records, with small answers.
pub fn new_consumer(client: &ClusterClient, out_of_range: Option<StartPosition>) -> Consumer {
    let options = ConsumerOptions {
        max_bytes: FEED_FETCH_BYTES,
        max_partition_bytes: FEED_FETCH_BYTES / 4,
        read_committed: true,
        out_of_range,
        ..ConsumerOptions::default()
    };
    Consumer::new(client, options)
}

fn copy(run: &FetchedBatches, batch: &BatchHeader, record: &Record<'_>, max_bytes: usize) -> Found {
    let owned = Bytes::copy_from_slice;
    let mut copy = ConsumerRecord {
        topic: run.topic.to_string(),
        partition: run.partition,
        offset: record.offset,
        timestamp: record.timestamp,
        is_append_time: batch.timestamp_type() == TimestampType::LogAppendTime,
        leader_epoch: batch.leader_epoch,
        delivery_count: None,
        key: record.key.filter(|key| key.len() <= u16::MAX.into()).map(owned),
        value: None,
        headers: Vec::new(),
    };
    if record.size + record.headers().count() * size_of::<(String, Option<Bytes>)>() > max_bytes {
        let flag = record.headers().filter(|header| header.key == b"mqtt.retain").last();
        let is_retained = flag.is_some_and(|header| header.value == Some(b"true"));
        copy.value = record.value.filter(|_| !is_retained).map(|_| Bytes::new());
        return Found::TooLarge(copy);
    }
    let headers = record
        .headers()
        .map(|header| (String::from_utf8_lossy(header.key).into_owned(), header.value.map(owned)));
    Found::Whole(ConsumerRecord {
        value: record.value.map(owned),
        headers: headers.collect(),
        ..copy
    })
}
