//! Writes records in batches and in order, and sends a batch again until it is acknowledged or its
//! time is over.
//!
//! [`Producer::send`] puts a record into its partition's open batch. A task (`sender`) sends batches that
//! are full or have lingered, those of all partitions of a leader in one request. Up to five requests to a
//! broker are in flight, as with Kafka's own producer, so that `millrace bench` measures what applications
//! see, and the simulation tests what brokers must keep in order. `in_flight` has the rules.

mod accumulator;
mod in_flight;
mod once;
mod plan;
mod producer_id;
mod request;
mod sender;
mod transaction;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, MutexGuard};
use std::time::Duration;

use bytes::Bytes;
use millrace_host::Mutex;
use millrace_model::{ErrorCode, Offset, Timestamp};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::partition_for_key;
use tokio::sync::{Notify, Semaphore, oneshot};

use crate::{ClientError, ClusterClient, TopicMetadata};
use accumulator::{Accumulator, PartitionChoice, record_bytes};
pub use once::OnceRecord;
pub use producer_id::ProducerIdentity;
use sender::Sender;
use transaction::Transactions;

/// Memory a record takes while it waits, beside its bytes: its callback, and its place in a batch.
const PENDING_RECORD_OVERHEAD_BYTES: usize = 64;
/// Largest record that is taken at all; a batch's size is a 32-bit number.
const MAX_RECORD_BYTES: usize = 1 << 30;

/// Which replicas must have a record before it is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Acks {
    /// None: there is no acknowledgement.
    None,
    /// The leader.
    Leader,
    /// Every in-sync replica.
    All,
}

/// How a producer writes.
#[derive(Clone, Copy, Debug)]
pub struct ProducerOptions {
    /// Which replicas must have a record.
    pub acks: Acks,
    /// Whether the broker recognises retries, so that no batch is written twice; needs [`Acks::All`]. After
    /// a batch has failed, nothing more is written to its partition.
    pub idempotent: bool,
    /// How batches are compressed.
    pub compression: Compression,
    /// A batch is closed at this many bytes, before compression.
    pub batch_bytes: usize,
    /// A batch waits this long for more records.
    pub linger: Duration,
    /// Requests that may be on the way to one broker at once. Above one, a retry keeps the order
    /// only of an idempotent producer, which has five at most of one partition.
    pub max_in_flight: usize,
    /// Bytes that records not acknowledged yet may take; beyond it [`Producer::send`] waits.
    pub memory_bytes: usize,
    /// A record not acknowledged within this time has failed; whether it was written is unknown.
    pub delivery_timeout: Duration,
    /// A broker waits this long for the in-sync replicas.
    pub request_timeout: Duration,
    /// How often a batch is sent again after a retriable error.
    pub retries: u32,
    /// Bytes of batches in one request; a larger record is refused. With `None` a request has
    /// 1 MiB, or one larger batch.
    pub max_request_bytes: Option<usize>,
}

impl Default for ProducerOptions {
    fn default() -> Self {
        ProducerOptions {
            acks: Acks::All,
            idempotent: true,
            compression: Compression::None,
            batch_bytes: 16 * 1024,
            linger: Duration::ZERO,
            max_in_flight: 5,
            memory_bytes: 32 << 20,
            delivery_timeout: Duration::from_secs(120),
            request_timeout: Duration::from_secs(30),
            retries: u32::MAX,
            max_request_bytes: None,
        }
    }
}

/// A record to be written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProducerRecord {
    /// The partition; by the key's hash, or in turn, where none is given.
    pub partition: Option<i32>,
    /// The key.
    pub key: Option<Bytes>,
    /// The value.
    pub value: Option<Bytes>,
    /// Headers in order.
    pub headers: Vec<(String, Option<Bytes>)>,
    /// When the record was made; now where none is given.
    pub timestamp: Option<Timestamp>,
}

