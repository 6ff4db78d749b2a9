//! The encoding of records: protobuf messages written by hand, with prost's derive.
//!
//! Numbers of types and of fields never change their meaning and are never used again. A partition
//! and a change of one are the same message, so that a field a newer release adds means the same in
//! both. Where that message has a list inside a message, absence means "unchanged".

mod convert;
mod erasures;
mod jobs;
mod policies;
mod security;
mod tiers;

use std::collections::BTreeMap;

use bytes::Bytes;
use millrace_model::ImageVersion;
use millrace_model::limits::{MAX_METADATA_BATCH_BYTES, MAX_METADATA_RECORD_BYTES};
use prost::{Message, length_delimiter_len};

use super::{Batch, DecodeError, Record, SecurityRecord, TierRecord, TooLarge};
use crate::erasure::ErasureRecord;
use crate::job::JobRecord;

/// The error says why the payload is malformed.
type Decoded<T> = Result<T, Box<dyn std::error::Error>>;

/// The names of the record types. A type's number is its position here plus one.
const NAMES: &[&str] = &[
    "Cluster",
    "FeatureLevel",
    "RegisterBroker",
    "UnregisterBroker",
    "FenceBroker",
    "UnfenceBroker",
    "ShutDownBroker",
    "BrokerDirectories",
    "RegisterController",
    "Topic",
    "RemoveTopic",
    "Partition",
    "PartitionChange",
    "Config",
    "ProducerIds",
    "Acl",
    "RemoveAcl",
    "ScramUser",
    "RemoveScramUser",
    "DelegationToken",
    "RemoveDelegationToken",
    "Quota",
    "DecoyKey",
    "UnregisterController",
    "StateChanges",
    "ListChange",
    "TierHome",
    "TopicTier",
    "Tier",
    "TierRemoved",
    "TierForgotten",
    "Erasure",
    "ErasureReport",
    "ErasureForgotten",
    "ErasedTopic",
    "EpochJump",
    "TierOwner",
    "TierHomeForgotten",
    "Job",
    "JobMoves",
    "JobMovesEnded",
    "JobOutcome",
    "Balancer",
    "Policy",
];

/// The version that every record is written in today.
const NEWEST_VERSION: u32 = 0;

#[derive(Clone, PartialEq, Message)]
pub(crate) struct RecordFrame {
    #[prost(uint32, tag = "1")]
    pub number: u32,
    #[prost(uint32, tag = "2")]
    pub version: u32,
    #[prost(bytes = "bytes", tag = "3")]
    pub payload: Bytes,
}

#[derive(Clone, PartialEq, Message)]
struct BatchFrame {
    #[prost(uint64, tag = "1")]
    based_on: u64,
    #[prost(message, repeated, tag = "2")]
    records: Vec<RecordFrame>,
}

#[derive(Clone, PartialEq, Message)]
struct Cluster {
    #[prost(string, tag = "1")]
    id: String,
    #[prost(int32, repeated, tag = "2")]
    first_voters: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct FeatureLevel {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(sint32, tag = "2")]
    level: i32,
}

#[derive(Clone, PartialEq, Message)]
struct Listener {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    host: String,
    #[prost(uint32, tag = "3")]
    port: u32,
    #[prost(sint32, tag = "4")]
    security_protocol: i32,
}

#[derive(Clone, PartialEq, Message)]
struct FeatureRange {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(sint32, tag = "2")]
    min: i32,
    #[prost(sint32, tag = "3")]
    max: i32,
}

