//! Look-up by key: the newest record of a key, or its history.
//!
//! Producers choose partitions in different ways, and a topic may have grown. So all partitions are
//! asked at once, in one request to each leader. A broker reads only so much for one request, so a
//! search without an index takes several rounds.

use std::cmp::Reverse;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use millrace_model::{BrokerId, ErrorCode, LeaderEpoch, Offset, Timestamp, set_of};
use millrace_protocol::messages::look_up_key_request::{LookUpKeyRequest, LookUpPartition};
use millrace_protocol::messages::look_up_key_response::{
    FoundRecord, LookUpKeyResponse, LookUpResult,
};

use crate::admin::MAX_PARTITIONS_PER_REQUEST;
use crate::schemas::{EncodedKey, RecordPart};
use crate::{ClientError, ClusterClient, ConsumerRecord, Refresh, RetryPolicy};

/// Records that one request for a history asks of a partition.
const PAGE_RECORDS: usize = 500;

/// A key in a topic.
#[derive(Clone, Debug)]
pub struct KeyQuery {
    /// The topic's name.
    pub topic: String,
    /// The key.
    pub key: Bytes,
    /// Other bytes that stand for the same key.
    pub encodings: Vec<EncodedKey>,
    /// The partitions to ask; `None` asks all.
    pub partitions: Option<Vec<i32>>,
}

impl KeyQuery {
    /// A key in all partitions of a topic.
    pub fn new(topic: impl Into<String>, key: impl Into<Bytes>) -> KeyQuery {
        KeyQuery { topic: topic.into(), key: key.into(), encodings: Vec::new(), partitions: None }
    }

    /// The key and its encodings, each once.
    pub fn all_bytes(&self) -> Vec<Bytes> {
        let encoded = self.encodings.iter().map(|key| &key.bytes);
        set_of(encoded.chain([&self.key])).into_iter().cloned().collect()
    }

    /// Whether a record with one of [`KeyQuery::all_bytes`] has this key.
    fn matches(&self, record: &ConsumerRecord) -> bool {
        let has_header = RecordPart::Key.schema_header(record).is_some();
        let is_encoding = |key: &EncodedKey| {
            record.key.as_ref() == Some(&key.bytes) && (has_header || !key.needs_header)
        };
        // Beside a header the bytes are an encoding: Avro writes the number 25 as the text `2`.
        let may_be_text = !has_header || self.encodings.is_empty();
        may_be_text && record.key.as_ref() == Some(&self.key)
            || self.encodings.iter().any(is_encoding)
    }
}

/// What one request has found in one partition.
#[derive(Clone, Debug)]
pub struct KeyPage {
    /// The partition's number.
    pub partition: i32,
    /// The records, in the order of the search. They have no leader epoch.
    pub records: Vec<ConsumerRecord>,
    /// Where the search goes on: the first offset that is left going forward, or the end of those that
    /// are left going back. `None` if it has not begun.
    pub cursor: Option<Offset>,
    /// Whether no offset is left.
    pub is_complete: bool,
    /// From the log start to the last stable offset; `None` if the request has not come to this
    /// partition.
    pub offsets: Option<(Offset, Offset)>,
    /// Bytes that the broker has read for it.
    pub read_bytes: u64,
}

/// What one request to each leader has found.
#[derive(Clone, Debug, Default)]
pub struct KeyRound {
    /// A page for each partition that was asked.
    pub pages: Vec<KeyPage>,
    /// How many partitions the brokers know of the topic.
    pub partition_count: i32,
    /// How long a quota makes the next request wait.
    pub throttle: Duration,
}

/// How far a search has come.
#[derive(Clone, Copy, Debug, Default)]
pub struct KeyProgress {
    /// Bytes that brokers have read for it.
    pub read_bytes: u64,
    /// Offsets of the partitions that have answered.
    pub offsets: u64,
    /// Those of them that are still to be searched.
    pub offsets_left: u64,
}

