//! Reads a topic from a cursor on, for a page or a tail. It has connections of its own and fetches only
//! when it is asked, so a slow caller slows nothing else.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use millrace_client::{
    ClusterClient, Consumer, ConsumerOptions, ConsumerRecord, StartPosition, TopicMetadata,
};
use millrace_host::Reservation;
use millrace_model::{ErrorCode, Offset, Timestamp, map_of};

use super::cursor::Cursor;
use super::record::{Encoding, Record};
use crate::http::call::Call;
use crate::http::error::{Error, Result};
use crate::http::limits::{FETCH_BYTES, MAX_READ_PARTITIONS, RECORDS_AT_ONCE};
use crate::http::write::no_partition;

/// A `read_committed` consumer without a group.
pub struct Reader {
    /// The place behind the last record that was taken.
    pub cursor: Cursor,
    client: ClusterClient,
    consumer: Consumer,
    topic: String,
    /// The one partition to read, if the request names it.
    only: Option<i32>,
    encoding: Encoding,
    fetched: VecDeque<ConsumerRecord>,
    _place: Reservation,
}

impl Reader {
    /// Begins where the request says, or else at `default`. A fetch waits up to `max_wait`.
    pub async fn open(
        call: &Call,
        place: Reservation,
        default: StartPosition,
        max_wait: Duration,
    ) -> Result<Reader> {
        let topic = call.name("topic")?;
        let start = start_of(call)?.unwrap_or(default);
        let given = call.header("last-event-id").or_else(|| call.parameter("cursor"));
        let malformed = || Error::invalid("The cursor is malformed; pass it as it was given.");
        let given = given.map(|text| Cursor::parse(text).ok_or_else(malformed)).transpose()?;
        let options = ConsumerOptions {
            max_wait,
            max_bytes: FETCH_BYTES,
            max_partition_bytes: FETCH_BYTES / 2,
            read_committed: true,
            ..ConsumerOptions::default()
        };
        let client = call.session.client.clone();
        let found = client.fetch_topic(&topic, false).await?;
        // A partition that a cursor lacks was added after it was made.
        let start = if given.is_some() { StartPosition::Earliest } else { start };
        let given = given.unwrap_or_else(|| Cursor { topic_id: found.id, next: BTreeMap::new() });
        let mut reader = Reader {
            cursor: Cursor { topic_id: given.topic_id, next: BTreeMap::new() },
            consumer: Consumer::new(&client, options),
            only: call.number("partition")?,
            encoding: Encoding::of(call)?,
            fetched: VecDeque::new(),
            _place: place,
            client,
            topic,
        };
        reader.assign_missing(&found, &given.next, start).await?;
        Ok(reader)
    }

    /// Also reads the partitions that the topic has gained.
    pub async fn follow_growth(&mut self) -> Result<()> {
        let found = self.client.fetch_topic(&self.topic, false).await?;
        self.assign_missing(&found, &BTreeMap::new(), StartPosition::Earliest).await
    }

    async fn assign_missing(
        &mut self,
        found: &TopicMetadata,
        given: &BTreeMap<i32, Offset>,
        start: StartPosition,
    ) -> Result<()> {
        self.check_topic(found)?;
        let wanted = match self.only {
            Some(index) if found.partition(index).is_none() => {
                return Err(no_partition(&self.topic, index));
            }
            Some(index) => vec![index],
            None => found.partitions.iter().map(|partition| partition.index).collect(),
        };
        if wanted.len() > MAX_READ_PARTITIONS {
            return Err(Error::invalid(format!(
                "The topic has more than {MAX_READ_PARTITIONS} partitions; name one with partition."
            )));
        }
        if wanted.len() > 1 && matches!(start, StartPosition::At(_)) {
            return Err(Error::invalid(
                "An offset belongs to one partition; name it with partition.",
            ));
        }
        for index in wanted {
            if !self.cursor.next.contains_key(&index) {
                let start = given.get(&index).map_or(start, |next| StartPosition::At(*next));
                let next = self.consumer.assign(&self.topic, index, start).await?;
                self.cursor.next.insert(index, next);
            }
        }
        Ok(())
    }

    fn check_topic(&self, found: &TopicMetadata) -> Result<()> {
        let gone = "The cursor belongs to another topic, or to a deleted one; begin without it.";
        if found.id == self.cursor.topic_id { Ok(()) } else { Err(Error::new(410, gone)) }
    }

    /// Where the partitions end now. One without a leader is left out.
    pub async fn ends(&mut self) -> BTreeMap<i32, Offset> {
        let all = Vec::from_iter(self.cursor.next.keys().map(|index| (self.topic.clone(), *index)));
        let latest = millrace_model::special_timestamps::LATEST;
        let ends = self.client.list_offsets(&all, latest, true).await;
        map_of(ends.into_iter().map(|((_, index), (end, _))| (index, end)))
    }

    /// Whether the cursor is known to have come to these ends in all partitions.
    pub fn has_reached(&self, ends: &BTreeMap<i32, Offset>) -> bool {
        self.cursor.next.iter().all(|(index, next)| ends.get(index).is_some_and(|end| next >= end))
    }

    /// Waits for the next answer of a broker, unless records are left to take. Cancelling loses no
    /// record, but the reader must not be used after an error.
    pub async fn fetch(&mut self) -> Result<()> {
        if !self.fetched.is_empty() {
            return Ok(());
        }
        let polled = self.consumer.poll_up_to(RECORDS_AT_ONCE).await.map_err(|error| {
            let gone = "The topic does not have the next offset, perhaps because of retention; \
                        begin again with from=earliest.";
            let is_gone = error.code() == Some(ErrorCode::OffsetOutOfRange);
            if is_gone { Error::new(410, gone) } else { error.into() }
        })?;
        if let Some(found) = self.client.cached_topic(&self.topic) {
            self.check_topic(&found)?;
        }
        self.fetched = polled.into();
        Ok(())
    }

    /// The next fetched record. The cursor moves behind it; after the last one also behind markers and
    /// aborted records.
    pub fn take(&mut self) -> Option<Record> {
        let record = self.fetched.pop_front();
        if let Some(record) = &record {
            self.cursor.next.insert(record.partition, record.offset.next());
        }
        if self.fetched.is_empty() && self.consumer.is_drained() {
            for (index, next) in &mut self.cursor.next {
                *next = self.consumer.position(&self.topic, *index).map_or(*next, |(at, _)| at);
            }
        }
        record.map(|record| Record::new(&record, self.encoding))
    }
}

fn start_of(call: &Call) -> Result<Option<StartPosition>> {
    Ok(match (call.parameter("from"), call.number("since")?) {
        (Some(_), Some(_)) => return Err(Error::invalid("Give from or since, not both.")),
        (Some("earliest"), None) => Some(StartPosition::Earliest),
        (Some("latest"), None) => Some(StartPosition::Latest),
        (Some(other), None) => {
            let wrong = format!("from is '{other}'; write earliest, latest or an offset.");
            let offset = call.number("from").map_err(|_| Error::invalid(wrong))?;
            offset.map(|offset| StartPosition::At(Offset(offset)))
        }
        (None, since) => since.map(|since| StartPosition::Since(Timestamp(since))),
    })
}
