//! What the driver needs to know about one kind of coordinator.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use millrace_config::Config;
use millrace_coordinator::{Delivery, Now, Shard};
use millrace_metadata::{Delta, Image};
use millrace_model::limits::{ACTIVE_GROUP_BYTES, COORDINATOR_RECORD_BYTES};
use millrace_model::{LeaderEpoch, PartitionId};
use millrace_protocol::compression::Compression;
use millrace_protocol::hash::partition_for_group;
use millrace_protocol::messages::create_topics_request::CreatableTopic;

/// A partition of an internal topic, and the leader epoch in which its shard was loaded.
pub type ShardId = (i32, LeaderEpoch);

/// A kind of coordinator: groups, transactions.
pub trait CoordinatorKind: Send + Sync + 'static {
    /// The state of one partition.
    type Shard: Shard<
            Request = Self::Request,
            Response = Self::Response,
            Record = Self::Record,
            Event = Self::Event,
            Work = Self::Work,
        > + Default
        + Send
        + 'static;
    /// A caller's request.
    type Request: Send + 'static;
    /// The response to a request.
    type Response: Send + 'static;
    /// A record of the log.
    type Record: Send + 'static;
    /// News that a shard must act on: a change of the cluster, or work that the broker has done.
    type Event: Send + 'static;
    /// What the broker does for a shard after a commit.
    type Work: Send + 'static;
    /// The topics and settings that decisions use.
    type ClusterSnapshot: Send + Sync + 'static;
    /// Metrics of a shard.
    type Metrics: Send + 'static;

    /// The coordinator's label in metrics.
    const NAME: &'static str;

    /// The internal topic.
    const TOPIC: &'static str;

    /// The memory that a shard takes for its records.
    const CHARGES: Charges = Charges::USUAL;

    /// How many ticks may follow each other before requests have their turn.
    const TICKS_AT_ONCE: usize = 1;

    /// Whether another program may have written the topic. A record without a key is then skipped.
    const ADOPTS_TOPIC: bool = false;

    /// Whether [`Self::TOPIC`] is this coordinator's.
    fn owns_topic(_image: &Image) -> bool {
        true
    }

    /// The partitions, replication factor and settings with which [`Self::TOPIC`] is created.
    fn new_topic(config: &Config) -> CreatableTopic;

    /// The partition that holds a key, such as a group id; `None` if the topic does not exist.
    fn partition_of(image: &Image, key: &str) -> Option<PartitionId> {
        let topic = image.topic_named(Self::TOPIC)?;
        Some(PartitionId { topic: topic.id, index: partition_for_group(key, topic.partitions) })
    }

    /// The settings of this kind's drivers.
    fn options(&self) -> DriverOptions;

    /// The newest snapshot of the cluster.
    fn cluster(&self) -> Arc<Self::ClusterSnapshot>;

    /// The snapshot in the form that shards take.
    fn view<'a>(
        &self,
        cluster: &'a Self::ClusterSnapshot,
    ) -> <Self::Shard as Shard>::ClusterView<'a>;

    /// Updates the snapshot from a new image, before the shards get its events.
    fn update(&self, config: &Arc<Config>, image: &Arc<Image>, delta: &Delta);

    /// The events of a change of the cluster, for every shard.
    fn events(&self, delta: &Delta) -> Vec<Self::Event>;

    /// The current metrics of this shard.
    fn collect_metrics(&self, shard: &Self::Shard) -> Self::Metrics;

    /// A hash of the group, or whatever else the request concerns; `None` if it may concern
    /// anything. Decisions with different keys do not see each other's records, so they may share a
    /// batch.
    fn conflict_key(&self, request: &Self::Request) -> Option<i32>;

    /// Whether the request may be decided in the caller's task instead of the driver's: the
    /// decision is quick, and gains little from sharing a batch with other requests.
    fn can_run_inline(&self, request: &Self::Request) -> bool;

    /// How the request may add to the shard's memory; `None` if no shortage may hold it up.
    fn growth<'a>(&self, _request: &'a Self::Request) -> Option<Growth<'a>> {
        None
    }

    /// Up to `most` tombstones of finished state, the oldest first. The driver writes them when memory is short.
    fn finished(&self, _shard: &Self::Shard, _now: Now, _most: usize) -> Vec<Self::Record> {
        Vec::new()
    }

    /// The bytes that the shard holds beside what its records say.
    fn unrecorded_bytes(&self, _shard: &Self::Shard) -> usize {
        0
    }

    /// Begins a shard's work, whose records are committed. The driver is locked meanwhile, so this
    /// must not wait.
    fn after_commit(&self, shard: ShardId, work: Self::Work);

    /// Whether a planted bug delivers this reply or work before its commit.
    fn skips_commit(_delivery: &Delivery<Self::Response, Self::Work>) -> bool {
        false
    }

    /// Whether a record with this key and a value, outside a transaction, leaves nothing of the earlier such records of
    /// its key. A load then replays only the newest of them.
    fn replaces_earlier(_key: &[u8]) -> bool {
        false
    }

    /// Encodes a record for the log.
    ///
    /// # Errors
    /// If the record does not fit the format. The decision fails then.
    fn encode(&self, record: &Self::Record) -> Result<EncodedRecord, String>;

    /// Decodes a record of the log; `None` for an unknown type, which is skipped.
    ///
    /// # Errors
    /// If the record is malformed. The partition cannot be served then.
    fn decode(&self, key: &[u8], value: Option<&[u8]>) -> Result<Option<Self::Record>, String>;
}

/// The memory that a shard takes for what its records say.
#[derive(Clone, Copy)]
pub struct Charges {
    /// For each subject, and again for each transaction with records of it.
    pub subject_bytes: usize,
    /// For the record with this key and value. It is never 0.
    pub record_bytes: fn(&[u8], &[u8]) -> usize,
}

impl Charges {
    /// For a shard that keeps the whole content of its records.
    pub const USUAL: Charges = Charges {
        subject_bytes: ACTIVE_GROUP_BYTES,
        record_bytes: |key, value| COORDINATOR_RECORD_BYTES + 2 * (key.len() + value.len()),
    };
}

/// A request that may add to the memory of a shard.
#[derive(Clone, Copy, Debug)]
pub struct Growth<'a> {
    /// The group or the transactional id.
    pub subject: &'a str,
    /// Whether a member joins. That takes memory before there is a record.
    pub joins: bool,
}

/// Settings of a driver.
#[derive(Clone, Copy, Debug)]
pub struct DriverOptions {
    /// How long an answer waits for the high watermark (`offsets.commit.timeout.ms`).
    pub commit_timeout: Duration,
    /// How batches are compressed (`offsets.topic.compression.codec`).
    pub compression: Compression,
    /// Bytes read at once when loading (`offsets.load.buffer.size`).
    pub load_bytes: usize,
}

/// Key and value of a record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedRecord {
    /// The key, by which the log is compacted.
    pub key: Bytes,
    /// The value; `None` is a tombstone.
    pub value: Option<Bytes>,
}

impl EncodedRecord {
    /// The record's approximate size in a batch, in bytes.
    pub fn size(&self) -> usize {
        /// Lengths, deltas and attributes of a record, at most.
        const OVERHEAD: usize = 24;
        self.key.len() + self.value.as_ref().map_or(0, Bytes::len) + OVERHEAD
    }
}