/// A look-up that goes on page by page. It sees what a `read_committed` consumer sees.
pub struct KeySearch {
    cluster: ClusterClient,
    query: KeyQuery,
    is_history: bool,
    /// [`KeyQuery::all_bytes`].
    keys: Vec<Bytes>,
    /// By the place in `keys`, and the partition. Brokers search for one key at a time.
    partitions: BTreeMap<(usize, i32), Searched>,
    read_bytes: u64,
    throttle: Duration,
}

/// The state of a search in one partition.
#[derive(Default)]
struct Searched {
    cursor: Option<Offset>,
    /// The offsets to search, as the first answer gave them.
    offsets: Option<(Offset, Offset)>,
    /// The search is at the records that were appended while it ran.
    is_catching_up: bool,
    is_done: bool,
    /// Records that are not handed out yet.
    found: VecDeque<ConsumerRecord>,
}

impl ClusterClient {
    /// The newest record of a key: that with the highest offset within a partition, and with the latest
    /// timestamp among partitions. A tombstone is a record without a value.
    pub async fn newest_record(
        &self,
        query: &KeyQuery,
    ) -> Result<Option<ConsumerRecord>, ClientError> {
        let mut search = self.search_newest(query).await?;
        let mut newest = None;
        while let Some(mut page) = search.next_page().await? {
            newest = page.pop();
        }
        Ok(newest)
    }

    /// Like [`ClusterClient::newest_record`], for a caller that shows progress or has a limit. Only the
    /// last page can have a record.
    pub async fn search_newest(&self, query: &KeyQuery) -> Result<KeySearch, ClientError> {
        KeySearch::begin(self, query, false).await
    }

    /// All records of a key, oldest first: by offset within a partition, and by timestamp among them.
    pub async fn key_history(&self, query: &KeyQuery) -> Result<KeySearch, ClientError> {
        KeySearch::begin(self, query, true).await
    }

    /// Asks for at most `max_records` of each of these partitions, from their cursors on. It repeats
    /// the round while a leader changes. The partitions and encodings of `query` are not used.
    pub async fn look_up_key(
        &self,
        query: &KeyQuery,
        oldest_first: bool,
        max_records: usize,
        cursors: &[(i32, Option<Offset>)],
    ) -> Result<KeyRound, ClientError> {
        let request = LookUpKeyRequest {
            topic: query.topic.clone(),
            key: query.key.clone(),
            oldest_first,
            max_records: i32::try_from(max_records).unwrap_or(i32::MAX),
            ..Default::default()
        };
        let topic = query.topic.as_str();
        let policy = RetryPolicy { refresh: Refresh::Topic(topic), ..self.retry_policy(topic) };
        self.retry_with(&policy, || Box::pin(self.ask_leaders_for_key(&request, cursors))).await
    }

    async fn ask_leaders_for_key(
        &self,
        request: &LookUpKeyRequest,
        cursors: &[(i32, Option<Offset>)],
    ) -> Result<KeyRound, ClientError> {
        let topic = self.topic(&request.topic).await?;
        let mut by_leader: BTreeMap<BrokerId, Vec<LookUpPartition>> = BTreeMap::new();
        for (index, cursor) in cursors {
            let leader = topic.partition(*index).and_then(|partition| partition.leader);
            let leader = leader.ok_or_else(|| ClientError::of(ErrorCode::LeaderNotAvailable))?;
            let asked = LookUpPartition::new(*index, cursor.map_or(-1, Offset::get));
            by_leader.entry(leader).or_default().push(asked);
        }
        let calls = by_leader.into_iter().map(|(leader, partitions)| async move {
            let asked = partitions.len();
            let request = LookUpKeyRequest { partitions, ..request.clone() };
            let connection = self.broker(leader).await?;
            let answer: LookUpKeyResponse =
                connection.call(&request, self.request_timeout()).await?;
            if answer.partitions.len() != asked {
                return Err(ClientError::Codec(
                    "the answer to a look-up lacks partitions".to_owned(),
                ));
            }
            Ok(answer)
        });
        let mut round = KeyRound::default();
        for answer in join_all(calls).await {
            let answer = answer?;
            let throttle = Duration::from_millis(answer.throttle_time_ms.try_into().unwrap_or(0));
            round.throttle = round.throttle.max(throttle);
            round.partition_count = round.partition_count.max(answer.partition_count);
            for result in answer.partitions {
                ClientError::check(result.error_code, None)?;
                round.pages.push(page(request, result));
            }
        }
        Ok(round)
    }
}

