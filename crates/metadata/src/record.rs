//! The records of the metadata log.
//!
//! A record is framed by its type and version, so a build that reads a newer type or version can
//! name it in its error. An unknown field of a known record is kept with the broker, controller,
//! topic or partition, and is written again.

mod wire;

use std::sync::Arc;

use millrace_model::{
    BrokerEpoch, BrokerId, DirectoryId, ImageVersion, PartitionId, ProducerId, SafetySetting,
    Secret, StoreOwner, Tier, TierId, TopicId, TopicName,
};

use crate::acl::Acl;
use crate::broker::{Broker, ControllerRegistration};
use crate::config::Resource;
use crate::credential::{DelegationToken, ScramMechanism, ScramUser};
use crate::erasure::ErasureRecord;
use crate::job::JobRecord;
use crate::partition::Partition;
use crate::policy::Policy;
use crate::quota::{QuotaEntity, QuotaKind, QuotaValue};

pub use crate::partition::PartitionChange;
pub use crate::unknown::UnknownFields;
pub use wire::BatchWriter;
pub(crate) use wire::RecordFrame;

/// One fact about the cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    /// The cluster has this id; the first record of all.
    Cluster {
        /// `cluster.id`.
        id: String,
    },
    /// Like [`Record::Cluster`], for a cluster that may finalize `millrace.records.version` without the operator.
    NewCluster {
        /// `cluster.id`.
        id: String,
        /// The voters that must register first; at least one.
        voters: Vec<BrokerId>,
    },
    /// The cluster runs this version of a feature; level 0 removes it.
    FeatureLevel {
        /// The feature's name.
        name: String,
        /// The feature's finalized version.
        level: i16,
    },
    /// A broker registered, replacing its former registration.
    RegisterBroker(Broker),
    /// A broker is gone for good.
    UnregisterBroker {
        /// Which broker.
        id: BrokerId,
        /// The epoch of the broker's registration.
        epoch: BrokerEpoch,
    },
    /// A broker's session is over.
    FenceBroker {
        /// Which broker.
        id: BrokerId,
        /// The epoch of the broker's registration.
        epoch: BrokerEpoch,
    },
    /// A broker may lead partitions and join ISRs.
    UnfenceBroker {
        /// Which broker.
        id: BrokerId,
        /// The epoch of the broker's registration.
        epoch: BrokerEpoch,
    },
    /// A broker begins a controlled shutdown.
    ShutDownBroker {
        /// Which broker.
        id: BrokerId,
        /// The epoch of the broker's registration.
        epoch: BrokerEpoch,
    },
    /// These are the directories of a broker that are online now.
    BrokerDirectories {
        /// Which broker.
        id: BrokerId,
        /// The epoch of the broker's registration.
        epoch: BrokerEpoch,
        /// All directories of the broker that are online.
        directories: Vec<DirectoryId>,
    },
    /// A controller registered.
    RegisterController(ControllerRegistration),
    /// A controller's registration is gone.
    UnregisterController {
        /// Which controller.
        id: BrokerId,
    },
    /// A topic exists.
    Topic {
        /// The topic's id.
        id: TopicId,
        /// The topic's name.
        name: TopicName,
        /// What a newer release wrote and this build does not understand.
        unknown: UnknownFields,
    },
    /// A topic is gone, with its partitions and its configuration.
    RemoveTopic {
        /// The topic's id.
        id: TopicId,
    },
    /// A partition exists, in this state.
    Partition {
        /// Which partition.
        id: PartitionId,
        /// The partition's whole registration.
        partition: Partition,
    },
    /// A partition changed.
    PartitionChange(PartitionChange),
    /// Whole states changed. Each change names one partition, and holds for all partitions that had the
    /// same [`SharedState`](crate::SharedState) and replication settings before this record. Their epochs
    /// rise as those of the named partition do.
    StateChanges(Vec<PartitionChange>),
    /// Several partitions changed alike.
    ListChange {
        /// The change of one partition.
        change: PartitionChange,
        /// The partitions that get the same values, and whose epochs rise in the same way.
        others: Vec<PartitionId>,
    },
    /// A setting has this value, or none.
    Config {
        /// Whose setting.
        resource: Resource,
        /// The setting's name.
        name: String,
        /// The setting's value; `None` removes it.
        value: Option<String>,
    },
    /// A safety setting of the cluster has this value, or none, because properties files say so. The setting follows
    /// the brokers' files until a [`Record::Config`] changes it. Release 0.5.0 reads this record as a `Config`.
    SettingFromFiles {
        /// Which setting.
        setting: SafetySetting,
        /// The setting's value; `None` if no file has named one.
        value: Option<String>,
    },
    /// Producer ids below `next` are allocated.
    ProducerIds {
        /// The first free id.
        next: ProducerId,
        /// The broker that got the last block.
        broker: BrokerId,
        /// The epoch of the broker's registration.
        broker_epoch: BrokerEpoch,
    },
    /// Numbers are left out, since lost metadata may have used them. Each partition epoch rises by one.
    EpochJump {
        /// By how much each leader epoch rises.
        leader_epochs: i32,
        /// By how much the first free producer id rises.
        producer_ids: i64,
    },
    /// An ACL, credential or quota changed.
    Security(SecurityRecord),
    /// A tier changed.
    Tier(TierRecord),
    /// An erasure changed.
    Erasure(ErasureRecord),
    /// A job or the balancer changed.
    Job(JobRecord),
    /// A topic policy has these rules, or is gone.
    Policy {
        /// The policy's name.
        name: String,
        /// The whole policy; `None` removes it.
        policy: Option<Arc<Policy>>,
    },
}

