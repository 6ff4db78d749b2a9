//! A share session: the numbered requests of one member to one broker, on a connection of their own.

mod lease;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use millrace_model::{BrokerId, ErrorCode, Offset, TopicId, set_of};
use millrace_protocol::batch::{self, RecordCursor, Step};
use millrace_protocol::messages::share_acknowledge_request::{
    self as acknowledge, AcknowledgePartition, AcknowledgeTopic, ShareAcknowledgeRequest,
};
use millrace_protocol::messages::share_fetch_request::{
    self as fetch, FetchPartition, FetchTopic, ForgottenTopic, ShareFetchRequest,
};
use millrace_protocol::messages::share_fetch_response::PartitionData;

use super::{Acknowledged, ShareOptions, Verdict};
use crate::cluster::not_in_metadata;
use crate::consumer::{consumer_record, malformed_batch};
use crate::memory::OWN_BYTES;
use crate::{ClientError, ClusterClient, Connection, ConsumerRecord};
pub use lease::{Lease, LeaseHold};

const OPENING_EPOCH: i32 = 0;
const CLOSING_EPOCH: i32 = -1;

/// The acknowledge type of an acquired offset that has no record.
const GAP: i8 = 0;

/// Verdicts by partition and offset.
type Verdicts = BTreeMap<i32, BTreeMap<Offset, Verdict>>;

/// Offsets with one acknowledge type.
type Run = (RangeInclusive<i64>, i8);

/// What is asked of a broker, beside taking the verdicts.
pub(super) enum Request {
    /// Records of these partitions.
    Fetch(BTreeSet<i32>),
    Acknowledge,
    Close,
}

pub(super) struct Session {
    cluster: ClusterClient,
    options: ShareOptions,
    member: String,
    topic_id: TopicId,
    broker: BrokerId,
    connection: Option<Connection>,
    next_epoch: i32,
    /// The partitions that the broker has in the session.
    partitions: BTreeSet<i32>,
    /// Acquired offsets without records, by partition. Kafka acquires markers and compacted offsets.
    gaps: BTreeMap<i32, Vec<Run>>,
}

/// The outcome of one request.
pub(super) struct Answer {
    pub broker: BrokerId,
    /// The session, unless it has ended.
    pub session: Option<Session>,
    pub records: Vec<ConsumerRecord>,
    pub acknowledged: Vec<Acknowledged>,
    /// The errors of the request, and of fetched partitions.
    pub errors: Vec<ClientError>,
}

/// What a broker has answered to a request without an error of its own.
#[derive(Default)]
struct Response {
    records: Vec<ConsumerRecord>,
    /// The outcome of each partition's acknowledgements.
    outcomes: BTreeMap<i32, Result<(), ClientError>>,
    errors: Vec<ClientError>,
}

impl Session {
    pub(super) fn new(
        cluster: &ClusterClient,
        options: &ShareOptions,
        member: &str,
        topic_id: TopicId,
        broker: BrokerId,
    ) -> Session {
        Session {
            cluster: cluster.clone(),
            options: options.clone(),
            member: member.to_owned(),
            topic_id,
            broker,
            connection: None,
            next_epoch: OPENING_EPOCH,
            partitions: BTreeSet::new(),
            gaps: BTreeMap::new(),
        }
    }

    /// Sends one request. Any error of the whole request ends the session, and with it its locks.
    pub(super) async fn ask(mut self, request: Request, verdicts: Verdicts) -> Answer {
        let mut runs = std::mem::take(&mut self.gaps);
        for (partition, verdicts) in &verdicts {
            add_runs(runs.entry(*partition).or_default(), verdicts);
        }
        let renews = runs.values().flatten().any(|(_, kind)| *kind == Verdict::Renew as i8);
        let is_new = self.next_epoch == OPENING_EPOCH;
        let closes = matches!(request, Request::Close);
        let response = match request {
            Request::Fetch(wanted) if !renews && (!is_new || runs.is_empty()) => {
                self.fetch(wanted, runs).await
            }
            _ if is_new => Err(ClientError::of(ErrorCode::ShareSessionNotFound)),
            _ => self.acknowledge(runs, renews, closes).await,
        };
        let broker = self.broker;
        let session = (response.is_ok() && !closes).then_some(self);
        let Response { records, mut outcomes, errors } = response.unwrap_or_else(|error| {
            let copy = || ClientError::Broker {
                code: error.code().unwrap_or(ErrorCode::NetworkException),
                message: error.code().is_none().then(|| error.to_string()),
            };
            let outcomes = verdicts.keys().map(|partition| (*partition, Err(copy()))).collect();
            Response { records: Vec::new(), outcomes, errors: vec![error] }
        });
        let acknowledged = verdicts.into_iter().map(|(partition, verdicts)| {
            let unanswered = || Err(ClientError::of(ErrorCode::InvalidRecordState));
            let error = outcomes.remove(&partition).unwrap_or_else(unanswered).err();
            Acknowledged { partition, verdicts, error }
        });
        Answer { broker, session, records, acknowledged: acknowledged.collect(), errors }
    }