fn page(request: &LookUpKeyRequest, result: LookUpResult) -> KeyPage {
    let partition = result.partition_index;
    let record = |found: FoundRecord| ConsumerRecord {
        topic: request.topic.clone(),
        partition,
        offset: Offset(found.offset),
        timestamp: Timestamp(found.timestamp),
        is_append_time: found.is_log_append_time,
        leader_epoch: LeaderEpoch::NONE,
        delivery_count: None,
        key: Some(request.key.clone()),
        value: found.value,
        headers: Vec::from_iter(
            found
                .headers
                .into_iter()
                .map(|header| (String::from_utf8_lossy(&header.name).into_owned(), header.value)),
        ),
    };
    let offsets = (Offset(result.log_start_offset), Offset(result.last_stable_offset));
    KeyPage {
        partition,
        records: result.records.into_iter().map(record).collect(),
        cursor: (result.cursor >= 0).then_some(Offset(result.cursor)),
        is_complete: result.is_complete,
        offsets: (result.last_stable_offset >= 0).then_some(offsets),
        read_bytes: result.scanned_bytes.try_into().unwrap_or(0),
    }
}

impl KeySearch {
    async fn begin(
        cluster: &ClusterClient,
        query: &KeyQuery,
        is_history: bool,
    ) -> Result<KeySearch, ClientError> {
        let mut topic = cluster.topic(&query.topic).await?;
        let asked = query.partitions.iter().flatten();
        if asked.clone().any(|index| topic.partition(*index).is_none()) {
            topic = cluster.fetch_topic(&query.topic, false).await?.into();
        }
        if let Some(index) = asked.clone().find(|index| topic.partition(**index).is_none()) {
            let message = Some(format!("topic {} has no partition {index}", query.topic));
            return Err(ClientError::Broker { code: ErrorCode::UnknownTopicOrPartition, message });
        }
        let all = || topic.partitions.iter().map(|partition| partition.index).collect();
        let indexes: Vec<i32> = query.partitions.clone().unwrap_or_else(all);
        let mut search = KeySearch {
            cluster: cluster.clone(),
            query: query.clone(),
            is_history,
            keys: query.all_bytes(),
            partitions: BTreeMap::new(),
            read_bytes: 0,
            throttle: Duration::ZERO,
        };
        indexes.into_iter().for_each(|index| search.add_partition(index));
        Ok(search)
    }

    fn add_partition(&mut self, index: i32) {
        for place in 0..self.keys.len() {
            self.partitions.entry((place, index)).or_default();
        }
    }

    /// Asks the brokers once more. The page may be empty; `None` follows the last one.
    pub async fn next_page(&mut self) -> Result<Option<Vec<ConsumerRecord>>, ClientError> {
        let open = self.partitions.iter().filter(|(_, partition)| partition.must_be_asked());
        let Some(place) = open.clone().next().map(|((place, _), _)| *place) else {
            return Ok(None);
        };
        let open = open.take_while(|((of_key, _), _)| *of_key == place);
        let open = open.map(|((_, index), partition)| (*index, partition.cursor));
        let cursors = Vec::from_iter(open.take(MAX_PARTITIONS_PER_REQUEST));
        if !self.throttle.is_zero() {
            tokio::time::sleep(self.throttle).await;
        }
        let max_records = if self.is_history { PAGE_RECORDS } else { 1 };
        let query = KeyQuery::new(self.query.topic.as_str(), self.keys[place].clone());
        let round =
            self.cluster.look_up_key(&query, self.is_history, max_records, &cursors).await?;
        self.throttle = round.throttle;
        for page in round.pages {
            self.read_bytes += page.read_bytes;
            match self.partitions.get_mut(&(place, page.partition)) {
                Some(partition) if self.is_history => partition.go_forward(page),
                Some(partition) => partition.go_back(page),
                None => {}
            }
        }
        let known = self.partitions.len() / self.keys.len();
        let has_grown = usize::try_from(round.partition_count).unwrap_or(0) > known;
        if has_grown && self.query.partitions.is_none() {
            for partition in self.cluster.fetch_topic(&self.query.topic, false).await?.partitions {
                self.add_partition(partition.index);
            }
        }
        Ok(Some(if self.is_history { self.take_oldest() } else { self.take_newest() }))
    }

