//! A small async client of a Kafka-compatible cluster, for the command line, the console and tests.
//!
//! It speaks the newest version both sides know, keeps one connection to each broker it needs, finds
//! leaders through Metadata and asks again where an answer is worth asking for again. Everything it
//! does goes through [`millrace_host::Host`], so it runs under a simulated clock and network as it
//! runs on sockets. [`Security`] gives its connections TLS and a login.

mod access;
pub mod admin;
mod cluster;
mod connection;
mod consumer;
mod coordinator;
mod error;
mod group_consumer;
mod groups;
mod host;
mod keys;
mod memory;
mod offsets;
mod producer;
mod quorum;
mod registry;
pub mod schemas;
mod security;
mod share_consumer;
mod share_groups;
mod streams_groups;
mod transactions;
mod waits;

pub use admin::{NewTopic, PartitionDescription, TopicDescription};
pub use cluster::{
    BrokerNode, ClusterClient, PartitionMetadata, Refresh, RetryLimit, RetryPolicy, TopicMetadata,
};
pub use connection::{Connection, KafkaRequest};
pub use consumer::visible;
pub use consumer::{
    CommittedBatches, Consumer, ConsumerOptions, ConsumerRecord, FetchedBatches, StartPosition,
};
pub use error::ClientError;
pub use group_consumer::{
    Assignor, ClassicOptions, GroupConsumer, GroupOptions, GroupProtocol, Rebalance,
};
pub use groups::{
    CommittedOffset, GroupDescription, GroupKind, GroupListing, GroupMember, OffsetNotes,
    TopicPartition,
};
pub use host::this_host;
pub use keys::{KeyPage, KeyProgress, KeyQuery, KeyRound, KeySearch};
pub use memory::{ReadMemory, charged_bytes};
pub use millrace_protocol::compression::Compression;
pub use producer::{
    Acks, OnceRecord, Producer, ProducerIdentity, ProducerOptions, ProducerRecord, RecordMetadata,
    RequestTotals, SendResult,
};
pub use quorum::{BrokerVersions, QuorumInfo, QuorumReplica, known_apis, listener_text};
pub use registry::{RegistryAnswer, path_segment};
pub use security::{Sasl, Security, TokenSource};
pub use share_consumer::{Acknowledged, Lease, LeaseHold, ShareConsumer, ShareOptions, Verdict};
pub use share_groups::{ShareGroup, ShareProgress};
pub use streams_groups::StreamsGroup;
pub use transactions::{OpenTransaction, TransactionDescription, TransactionListings};
pub use waits::Wait;