/// Where a record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordMetadata {
    /// The partition.
    pub partition: i32,
    /// The record's offset; -1 with [`Acks::None`].
    pub offset: Offset,
}

/// Sums over the Produce requests that have ended, retries included.
#[derive(Clone, Copy, Debug, Default)]
pub struct RequestTotals {
    /// The requests.
    pub requests: u64,
    /// The time from sending to the answer.
    pub latency: Duration,
    /// The batches in the requests.
    pub batches: u64,
    /// The bytes of the batches in the requests, after compression.
    pub batch_bytes: u64,
}

/// The outcome of a record.
pub type SendResult = Result<RecordMetadata, Arc<ClientError>>;

/// Called with the outcome of a record.
type Callback = Box<dyn FnOnce(SendResult) + Send>;

/// Writes to any topic; clones share everything. When the last is dropped, what was sent is still
/// written as far as the cluster allows.
#[derive(Clone)]
pub struct Producer(Arc<CloseOnDrop>);

/// Shared by all clones of a [`Producer`]. Ends the sender when the last clone is dropped.
struct CloseOnDrop(Arc<ProducerState>);

struct ProducerState {
    cluster: ClusterClient,
    options: ProducerOptions,
    accumulator: Mutex<Accumulator>,
    /// A permit for each byte that may still be taken.
    memory: Semaphore,
    /// How many callers wait for memory; meanwhile no batch lingers.
    memory_waiters: AtomicUsize,
    closed: AtomicBool,
    wake: Notify,
    transactions: Option<Transactions>,
    identity: ProducerIdentity,
    totals: Mutex<RequestTotals>,
    /// See [`Producer::give_up_topic`].
    deleted_topics: Mutex<BTreeSet<Arc<str>>>,
}

impl Producer {
    /// A producer; it connects, and asks for an identity, with the first record.
    pub fn new(cluster: &ClusterClient, options: ProducerOptions) -> Producer {
        Producer::resuming(cluster, options, ProducerIdentity::default())
    }

    /// A producer with the id of an earlier one, all of whose records must have their outcome.
    pub fn resuming(
        cluster: &ClusterClient,
        options: ProducerOptions,
        identity: ProducerIdentity,
    ) -> Producer {
        Producer::start(cluster, options, None, identity)
    }

    /// An idempotent producer whose records are all in transactions. A transaction begins with its
    /// first record; the coordinator aborts it after `timeout`.
    ///
    /// # Errors
    /// If the coordinator refuses the transactional id or the timeout.
    pub async fn transactional(
        cluster: &ClusterClient,
        options: ProducerOptions,
        id: &str,
        timeout: Duration,
    ) -> Result<Producer, ClientError> {
        let transactions = Transactions::init(cluster, id, timeout).await?;
        let options = ProducerOptions { acks: Acks::All, idempotent: true, ..options };
        Ok(Producer::start(cluster, options, Some(transactions), ProducerIdentity::default()))
    }

    fn start(
        cluster: &ClusterClient,
        options: ProducerOptions,
        transactions: Option<Transactions>,
        identity: ProducerIdentity,
    ) -> Producer {
        let host = cluster.host();
        let options = ProducerOptions {
            memory_bytes: options.memory_bytes.clamp(1, Semaphore::MAX_PERMITS.min(1 << 31)),
            ..options
        };
        let first_sticky_partition = host.random.u64() as usize & 0xffff;
        let accumulator = Accumulator::new(options, transactions.is_some(), first_sticky_partition);
        let state = Arc::new(ProducerState {
            cluster: cluster.clone(),
            options,
            accumulator: Mutex::new(accumulator),
            memory: Semaphore::new(options.memory_bytes),
            memory_waiters: AtomicUsize::new(0),
            closed: AtomicBool::new(false),
            wake: Notify::new(),
            transactions,
            identity,
            totals: Mutex::default(),
            deleted_topics: Mutex::default(),
        });
        host.tasks.spawn(Sender::new(state.clone()).run());
        Producer(Arc::new(CloseOnDrop(state)))
    }