/// The registration of a broker or controller. A controller leaves the broker's fields unset.
#[derive(Clone, PartialEq, Message)]
struct Node {
    #[prost(int32, tag = "1")]
    id: i32,
    #[prost(int64, tag = "2")]
    epoch: i64,
    #[prost(bytes = "vec", tag = "3")]
    incarnation: Vec<u8>,
    #[prost(message, repeated, tag = "4")]
    listeners: Vec<Listener>,
    #[prost(string, optional, tag = "5")]
    rack: Option<String>,
    #[prost(message, repeated, tag = "6")]
    features: Vec<FeatureRange>,
    #[prost(bytes = "vec", tag = "7")]
    directories: Vec<u8>,
    #[prost(bool, tag = "8")]
    fenced: bool,
    #[prost(bool, tag = "9")]
    shutting_down: bool,
    #[prost(uint64, tag = "10")]
    registered_at: u64,
    #[prost(bytes = "vec", tag = "11")]
    low_space: Vec<u8>,
    #[prost(bytes = "vec", tag = "12")]
    slow_sync: Vec<u8>,
    #[prost(string, optional, tag = "13")]
    node_listener: Option<String>,
    #[prost(btree_map = "string, string", tag = "14")]
    file_defaults: BTreeMap<String, String>,
    #[prost(bytes = "vec", tag = "15")]
    above_limit: Vec<u8>,
    #[prost(bytes = "vec", tag = "16")]
    cordoned: Vec<u8>,
    /// 0 unknown, 1 awaited, 2 given.
    #[prost(uint32, tag = "17")]
    share: u32,
}
const NODE_TAGS: u32 = 17;

/// What happened to a broker under one registration.
#[derive(Clone, PartialEq, Message)]
struct BrokerEvent {
    #[prost(int32, tag = "1")]
    id: i32,
    #[prost(int64, tag = "2")]
    epoch: i64,
    #[prost(bytes = "vec", tag = "3")]
    directories: Vec<u8>,
}

#[derive(Clone, PartialEq, Message)]
struct Topic {
    #[prost(bytes = "vec", tag = "1")]
    id: Vec<u8>,
    #[prost(string, tag = "2")]
    name: String,
}
const TOPIC_TAGS: u32 = 2;