/// A fact about tiered storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TierRecord {
    /// The cluster keeps its objects in this folder of the store.
    Home(String),
    /// A topic has a new, empty tier, or no tier any more.
    Topic {
        /// The topic's id.
        topic: TopicId,
        /// The id of its tier.
        id: Option<TierId>,
    },
    /// The pointer of a partition moved.
    Pointer {
        /// Which partition.
        id: PartitionId,
        /// The whole pointer.
        tier: Tier,
    },
    /// The objects of a former tier are to be deleted.
    Removed {
        /// Their folder below the home.
        prefix: String,
    },
    /// The objects of a former tier are deleted.
    Forgotten {
        /// Their folder below the home.
        prefix: String,
    },
    /// The cluster has a new claim to its store, or has ended an adoption.
    Owner(StoreOwner),
    /// The cluster has no home, no claim and no removed tier any more.
    HomeForgotten,
}

/// A fact about the rights of clients.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecurityRecord {
    /// An ACL exists.
    Acl(Arc<Acl>),
    /// An ACL is gone.
    RemoveAcl(Arc<Acl>),
    /// A user has this credential, in place of a former one of the same mechanism.
    ScramUser(Arc<ScramUser>),
    /// A user's credential is gone.
    RemoveScramUser {
        /// Which user.
        name: String,
        /// The mechanism of the credential that is gone.
        mechanism: ScramMechanism,
    },
    /// The cluster's secret. From it, nodes make up the salts of unknown SCRAM users, and gateways prove their routes.
    DecoyKey(Secret<Vec<u8>>),
    /// A delegation token is new, or has a new expiry.
    DelegationToken(Arc<DelegationToken>),
    /// A delegation token is gone.
    RemoveDelegationToken {
        /// Which token.
        id: String,
    },
    /// A quota has this value, or none.
    Quota {
        /// Whose quota.
        entity: QuotaEntity,
        /// What the quota limits.
        kind: QuotaKind,
        /// The quota's value; `None` removes it.
        value: Option<QuotaValue>,
    },
}

/// What one entry of the metadata log holds: records that take effect together.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Batch {
    /// The version of the image that the records were decided on.
    pub based_on: ImageVersion,
    /// The records, in order.
    pub records: Vec<Record>,
}

/// Why a batch or record cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// A record type that this build does not know: the log was written by a newer release.
    #[error(
        "metadata record type {number} (version {version}) is not known to this build, which \
         knows types 1 to {newest}: the metadata was written by a newer release"
    )]
    UnknownType {
        /// The type's number.
        number: u32,
        /// The record's version.
        version: u32,
        /// The greatest type known.
        newest: u32,
    },
    /// A known record in a version that this build does not know.
    #[error(
        "metadata record {name} has version {version}, but this build knows it up to version \
         {newest}: the metadata was written by a newer release"
    )]
    UnknownVersion {
        /// The record's name.
        name: &'static str,
        /// The record's version.
        version: u32,
        /// The greatest version known.
        newest: u32,
    },
    /// The bytes are not a valid record.
    #[error("metadata record {name} is malformed: {why}")]
    Malformed {
        /// The record's name.
        name: &'static str,
        /// What is wrong.
        why: String,
    },
}

/// A record or batch exceeds the size that every release can read, so it is not written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{what} has {bytes} bytes, and {limit} are allowed")]
pub struct TooLarge {
    /// The name of the record, or "the batch".
    pub what: &'static str,
    /// How many bytes there would be.
    pub bytes: usize,
    /// How many there may be.
    pub limit: usize,
}

impl Record {
    /// A record that sets one setting of `resource`.
    pub(crate) fn setting(resource: &Resource, name: &str, value: &str) -> Record {
        Record::Config { resource: resource.clone(), name: name.into(), value: Some(value.into()) }
    }
}