    async fn fetch(
        &mut self,
        wanted: BTreeSet<i32>,
        mut runs: BTreeMap<i32, Vec<Run>>,
    ) -> Result<Response, ClientError> {
        let named = set_of(wanted.iter().chain(runs.keys()).copied());
        let forgotten = &(&self.partitions | &named) - &wanted;
        let partitions = named.into_iter().map(|partition_index| {
            let batches = runs.remove(&partition_index).into_iter().flatten();
            let batches = batches.map(|(offsets, kind)| fetch::AcknowledgementBatch {
                first_offset: *offsets.start(),
                last_offset: *offsets.end(),
                acknowledge_types: vec![kind],
                ..Default::default()
            });
            let acknowledgement_batches = batches.collect();
            FetchPartition { partition_index, acknowledgement_batches, ..Default::default() }
        });
        let forgotten = (!forgotten.is_empty())
            .then(|| ForgottenTopic::new(self.topic_id.0, forgotten.into_iter().collect()));
        let share_session_epoch = self.take_epoch();
        let ShareOptions { max_wait, min_bytes, max_bytes, max_records, is_exact, .. } =
            self.options;
        let request = ShareFetchRequest {
            group_id: Some(self.options.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch,
            max_wait_ms: i32::try_from(max_wait.as_millis()).unwrap_or(i32::MAX),
            min_bytes,
            max_bytes,
            max_records,
            batch_size: max_records,
            share_acquire_mode: is_exact.into(),
            topics: vec![FetchTopic::new(self.topic_id.0, partitions.collect())],
            forgotten_topics_data: forgotten.into_iter().collect(),
            ..Default::default()
        };
        self.partitions = wanted;
        let limit = self.cluster.request_timeout() + max_wait;
        let answer = self.connect().await?.call(&request, limit).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let mut response = Response::default();
        for data in answer.responses.into_iter().flat_map(|topic| topic.partitions) {
            let gaps = read_records(&self.options.topic, &data, &mut response.records)?;
            self.gaps.extend((!gaps.is_empty()).then_some((data.partition_index, gaps)));
            let outcome =
                ClientError::check(data.acknowledge_error_code, data.acknowledge_error_message);
            response.outcomes.insert(data.partition_index, outcome);
            response.errors.extend(ClientError::check(data.error_code, data.error_message).err());
        }
        Ok(response)
    }

    async fn acknowledge(
        &mut self,
        runs: BTreeMap<i32, Vec<Run>>,
        is_renew_ack: bool,
        closes: bool,
    ) -> Result<Response, ClientError> {
        let partitions = Vec::from_iter(runs.into_iter().map(|(partition, runs)| {
            let batches =
                runs.into_iter().map(|(offsets, kind)| acknowledge::AcknowledgementBatch {
                    first_offset: *offsets.start(),
                    last_offset: *offsets.end(),
                    acknowledge_types: vec![kind],
                    ..Default::default()
                });
            AcknowledgePartition::new(partition, batches.collect())
        }));
        let topic =
            (!partitions.is_empty()).then(|| AcknowledgeTopic::new(self.topic_id.0, partitions));
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.options.group.clone()),
            member_id: Some(self.member.clone()),
            share_session_epoch: if closes { CLOSING_EPOCH } else { self.take_epoch() },
            is_renew_ack,
            topics: topic.into_iter().collect(),
            ..Default::default()
        };
        let limit = self.cluster.request_timeout();
        let answer = self.connect().await?.call(&request, limit).await?;
        ClientError::check(answer.error_code, answer.error_message)?;
        let partitions = answer.responses.into_iter().flat_map(|topic| topic.partitions);
        let outcomes = partitions.map(|data| {
            (data.partition_index, ClientError::check(data.error_code, data.error_message))
        });
        Ok(Response { outcomes: outcomes.collect(), ..Response::default() })
    }

    fn take_epoch(&mut self) -> i32 {
        let epoch = self.next_epoch;
        self.next_epoch = epoch.checked_add(1).unwrap_or(1);
        epoch
    }

    async fn connect(&mut self) -> Result<Connection, ClientError> {
        if let Some(connection) = &self.connection {
            return Ok(connection.clone());
        }
        let node = self.cluster.cached_broker(self.broker);
        let node = node.ok_or_else(|| not_in_metadata(self.broker))?;
        let connection = self.cluster.open_dedicated(&node).await?;
        Ok(self.connection.insert(connection).clone())
    }
}

