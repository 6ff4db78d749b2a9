//! A shard that adds numbers by subject.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use millrace_config::Config;
use millrace_coordinator::{Effects, Input, Now, RecordOrigin, ReplyTo, Shard, TransactionMarker};
use millrace_metadata::{Delta, Image};
use millrace_model::{ProducerEpoch, ProducerId, Timestamp};
use millrace_protocol::compression::Compression;
use millrace_protocol::messages::create_topics_request::CreatableTopic;

use crate::kind::{CoordinatorKind, DriverOptions, EncodedRecord, ShardId};

/// A subject whose records cannot be read again.
pub const BROKEN: i32 = 666;

/// A subject whose sum is its newest number outside a transaction, plus what transactions have added since.
pub const REPLACED: i32 = 777;

pub enum SumRequest {
    /// Adds numbers; answers the sum that comes of it.
    Add {
        subject: i32,
        numbers: Vec<i64>,
        atomic: bool,
        producer: Option<i64>,
    },
    Get(i32),
    GetAll,
    /// Answers -1 then.
    WaitUntil(Timestamp),
}

#[derive(Default)]
pub struct Sums {
    cluster: Arc<()>,
    /// The number of records that loads have decoded.
    pub decoded: AtomicUsize,
}

#[derive(Default)]
pub struct SumShard {
    sums: BTreeMap<i32, i64>,
    open: BTreeMap<ProducerId, Vec<(i32, i64)>>,
    waiting: Vec<(Timestamp, ReplyTo)>,
}

impl Shard for SumShard {
    type Request = SumRequest;
    type Response = i64;
    type Record = (i32, i64);
    type Event = i64;
    type Work = Infallible;
    type ClusterView<'a> = ();

    fn handle(
        &mut self,
        input: Input<SumRequest, i64>,
        now: Now,
        (): (),
    ) -> Effects<(i32, i64), i64> {
        let sum = |subject| self.sums.get(&subject).copied().unwrap_or(0);
        match input {
            Input::Loaded => Effects::default(),
            Input::Event(number) => Effects {
                records: vec![(i32::try_from(number).unwrap(), number)],
                ..Effects::default()
            },
            Input::Tick => {
                let (due, later) = self.waiting.iter().partition(|(at, _)| *at <= now.steady);
                self.waiting = later;
                let due: Vec<(Timestamp, ReplyTo)> = due;
                Effects {
                    replies: due.into_iter().map(|(_, to)| (to, -1)).collect(),
                    ..Effects::default()
                }
            }
            Input::Request { reply_to, request } => match request {
                SumRequest::Get(subject) => Effects::reply(reply_to, sum(subject)),
                SumRequest::GetAll => Effects::reply(reply_to, self.sums.values().sum()),
                SumRequest::WaitUntil(at) => {
                    self.waiting.push((at, reply_to));
                    Effects::default()
                }
                SumRequest::Add { subject, numbers, atomic, producer } => Effects {
                    replies: vec![(reply_to, sum(subject) + numbers.iter().sum::<i64>())],
                    records: numbers.into_iter().map(|n| (subject, n)).collect(),
                    atomic,
                    producer: producer.map(|id| (ProducerId(id), ProducerEpoch(0))),
                    after_commit: Vec::new(),
                },
            },
        }
    }

    fn replay(&mut self, record: (i32, i64), origin: RecordOrigin) {
        let (subject, number) = record;
        match origin.producer {
            Some(producer) => self.open.entry(producer).or_default().push((subject, number)),
            None if subject == REPLACED => _ = self.sums.insert(subject, number),
            None => *self.sums.entry(subject).or_default() += number,
        }
    }

    fn replay_marker(&mut self, marker: TransactionMarker) {
        for (subject, number) in self.open.remove(&marker.producer).unwrap_or_default() {
            if marker.committed {
                *self.sums.entry(subject).or_default() += number;
            }
        }
    }

    fn next_deadline(&self) -> Option<Timestamp> {
        self.waiting.iter().map(|(at, _)| *at).min()
    }
}

impl CoordinatorKind for Sums {
    type Shard = SumShard;
    type Request = SumRequest;
    type Response = i64;
    type Record = (i32, i64);
    type Event = i64;
    type Work = Infallible;
    type ClusterSnapshot = ();
    type Metrics = usize;

    const NAME: &str = "sums";
    const TOPIC: &str = "__sums";

    fn new_topic(_config: &Config) -> CreatableTopic {
        CreatableTopic { name: Self::TOPIC.to_owned(), ..Default::default() }
    }

    fn options(&self) -> DriverOptions {
        DriverOptions {
            commit_timeout: super::COMMIT_TIMEOUT,
            compression: Compression::None,
            load_bytes: 100,
        }
    }

    fn cluster(&self) -> Arc<()> {
        self.cluster.clone()
    }

    fn view(&self, _world: &()) {}

    fn update(&self, _config: &Arc<Config>, _image: &Arc<Image>, _delta: &Delta) {}

    fn events(&self, _delta: &Delta) -> Vec<i64> {
        Vec::new()
    }

    fn collect_metrics(&self, shard: &SumShard) -> usize {
        shard.sums.len()
    }

    fn conflict_key(&self, request: &SumRequest) -> Option<i32> {
        match request {
            SumRequest::Add { subject, .. } | SumRequest::Get(subject) => Some(*subject),
            SumRequest::GetAll | SumRequest::WaitUntil(_) => None,
        }
    }

    fn can_run_inline(&self, request: &SumRequest) -> bool {
        !matches!(request, SumRequest::GetAll)
    }

    fn after_commit(&self, _shard: ShardId, work: Infallible) {
        match work {}
    }

    fn replaces_earlier(key: &[u8]) -> bool {
        key == REPLACED.to_be_bytes()
    }

    fn encode(&self, record: &(i32, i64)) -> Result<EncodedRecord, String> {
        let (subject, number) = record;
        Ok(EncodedRecord {
            key: Bytes::copy_from_slice(&subject.to_be_bytes()),
            value: Some(Bytes::copy_from_slice(&number.to_be_bytes())),
        })
    }

    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<(i32, i64)>, String> {
        let subject = i32::from_be_bytes(key.try_into().unwrap());
        self.decoded.fetch_add(1, Ordering::Relaxed);
        if subject == BROKEN {
            return Err("broken".to_owned());
        }
        let number = i64::from_be_bytes(value.unwrap().try_into().unwrap());
        Ok(Some((subject, number)))
    }
}