    /// Queues a record; waits only for memory, or for the metadata of a new topic. The receiver gets the
    /// outcome.
    ///
    /// # Errors
    /// If the topic is unknown or the record too large; the record is not written then.
    pub async fn send(
        &self,
        topic: &str,
        record: ProducerRecord,
    ) -> Result<oneshot::Receiver<SendResult>, ClientError> {
        let (sender, receiver) = oneshot::channel();
        // The caller may have dropped the receiver.
        let tell = move |outcome| drop(sender.send(outcome));
        self.send_with_callback(topic, record, tell).await?;
        Ok(receiver)
    }

    /// Like [`Producer::send`], but calls `done` with the outcome. `done` runs in the task that
    /// sends, so it must be short and must not block.
    ///
    /// # Errors
    /// As [`Producer::send`]; `done` is not called then.
    pub async fn send_with_callback(
        &self,
        topic: &str,
        record: ProducerRecord,
        done: impl FnOnce(SendResult) + Send + 'static,
    ) -> Result<(), ClientError> {
        let state = &self.0.0;
        let bytes = record_bytes(&record);
        if bytes > MAX_RECORD_BYTES || record.partition.is_some_and(|partition| partition < 0) {
            let what = format!("a record of {bytes} bytes for {:?}", record.partition);
            return Err(ClientError::Codec(format!("{what} cannot be written")));
        }
        if let Some(limit) = state.options.max_request_bytes {
            check_request_size(&record, limit)?;
        }
        let metadata = match record.partition {
            Some(_) => None,
            None => Some(self.metadata(topic).await?),
        };
        let mut target = match (record.partition, &record.key, &metadata) {
            (Some(partition), _, _) => PartitionChoice::Partition(partition),
            (None, Some(key), Some(metadata)) => {
                PartitionChoice::Partition(partition_for(key, metadata))
            }
            (None, _, metadata) => {
                PartitionChoice::Any(metadata.as_deref().expect("it was just looked up"))
            }
        };
        if let Some(transactions) = &state.transactions {
            let partition = state.accumulator().choose_partition(topic, target, bytes);
            if !transactions.includes(topic, partition) {
                Box::pin(transactions.add(topic, partition)).await?;
            }
            target = PartitionChoice::Partition(partition);
        }
        let cost = (bytes + PENDING_RECORD_OVERHEAD_BYTES).min(state.options.memory_bytes);
        state.reserve(cost).await;
        let clock = &state.cluster.host().clock;
        let done = Box::new(done);
        let has_new_work = state.accumulator().append(topic, target, &record, cost, done, clock);
        if has_new_work {
            state.wake.notify_one();
        }
        Ok(())
    }

    /// Writes a record and waits for its acknowledgement.
    pub async fn send_and_wait(&self, topic: &str, record: ProducerRecord) -> SendResult {
        let outcome = self.send(topic, record).await.map_err(Arc::new)?;
        let ended = || Arc::new(ClientError::Codec("the producer has ended".to_owned()));
        outcome.await.unwrap_or_else(|_| Err(ended()))
    }

    /// Sends all queued records without lingering, and waits until each has its outcome.
    pub async fn flush(&self) {
        // A record holds its memory until its callback has run.
        let state = &self.0.0;
        state.reserve(state.options.memory_bytes).await;
        state.memory.add_permits(state.options.memory_bytes);
    }

    /// Flushes, and commits the open transaction if there is one. No clone may send meanwhile.
    ///
    /// # Errors
    /// If a queued record has failed, which aborts the transaction, or if the coordinator refuses.
    /// This producer commits nothing after an error.
    pub async fn commit_transaction(&self) -> Result<(), Arc<ClientError>> {
        self.flush().await;
        let Some(transactions) = &self.0.0.transactions else { return Ok(()) };
        transactions.commit().await
    }