/// Adds verdicts to `runs`, which stay in ascending order.
fn add_runs(runs: &mut Vec<Run>, verdicts: &BTreeMap<Offset, Verdict>) {
    for (offset, verdict) in verdicts {
        let offset = offset.get();
        match runs.last_mut() {
            Some((last, kind)) if *last.end() + 1 == offset && *kind == *verdict as i8 => {
                *last = *last.start()..=offset;
            }
            _ => runs.push((offset..=offset, *verdict as i8)),
        }
    }
    runs.sort_unstable_by_key(|(offsets, _)| *offsets.start());
}

/// Appends the acquired records of a partition to `records`. Returns the other acquired offsets.
fn read_records(
    topic: &str,
    data: &PartitionData,
    records: &mut Vec<ConsumerRecord>,
) -> Result<Vec<Run>, ClientError> {
    let partition = data.partition_index;
    let broken = |error: &dyn std::fmt::Display| malformed_batch(topic, partition, error);
    let bytes = data.records.as_ref().and_then(|records| records.as_bytes());
    let bytes = bytes.cloned().unwrap_or_default();
    let acquired = &data.acquired_records;
    let first = records.len();
    for batch in batch::batches(&bytes).map_while(Result::ok) {
        let header = batch.header().map_err(|error| broken(&error))?;
        if header.is_control() {
            continue;
        }
        let batch = bytes.slice_ref(batch.bytes);
        let mut cursor = RecordCursor::new(&batch).map_err(|error| broken(&error))?;
        let last_acquired = acquired.last().map_or(-1, |range| range.last_offset);
        while cursor.header().record_count > 0 {
            let record = match cursor.peek().map_err(|error| broken(&error))? {
                Step::Record(record) if record.offset.get() > last_acquired => break,
                Step::Record(record) => record,
                Step::Lacks(least) => {
                    let window = least.max(cursor.passed_bytes()).max(OWN_BYTES);
                    cursor.unpack(window).map_err(|error| broken(&error))?;
                    continue;
                }
            };
            let offset = record.offset.get();
            let range = acquired.get(acquired.partition_point(|range| range.last_offset < offset));
            if let Some(range) = range.filter(|range| range.first_offset <= offset) {
                let delivery_count = Some(range.delivery_count);
                let plain = consumer_record(topic, partition, &header, &record);
                records.push(ConsumerRecord { delivery_count, ..plain });
            }
            cursor.pass(record.size);
        }
    }
    let ranges = acquired.iter().map(|range| range.first_offset..=range.last_offset);
    Ok(gaps(ranges, records[first..].iter().map(|record| record.offset.get())))
}

/// The parts of `acquired` that lack one of the `offsets`. Both ascend.
fn gaps(
    acquired: impl Iterator<Item = RangeInclusive<i64>>,
    offsets: impl Iterator<Item = i64>,
) -> Vec<Run> {
    let mut offsets = offsets.peekable();
    let mut gaps = Vec::new();
    for range in acquired {
        let mut next = *range.start();
        while let Some(offset) = offsets.next_if(|offset| offset <= range.end()) {
            gaps.extend((next < offset).then(|| (next..=offset - 1, GAP)));
            next = offset.saturating_add(1);
        }
        gaps.extend((next <= *range.end()).then(|| (next..=*range.end(), GAP)));
    }
    gaps
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn gaps_and_verdicts_become_ascending_runs() {
        let mut runs = gaps([3..=8, 10..=11, 20..=20].into_iter(), [4, 5, 7, 8, 20].into_iter());
        assert_eq!(runs, [(3..=3, GAP), (6..=6, GAP), (10..=11, GAP)]);
        let verdict = |offset| if offset == 8 { Verdict::Reject } else { Verdict::Accept };
        add_runs(&mut runs, &[4, 5, 7, 8].map(|offset| (Offset(offset), verdict(offset))).into());
        let expected = [(3, 3, GAP), (4, 5, 1), (6, 6, GAP), (7, 7, 1), (8, 8, 3), (10, 11, GAP)];
        assert_eq!(runs, expected.map(|(first, last, kind)| (first..=last, kind)));
    }
}
