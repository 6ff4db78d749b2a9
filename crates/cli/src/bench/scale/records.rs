//! Writes numbered records, and finds each acknowledged one again at its offset.
//!
//! The writes are not idempotent. A retry may leave a second copy, which the reading passes over.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures::future::join_all;
use millrace_client::ClientError;
use millrace_client::admin::MAX_TOPICS_PER_REQUEST;
use millrace_command_support::failure::Failure;
use millrace_model::limits::MAX_DECOMPRESSED_BATCH_BYTES;
use millrace_model::{BrokerId, ErrorCode, map_of};
use millrace_protocol::batch::{self, BatchBuilder, BatchOptions};
use millrace_protocol::messages::fetch_request::{FetchPartition, FetchRequest, FetchTopic};
use millrace_protocol::messages::produce_request::{
    PartitionProduceData, ProduceRequest, TopicProduceData,
};
use millrace_tools::measure::Pool;

use super::topics::{Led, Topics, temporary};
use crate::bench::RECORDS_LOST;

/// Most records that are on their way at once.
const MAX_ROUND_RECORDS: u32 = 3_000;

/// At a steady rate, the records of this time are sent together.
const ROUND_INTERVAL: Duration = Duration::from_millis(50);

/// Most bytes that a fetch asks of one topic, and of all.
const FETCH_BYTES: [i32; 2] = [64 << 10, 16 << 20];

/// Why a topic was left out of the requests.
pub const NO_LEADER: &str = "a topic does not exist or has no leader";

/// For each topic, the numbers of records by their offsets.
type Offsets = BTreeMap<u32, BTreeMap<i64, u64>>;

/// The records of one run.
pub struct Records {
    pool: Pool,
    value_bytes: usize,
    next_number: u64,
    /// Topic, offset and number of each acknowledged record.
    acknowledged: Vec<(u32, i64, u64)>,
}