    /// Flushes, and aborts the open transaction if there is one. No clone may send meanwhile.
    pub async fn abort_transaction(&self) -> Result<(), ClientError> {
        self.flush().await;
        let Some(transactions) = &self.0.0.transactions else { return Ok(()) };
        transactions.end(false).await
    }

    /// Fails the records that wait for a deleted topic, without waiting for their time to end.
    pub fn give_up_topic(&self, topic: &str) {
        self.0.0.deleted_topics.lock().insert(topic.into());
        self.0.0.wake.notify_one();
    }

    /// What this producer has sent so far.
    pub fn totals(&self) -> RequestTotals {
        *self.0.0.totals.lock()
    }

    async fn metadata(&self, topic: &str) -> Result<Arc<TopicMetadata>, ClientError> {
        let cluster = &self.0.0.cluster;
        match cluster.topic(topic).await {
            Err(error) if error.is_retriable() => {
                cluster.wait_topic_ready(topic, true).await.map(Arc::new)
            }
            metadata => metadata,
        }
    }
}

/// Refuses the same records as Kafka's producer (`DefaultRecordBatch.estimateBatchSizeUpperBound`).
fn check_request_size(record: &ProducerRecord, limit: usize) -> Result<(), ClientError> {
    const BATCH_AND_RECORD_HEADER_BYTES: usize = 61 + 21;
    let varint = |number: usize| (2 * number + 1).ilog2() as usize / 7 + 1;
    let sized = |length: usize| varint(length) + length;
    let field = |bytes: &Option<Bytes>| sized(bytes.as_ref().map_or(0, Bytes::len));
    let headers = record.headers.iter().map(|(name, value)| sized(name.len()) + field(value));
    let headers = varint(record.headers.len()) + headers.sum::<usize>();
    let bytes = BATCH_AND_RECORD_HEADER_BYTES + field(&record.key) + field(&record.value) + headers;
    if bytes <= limit {
        return Ok(());
    }
    let message = format!(
        "The message is {bytes} bytes when serialized which is larger than {limit}, which is the \
         value of the max.request.size configuration."
    );
    Err(ClientError::Broker { code: ErrorCode::MessageTooLarge, message: Some(message) })
}

fn partition_for(key: &[u8], metadata: &TopicMetadata) -> i32 {
    let count = i32::try_from(metadata.partitions.len()).unwrap_or(i32::MAX);
    partition_for_key(key, count.max(1))
}

impl ProducerState {
    fn accumulator(&self) -> MutexGuard<'_, Accumulator> {
        self.accumulator.lock()
    }

    /// Waits for `cost` bytes of memory and takes them; batches are sent without lingering
    /// meanwhile.
    async fn reserve(&self, cost: usize) {
        let permits = u32::try_from(cost).expect("a record's size is bounded");
        if let Ok(permit) = self.memory.try_acquire_many(permits) {
            return permit.forget();
        }
        let _waiter = MemoryWaiter::register(self);
        self.wake.notify_one();
        let permit = self.memory.acquire_many(permits).await;
        permit.expect("it is never closed").forget();
    }

    fn skips_linger(&self) -> bool {
        self.memory_waiters.load(Ordering::Relaxed) > 0 || self.is_closed()
    }

    fn is_closed(&self) -> bool {
        self.closed.load(Ordering::Acquire)
    }
}

/// Counts a caller that waits for memory, until it has it or gives up.
struct MemoryWaiter<'a>(&'a AtomicUsize);

impl<'a> MemoryWaiter<'a> {
    fn register(state: &'a ProducerState) -> MemoryWaiter<'a> {
        state.memory_waiters.fetch_add(1, Ordering::Relaxed);
        MemoryWaiter(&state.memory_waiters)
    }
}

impl Drop for MemoryWaiter<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Drop for CloseOnDrop {
    fn drop(&mut self) {
        self.0.closed.store(true, Ordering::Release);
        self.0.wake.notify_one();
    }
}
