//! Features: what all nodes can run, and what the cluster has agreed to run (KIP-584).

use millrace_model::release;

/// Names of features, as Kafka's tools know them.
pub mod names {
    /// Which records may be written.
    pub const METADATA_VERSION: &str = "metadata.version";
    /// Eligible leader replicas (KIP-966); always on here, whatever its level says.
    pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
    /// Which types of record the metadata log may hold. Clients do not see this feature. The
    /// controller raises it when it first needs a newer type, except to the level for large clusters.
    pub const RECORDS: &str = "millrace.records.version";
    /// Consumer groups (KIP-848).
    pub const GROUP: &str = "group.version";
    /// Voters are added and removed while the cluster runs (KIP-853).
    pub const KRAFT: &str = "kraft.version";
    /// Transactions (KIP-890).
    pub const TRANSACTION: &str = "transaction.version";
    /// Share groups (KIP-932).
    pub const SHARE: &str = "share.version";
    /// Streams groups (KIP-1071).
    pub const STREAMS: &str = "streams.version";
}

/// The versions of a feature that a node can run.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct FeatureRange {
    /// The feature's name.
    pub name: String,
    /// The lowest version.
    pub min: i16,
    /// The highest version.
    pub max: i16,
}

/// What this build can run: name, lowest and highest version, sorted by name. A feature stays at 0
/// until its APIs are implemented.
pub const SUPPORTED_FEATURES: &[(&str, i16, i16)] = &[
    (names::ELIGIBLE_LEADER_REPLICAS, 0, 1),
    (names::GROUP, 0, 1),
    (names::KRAFT, 0, 1),
    (names::METADATA_VERSION, release::FIRST, release::LATEST),
    (names::SHARE, 0, 2),
    (names::STREAMS, 0, 1),
    (names::TRANSACTION, 0, 2),
];

/// Short for [`names::RECORDS`].
pub(crate) const RECORDS_FEATURE: &str = names::RECORDS;

/// From [`SHARED_STATES`] on: which of the lower levels of [`RECORDS_FEATURE`] is in use. It decides
/// whether Kafka's features can be downgraded. Clients neither see nor change it.
pub(crate) const RECORDS_IN_USE: &str = "millrace.records.in.use";

/// The level of [`RECORDS_FEATURE`] with ACLs, SCRAM users, delegation tokens and quotas.
pub(crate) const SECURITY_RECORDS: i16 = 1;

/// The level of [`RECORDS_FEATURE`] with address ranges in ACLs and unregistered controllers.
pub(crate) const KAFKA_4_4_RECORDS: i16 = 2;

/// The level of [`RECORDS_FEATURE`] at which the voters may differ from those of the first start.
pub(crate) const VOTER_CHANGES: i16 = 3;

/// The level of [`RECORDS_FEATURE`] with records for many partitions, compact snapshots and dormant
/// replicas. It changes what brokers keep on disk, so only the operator or a new cluster raises it.
pub(crate) const SHARED_STATES: i16 = 4;

/// The level of [`RECORDS_FEATURE`] with tiers and erasure. Their first use raises it, but only from
/// [`SHARED_STATES`].
pub(crate) const TIERS_AND_ERASURE: i16 = 5;

/// The level of [`RECORDS_FEATURE`] at which a partition records its [`Doubts`](crate::Doubts). An older
/// broker would serve an unverified log, so only the operator or a new cluster raises it.
pub(crate) const VERIFIED_REPLICAS: i16 = 6;

/// The level of [`RECORDS_FEATURE`] with [`Record::EpochJump`](crate::Record::EpochJump). A controller writes
/// that record at its start, so only the operator or a new cluster raises the level.
pub(crate) const EPOCH_JUMPS: i16 = 7;

/// The level of [`RECORDS_FEATURE`] at which a store has an owner. An older broker would delete objects
/// without asking, so only the operator or a new cluster raises it.
pub(crate) const STORE_OWNERS: i16 = 8;

/// The level of [`RECORDS_FEATURE`] with the schema registry. An older broker would let clients write to its
/// topic, and check no record. The first use raises it, but only from [`STORE_OWNERS`].
pub(crate) const SCHEMA_REGISTRY: i16 = 9;

/// The level of [`RECORDS_FEATURE`] at which erasures have numbers. An older broker would erase a log without
/// storing the number, so only the operator or a new cluster raises it.
pub(crate) const NUMBERED_ERASURES: i16 = 10;

/// The level of [`RECORDS_FEATURE`] at which the schema registry gives ids by Confluent's rule. A broker of 0.4.0
/// would give the same texts other ids when it leads the registry.
pub(crate) const CONFLUENT_SCHEMA_IDS: i16 = NUMBERED_ERASURES;

/// The level of [`RECORDS_FEATURE`] for everything that release 0.6.0 stores or sends and 0.5.0 cannot read. It ends
/// the way back to 0.5.0, so only the operator or a new cluster raises it.
pub(crate) const RELEASE_0_6: i16 = 11;

/// The name of [`FeatureRange::witness`].
pub(crate) const WITNESS: &str = "millrace.witness";

/// `metadata.version` 4.3-IV0, the highest of the releases without [`KAFKA_4_4_RECORDS`].
pub(crate) const LEVEL_OF_KAFKA_4_3: i16 = 30;

/// From `metadata.version` 4.4-IV1 on, the host of an ACL may be an address range (KIP-1276).
pub(crate) const LEVEL_WITH_ADDRESS_RANGES: i16 = 32;

/// From `metadata.version` 4.4-IV2 on, controllers can be unregistered (KIP-1312).
pub(crate) const LEVEL_WITH_CONTROLLER_REMOVAL: i16 = 33;

/// Whether a node with `ranges` can run a level. A feature that it does not name has only level 0.
pub(crate) fn supports(ranges: &[FeatureRange], name: &str, level: i16) -> bool {
    ranges.iter().find(|range| range.name == name).map_or(level == 0, |range| range.contains(level))
}

impl FeatureRange {
    /// What this build can run, as a registration carries it.
    pub fn supported() -> Vec<FeatureRange> {
        let rows = SUPPORTED_FEATURES.iter().chain(&[(RECORDS_FEATURE, 0, RELEASE_0_6)]);
        let ranges = rows.map(|&(name, min, max)| FeatureRange { name: name.to_owned(), min, max });
        let mut ranges = Vec::from_iter(ranges);
        ranges.sort();
        ranges
    }

    /// The further range in the registration of a broker that has an object store. It is never
    /// finalized.
    pub fn tier_store() -> FeatureRange {
        FeatureRange { name: "millrace.tier.store".to_owned(), min: 0, max: 1 }
    }

    /// The further range in the registration of a broker that confirms the clocks and stores of other
    /// brokers. It is never finalized.
    pub fn witness() -> FeatureRange {
        FeatureRange { name: WITNESS.to_owned(), min: 0, max: 1 }
    }

    /// Whether `level` lies in the range.
    pub fn contains(&self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }
}