#[derive(Clone, PartialEq, Message)]
struct BrokerList {
    #[prost(int32, repeated, tag = "1")]
    ids: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct Partition {
    #[prost(bytes = "vec", tag = "1")]
    topic: Vec<u8>,
    #[prost(int32, tag = "2")]
    index: i32,
    #[prost(int32, tag = "3")]
    partition_epoch: i32,
    #[prost(int32, tag = "4")]
    leader_epoch: i32,
    /// -1 is no leader.
    #[prost(sint32, optional, tag = "5")]
    leader: Option<i32>,
    #[prost(message, optional, tag = "6")]
    replicas: Option<BrokerList>,
    #[prost(bytes = "vec", optional, tag = "7")]
    directories: Option<Vec<u8>>,
    #[prost(message, optional, tag = "8")]
    isr: Option<BrokerList>,
    #[prost(message, optional, tag = "9")]
    elr: Option<BrokerList>,
    #[prost(message, optional, tag = "10")]
    last_known_elr: Option<BrokerList>,
    #[prost(message, optional, tag = "11")]
    adding: Option<BrokerList>,
    #[prost(message, optional, tag = "12")]
    removing: Option<BrokerList>,
    /// 0 recovered, 1 recovering.
    #[prost(uint32, optional, tag = "13")]
    recovery: Option<u32>,
    /// 0 fsync, 1 page cache.
    #[prost(uint32, optional, tag = "14")]
    durability: Option<u32>,
    #[prost(message, optional, tag = "15")]
    doubts: Option<Doubts>,
}
const PARTITION_TAGS: u32 = 15;

#[derive(Clone, PartialEq, Message)]
struct Doubts {
    #[prost(int32, repeated, tag = "1")]
    unverified: Vec<i32>,
    #[prost(int32, repeated, tag = "2")]
    damaged: Vec<i32>,
    #[prost(int32, repeated, tag = "3")]
    unusable: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct EpochJump {
    #[prost(int32, tag = "1")]
    leader_epochs: i32,
    #[prost(int64, tag = "2")]
    producer_ids: i64,
}

#[derive(Clone, PartialEq, Message)]
struct StateChanges {
    /// Each is an encoded [`Partition`].
    #[prost(bytes = "vec", repeated, tag = "1")]
    changes: Vec<Vec<u8>>,
}

#[derive(Clone, PartialEq, Message)]
struct ListChange {
    /// An encoded [`Partition`].
    #[prost(bytes = "vec", tag = "1")]
    change: Vec<u8>,
    /// The topic id of each other partition, 16 bytes each.
    #[prost(bytes = "vec", tag = "2")]
    topics: Vec<u8>,
    #[prost(int32, repeated, tag = "3")]
    indexes: Vec<i32>,
}

#[derive(Clone, PartialEq, Message)]
struct Config {
    #[prost(sint32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    resource: String,
    #[prost(string, tag = "3")]
    name: String,
    #[prost(string, optional, tag = "4")]
    value: Option<String>,
    #[prost(bool, tag = "5")]
    is_from_files: bool,
}

#[derive(Clone, PartialEq, Message)]
struct ProducerIds {
    #[prost(int64, tag = "1")]
    next: i64,
    #[prost(int32, tag = "2")]
    broker: i32,
    #[prost(int64, tag = "3")]
    broker_epoch: i64,
}

impl Record {
    /// The stable number of this type of record.
    pub fn number(&self) -> u32 {
        match self {
            Record::Cluster { .. } | Record::NewCluster { .. } => 1,
            Record::FeatureLevel { .. } => 2,
            Record::RegisterBroker(_) => 3,
            Record::UnregisterBroker { .. } => 4,
            Record::FenceBroker { .. } => 5,
            Record::UnfenceBroker { .. } => 6,
            Record::ShutDownBroker { .. } => 7,
            Record::BrokerDirectories { .. } => 8,
            Record::RegisterController(_) => 9,
            Record::Topic { .. } => 10,
            Record::RemoveTopic { .. } => 11,
            Record::Partition { .. } => 12,
            Record::PartitionChange(_) => 13,
            Record::Config { .. } | Record::SettingFromFiles { .. } => 14,
            Record::ProducerIds { .. } => 15,
            Record::Security(SecurityRecord::Acl(_)) => 16,
            Record::Security(SecurityRecord::RemoveAcl(_)) => 17,
            Record::Security(SecurityRecord::ScramUser(_)) => 18,
            Record::Security(SecurityRecord::RemoveScramUser { .. }) => 19,
            Record::Security(SecurityRecord::DelegationToken(_)) => 20,
            Record::Security(SecurityRecord::RemoveDelegationToken { .. }) => 21,
            Record::Security(SecurityRecord::Quota { .. }) => 22,
            Record::Security(SecurityRecord::DecoyKey(_)) => 23,
            Record::UnregisterController { .. } => 24,
            Record::StateChanges(_) => 25,
            Record::ListChange { .. } => 26,
            Record::Tier(TierRecord::Home(_)) => 27,
            Record::Tier(TierRecord::Topic { .. }) => 28,
            Record::Tier(TierRecord::Pointer { .. }) => 29,
            Record::Tier(TierRecord::Removed { .. }) => 30,
            Record::Tier(TierRecord::Forgotten { .. }) => 31,
            Record::Erasure(ErasureRecord::Order(_)) => 32,
            Record::Erasure(ErasureRecord::Report(_)) => 33,
            Record::Erasure(ErasureRecord::Forgotten(_)) => 34,
            Record::Erasure(ErasureRecord::Topic(_) | ErasureRecord::Fulfilled(..)) => 35,
            Record::EpochJump { .. } => 36,
            Record::Tier(TierRecord::Owner(_)) => 37,
            Record::Tier(TierRecord::HomeForgotten) => 38,
            Record::Job(JobRecord::Job(_)) => 39,
            Record::Job(JobRecord::Moves(_)) => 40,
            Record::Job(JobRecord::MovesEnded(_)) => 41,
            Record::Job(JobRecord::Outcome(_)) => 42,
            Record::Job(JobRecord::Balancer(_)) => 43,
            Record::Policy { .. } => 44,
        }
    }