    /// How far the search has come.
    pub fn progress(&self) -> KeyProgress {
        let mut progress = KeyProgress { read_bytes: self.read_bytes, ..KeyProgress::default() };
        let between = |from: Offset, to: Offset| u64::try_from(to.get() - from.get()).unwrap_or(0);
        for partition in self.partitions.values() {
            let Some((start, end)) = partition.offsets else { continue };
            progress.offsets += between(start, end);
            progress.offsets_left += match partition.cursor {
                _ if partition.is_done => 0,
                Some(cursor) if self.is_history => between(cursor, end),
                Some(cursor) => between(start, cursor),
                None => between(start, end),
            };
        }
        progress
    }

    /// Whether no page is left.
    pub fn is_complete(&self) -> bool {
        self.partitions.values().all(|partition| partition.is_done)
    }

    fn take_newest(&mut self) -> Vec<ConsumerRecord> {
        if !self.is_complete() {
            return Vec::new();
        }
        let found = self.partitions.values_mut().filter_map(|one| one.found.pop_front());
        let mut found = Vec::from_iter(found.filter(|record| self.query.matches(record)));
        found.sort_by_key(|record| (record.partition, Reverse(record.offset)));
        found.dedup_by_key(|record| record.partition);
        Vec::from_iter(found.into_iter().max_by_key(|record| record.timestamp))
    }

    /// Hands out records for as long as no partition can bring an older one.
    fn take_oldest(&mut self) -> Vec<ConsumerRecord> {
        let mut page = Vec::new();
        if self.partitions.values().any(Searched::must_be_asked) {
            return page;
        }
        let with_records = self.partitions.values_mut().filter(|one| !one.found.is_empty());
        let mut with_records: Vec<&mut Searched> = with_records.collect();
        let next_time = |one: &Searched| {
            one.found.front().map(|record| (record.timestamp, record.partition, record.offset))
        };
        while let Some(oldest) = (with_records.iter_mut())
            .filter(|one| !one.found.is_empty())
            .min_by_key(|one| next_time(one))
        {
            page.extend(oldest.found.pop_front().filter(|record| self.query.matches(record)));
            if oldest.must_be_asked() {
                break;
            }
        }
        page
    }
}

impl Searched {
    fn must_be_asked(&self) -> bool {
        !self.is_done && self.found.is_empty()
    }

    /// A history ends at the offsets of its first answer, however fast its key is written.
    fn go_forward(&mut self, page: KeyPage) {
        self.offsets = self.offsets.or(page.offsets);
        let Some((_, end)) = self.offsets else { return };
        self.cursor = page.cursor;
        self.is_done = page.is_complete || self.cursor >= Some(end);
        self.found.extend(page.records.into_iter().filter(|record| record.offset < end));
    }

    fn go_back(&mut self, page: KeyPage) {
        let Some(now) = page.offsets else { return };
        let (start, end) = *self.offsets.get_or_insert(now);
        self.cursor = page.cursor;
        self.found.extend(page.records);
        self.is_done = !self.found.is_empty() || page.is_complete || self.cursor <= Some(start);
        if self.is_done && self.found.is_empty() && now.1 > end && !self.is_catching_up {
            // Compaction may have removed the key's record for one that came during the search.
            *self = Searched {
                offsets: Some((end, now.1)),
                is_catching_up: true,
                ..Searched::default()
            };
        }
    }
}