impl Records {
    /// No records yet.
    pub fn new(value_bytes: usize) -> Records {
        Records {
            pool: Pool::new(value_bytes),
            value_bytes,
            next_number: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Forgets the records, since their topics are gone.
    pub fn forget(&mut self) {
        self.acknowledged.clear();
    }

    /// Writes `count` records to a moving `window` of topics, at `rate` records a second.
    pub async fn write_window(
        &mut self,
        topics: &mut Topics,
        window: u32,
        count: u32,
        rate: Option<f64>,
    ) -> Result<(), Failure> {
        let began = Instant::now();
        let window = window.min(topics.count());
        let mut written = 0;
        while written < count {
            let round_began = Instant::now();
            let due = rate
                .map_or(count, |rate| ((began.elapsed().as_secs_f64() * rate) as u32).min(count));
            // A round ends with its pass over the window, so that it names no topic twice.
            let size =
                due.saturating_sub(written).min(MAX_ROUND_RECORDS).min(window - written % window);
            let round =
                (written..written + size).map(|record| topic_of(record, window, topics.count()));
            let round = round.collect();
            self.write(topics, round).await?;
            written += size;
            if written >= due && written < count {
                tokio::time::sleep(ROUND_INTERVAL.saturating_sub(round_began.elapsed())).await;
            }
        }
        Ok(())
    }

    /// Writes a record to each of these distinct topics, and repeats it until it is acknowledged.
    pub async fn write(&mut self, topics: &mut Topics, mut open: Vec<u32>) -> Result<(), Failure> {
        let patience = topics.patience();
        let mut is_retry = false;
        while let Some(obstacle) = self.try_write(topics, &mut open, is_retry).await? {
            patience.wait(&obstacle).await?;
            is_retry = true;
        }
        Ok(())
    }

    /// Sends a record to each of the `open` topics, and removes those that acknowledge it. Returns a
    /// reason if some remain.
    pub async fn try_write(
        &mut self,
        topics: &mut Topics,
        open: &mut Vec<u32>,
        is_retry: bool,
    ) -> Result<Option<String>, Failure> {
        let numbers = map_of(open.iter().copied().zip(self.next_number..));
        self.next_number += open.len() as u64;
        let leaders = topics.by_leader(open, is_retry).await;
        let sending = leaders.iter().map(|(leader, led)| self.send(topics, *leader, led, &numbers));
        let mut obstacle = NO_LEADER.to_owned();
        let mut done = BTreeSet::new();
        for result in join_all(sending).await.into_iter().flatten() {
            match result {
                Ok(record @ (topic, ..)) => {
                    self.acknowledged.push(record);
                    done.insert(topic);
                }
                Err(error) => obstacle = temporary(error)?,
            }
        }
        open.retain(|topic| !done.contains(topic));
        Ok((!open.is_empty()).then_some(obstacle))
    }

    async fn send(
        &self,
        topics: &Topics,
        leader: BrokerId,
        led: &Led,
        numbers: &BTreeMap<u32, u64>,
    ) -> Vec<Result<(u32, i64, u64), ClientError>> {
        let now = topics.cluster.host().clock.wall();
        let batches = Vec::from_iter(led.iter().map(|(topic, _)| {
            let number = numbers[topic];
            let mut batch = BatchBuilder::new(BatchOptions::default());
            batch.push(now, Some(&number.to_be_bytes()), Some(&self.value(number)), &[]);
            batch.build().expect("nothing is compressed")
        }));
        let topic_data = led.iter().zip(&batches).map(|((topic, name), batch)| TopicProduceData {
            name,
            topic_id: topics.id(*topic),
            partition_data: vec![PartitionProduceData {
                records: Some(batch),
                ..Default::default()
            }],
            ..Default::default()
        });
        let request = ProduceRequest {
            acks: -1,
            timeout_ms: topics.request_timeout_ms(),
            topic_data: topic_data.collect(),
            ..Default::default()
        };
        let answer = match topics.ask(leader, &request).await {
            Ok(answer) => answer,
            Err(error) => return vec![Err(error)],
        };
        let results = answer.responses.iter().filter_map(|answered| {
            let topic = topics.number(&answered.name, answered.topic_id)?;
            let partition = answered.partition_responses.first()?;
            let record = (topic, partition.base_offset, *numbers.get(&topic)?);
            Some(
                ClientError::check(partition.error_code, partition.error_message.clone())
                    .map(|()| record),
            )
        });
        results.collect()
    }

    fn value(&self, number: u64) -> Bytes {
        self.pool.piece(number, self.value_bytes)
    }

    /// Reads all acknowledged records, and returns how many they are. Fails with [`RECORDS_LOST`]
    /// if one is changed or cannot be read.
    pub async fn read_back(&mut self, topics: &mut Topics) -> Result<usize, Failure> {
        self.acknowledged.sort_unstable();
        let by_topic = Vec::from_iter(self.acknowledged.chunk_by(|one, other| one.0 == other.0));
        for batch in by_topic.chunks(MAX_TOPICS_PER_REQUEST) {
            let mut unread = Offsets::new();
            for (topic, offset, number) in batch.iter().copied().flatten() {
                if unread.entry(*topic).or_default().insert(*offset, *number).is_some() {
                    return Err(lost(topics, *topic, *offset, "the offset was acknowledged twice"));
                }
            }
            self.read(topics, unread).await?;
        }
        Ok(self.acknowledged.len())
    }

    async fn read(&self, topics: &mut Topics, mut unread: Offsets) -> Result<(), Failure> {
        let count = |unread: &Offsets| unread.values().map(BTreeMap::len).sum::<usize>();
        let mut patience = topics.patience();
        let mut is_retry = false;
        loop {
            let before = count(&unread);
            let leaders = topics.by_leader(&Vec::from_iter(unread.keys().copied()), is_retry).await;
            let fetching = leaders.iter().map(|(leader, led)| fetch(topics, *leader, led, &unread));
            let mut obstacle = "the log ends before it, or has no leader".to_owned();
            for result in join_all(fetching).await.into_iter().flatten() {
                match result {
                    Ok((topic, batches)) => {
                        let checked = self.check(&batches, unread.entry(topic).or_default());
                        checked.map_err(|(offset, why)| lost(topics, topic, offset, &why))?;
                    }
                    // A missing right says nothing about the records.
                    Err(error) if error.code() == Some(ErrorCode::TopicAuthorizationFailed) => {
                        return Err(error.into());
                    }
                    Err(error) => obstacle = error.to_string(),
                }
            }
            unread.retain(|_, offsets| !offsets.is_empty());
            let Some((topic, offsets)) = unread.first_key_value() else { return Ok(()) };
            is_retry = count(&unread) == before;
            if !is_retry {
                patience = topics.patience();
            } else if let Err(failure) = patience.wait(&obstacle).await {
                return Err(lost(topics, *topic, first_of(offsets), &failure.message));
            }
        }
    }

    /// Removes from `unread` what `batches` hold. The error has the offset of a wrong record.
    fn check(&self, batches: &[u8], unread: &mut BTreeMap<i64, u64>) -> Result<(), (i64, String)> {
        // The last batch of an answer may be cut off.
        for batch in batch::batches(batches).map_while(Result::ok) {
            let damaged = |error: batch::BatchError| (batch.base_offset().get(), error.to_string());
            for record in batch.records(MAX_DECOMPRESSED_BATCH_BYTES).map_err(damaged)?.iter() {
                let record = record.map_err(damaged)?;
                let offset = record.offset.get();
                let Some(number) = unread.remove(&offset) else { continue };
                if record.key != Some(&number.to_be_bytes())
                    || record.value != Some(&self.value(number))
                {
                    return Err((offset, "another record is there".to_owned()));
                }
                if !unread.is_empty() && first_of(unread) < offset {
                    return Err((first_of(unread), "the log skips it".to_owned()));
                }
            }
        }
        Ok(())
    }
}

/// The topic of a record of `write`.
fn topic_of(record: u32, window: u32, topics: u32) -> u32 {
    let window_start = record / window * window.div_ceil(10);
    (window_start + record % window) % topics
}

fn first_of(offsets: &BTreeMap<i64, u64>) -> i64 {
    offsets.keys().next().copied().unwrap_or(0)
}

fn lost(topics: &Topics, topic: u32, offset: i64, why: &str) -> Failure {
    let name = topics.name(topic);
    Failure::new(format!("the acknowledged record at offset {offset} of {name} is lost: {why}"))
        .with_exit_code(RECORDS_LOST)
}

/// The batches of each topic from its first unread offset on.
async fn fetch(
    topics: &Topics,
    leader: BrokerId,
    led: &Led,
    unread: &Offsets,
) -> Vec<Result<(u32, Bytes), ClientError>> {
    let [partition_max_bytes, max_bytes] = FETCH_BYTES;
    let wanted = led.iter().map(|(topic, name)| {
        let fetch_offset = first_of(&unread[topic]);
        let partitions =
            vec![FetchPartition { fetch_offset, partition_max_bytes, ..Default::default() }];
        FetchTopic { topic: name, topic_id: topics.id(*topic), partitions, ..Default::default() }
    });
    let request = FetchRequest { max_bytes, topics: wanted.collect(), ..Default::default() };
    let answer = match topics.ask(leader, &request).await {
        Ok(answer) => answer,
        Err(error) => return vec![Err(error)],
    };
    let results = answer.responses.iter().filter_map(|answered| {
        let topic = topics.number(&answered.topic, answered.topic_id)?;
        let partition = answered.partitions.first()?;
        let batches = partition.records.as_ref().and_then(|records| records.as_bytes()).cloned();
        Some(
            ClientError::check(partition.error_code, None)
                .map(|()| (topic, batches.unwrap_or_default())),
        )
    });
    results.collect()
}

#[cfg(test)]
mod tests {
    use millrace_model::Timestamp;

    use super::*;

    #[test]
    fn the_window_moves_by_a_tenth_and_wraps() {
        assert_eq!([0, 19, 20, 39, 79].map(|record| topic_of(record, 20, 25)), [0, 19, 2, 21, 0]);
    }

    #[test]
    fn a_record_counts_only_unchanged_and_at_its_offset() {
        let records = Records::new(10);
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for (delta, key, value) in [(0, 7_u64, 7), (2, 8, 8), (3, 9, 1)] {
            batch.push_at(
                delta,
                Timestamp(1),
                Some(&key.to_be_bytes()),
                Some(&records.value(value)),
                &[],
            );
        }
        let batch = batch.build().unwrap();
        let check = |expected: &[(i64, u64)]| {
            let mut unread = BTreeMap::from_iter(expected.iter().copied());
            records.check(&batch, &mut unread).map(|()| unread.len()).map_err(|(offset, _)| offset)
        };
        assert_eq!(check(&[(0, 7), (2, 8), (4, 10)]), Ok(1));
        assert_eq!(check(&[(0, 8)]), Err(0));
        assert_eq!(check(&[(1, 5), (2, 8)]), Err(1));
        assert_eq!(check(&[(3, 9)]), Err(3));
    }
}