    /// The name of this type of record, for messages.
    pub fn name(&self) -> &'static str {
        NAMES[self.number() as usize - 1]
    }
}

impl Batch {
    /// The bytes of one log entry.
    ///
    /// # Errors
    /// As [`BatchWriter::add`].
    pub fn encode(&self) -> Result<Bytes, TooLarge> {
        let mut writer = BatchWriter::new(self.based_on);
        writer.add(&self.records)?;
        Ok(writer.finish())
    }

    /// Decodes one log entry. There is no size limit here: a committed entry must be applied.
    ///
    /// # Errors
    /// When the entry is malformed or was written by a newer release.
    pub fn decode(bytes: Bytes) -> Result<Batch, DecodeError> {
        let frame = BatchFrame::decode(bytes).map_err(|e| malformed("Batch", e))?;
        let records = frame.records.iter().map(RecordFrame::open).collect::<Result<_, _>>()?;
        Ok(Batch { based_on: ImageVersion(frame.based_on), records })
    }
}

/// Builds a batch from groups of records. A group is added whole or not at all.
#[derive(Debug)]
pub struct BatchWriter {
    frame: BatchFrame,
    bytes: usize,
}

impl BatchWriter {
    /// An empty batch, decided on this version of the image.
    pub fn new(based_on: ImageVersion) -> BatchWriter {
        let frame = BatchFrame { based_on: based_on.get(), records: Vec::new() };
        BatchWriter { bytes: frame.encoded_len(), frame }
    }

    /// How many records the batch has.
    pub fn record_count(&self) -> usize {
        self.frame.records.len()
    }

    /// Adds records.
    ///
    /// # Errors
    /// When one of them, or the batch with them, would be too large; the batch is then as before.
    pub fn add(&mut self, records: &[Record]) -> Result<(), TooLarge> {
        let mut frames = Vec::new();
        let mut bytes = self.bytes;
        for record in records {
            let frame = RecordFrame::of(record);
            let length = frame.encoded_len();
            bytes += 1 + length_delimiter_len(length) + length;
            check("the batch", bytes, MAX_METADATA_BATCH_BYTES)?;
            // The changes of states cannot be split, and no snapshot has them.
            if !matches!(record, Record::StateChanges(_)) {
                check(record.name(), length, MAX_METADATA_RECORD_BYTES)?;
            }
            frames.push(frame);
        }
        self.frame.records.append(&mut frames);
        self.bytes = bytes;
        Ok(())
    }

    /// The bytes of one log entry.
    pub fn finish(self) -> Bytes {
        self.frame.encode_to_vec().into()
    }
}

fn check(what: &'static str, bytes: usize, limit: usize) -> Result<(), TooLarge> {
    if bytes > limit { Err(TooLarge { what, bytes, limit }) } else { Ok(()) }
}

impl RecordFrame {
    pub(crate) fn of(record: &Record) -> RecordFrame {
        let payload = convert::payload_of(record).into();
        RecordFrame { number: record.number(), version: NEWEST_VERSION, payload }
    }

    pub(crate) fn open(&self) -> Result<Record, DecodeError> {
        let RecordFrame { number, version, .. } = *self;
        let Some(name) = NAMES.get((number as usize).wrapping_sub(1)) else {
            return Err(DecodeError::UnknownType { number, version, newest: NAMES.len() as u32 });
        };
        if version > NEWEST_VERSION {
            return Err(DecodeError::UnknownVersion { name, version, newest: NEWEST_VERSION });
        }
        convert::record_of(number, &self.payload).map_err(|why| malformed(name, why))
    }
}

fn malformed(name: &'static str, why: impl ToString) -> DecodeError {
    DecodeError::Malformed { name, why: why.to_string() }
}
