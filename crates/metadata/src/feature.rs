//! Features: what all nodes can run, and what the cluster has agreed to run (KIP-584).

use millrace_model::release;

/// Names of features, as Kafka's tools know them.
pub mod names {
    /// Which records may be written.
    pub const METADATA_VERSION: &str = "metadata.version";
    /// Eligible leader replicas (KIP-966); always on here, whatever its level says.
    pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";
    /// Which data formats the nodes may store and send. Only Millrace's own tools see this feature.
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

/// The lowest level of [`names::RECORDS`] at which this build runs: that of release 0.5.0. Stored metadata may have a
/// lower level, which the active controller raises in its first batch.
pub const OLDEST_LEVEL: i16 = 10;

/// The level of [`names::RECORDS`] for everything that release 0.6.0 stores or sends and 0.5.0 cannot read. It ends
/// the way back to 0.5.0, so only the operator or a new cluster raises it.
pub(crate) const RELEASE_0_6: i16 = 11;

/// The feature whose level is the highest [`InUse`] so far. Clients neither see nor change it.
pub(crate) const RECORDS_IN_USE: &str = "millrace.records.in.use";

/// What a cluster has used. Each value includes the lower ones, and is stored before its first use.
#[derive(Clone, Copy)]
pub(crate) enum InUse {
    /// ACLs, SCRAM users, delegation tokens or quotas. Without this value, a node of 0.5.0 stops at such a record.
    Security = 1,
    /// An address range in an ACL, or the removal of a controller. `metadata.version` cannot be downgraded any more.
    Kafka44 = 2,
    /// A change of the voters. `kraft.version` cannot be downgraded any more.
    VoterChanges = 3,
}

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
        let rows = SUPPORTED_FEATURES.iter().chain(&[(names::RECORDS, OLDEST_LEVEL, RELEASE_0_6)]);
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

    /// The further range in the registration of every broker. Without it, a node of 0.5.0 would not let the broker
    /// confirm clocks and stores. It is never finalized.
    pub fn witness() -> FeatureRange {
        FeatureRange { name: "millrace.witness".to_owned(), min: 0, max: 1 }
    }

    /// Whether `level` lies in the range.
    pub fn contains(&self, level: i16) -> bool {
        (self.min..=self.max).contains(&level)
    }
}
