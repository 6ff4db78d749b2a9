//! The pointer to a partition's tier: its older records in an object store (KIP-405).

use std::fmt;

use crate::{LeaderEpoch, Offset, TierId, Timestamp};

/// The name of an object of a tier, without its suffix. Later objects have greater names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ObjectName {
    /// The leader epoch in which the object was written.
    pub epoch: LeaderEpoch,
    /// Counts the objects of that leadership.
    pub number: u64,
}

impl fmt::Display for ObjectName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.epoch, self.number)
    }
}

/// What the metadata knows of one partition's tier. `start` and `end` never go back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tier {
    /// The id that the topic got when its tier was enabled.
    pub id: TierId,
    /// The manifest that lists the remote segments; `None` until the first upload.
    pub manifest: Option<ObjectName>,
    /// The manifest's checksum.
    pub checksum: u32,
    /// Records before this offset are deleted.
    pub start: Offset,
    /// The records from `start` up to this offset are in the store.
    pub end: Offset,
    /// The leader epoch of the record before `end`; `NONE` if it is not known.
    pub end_epoch: LeaderEpoch,
    /// How far the manifest is rid of deleted records.
    pub cleaned: Offset,
    /// Bytes of the batches in the remote segments.
    pub bytes: u64,
    /// The largest timestamp of the first remote segment.
    pub expires_from: Timestamp,
    /// A tag of the master key that seals the manifest; 0 if it is plain.
    pub key: u64,
}

impl Tier {
    /// The tier of a partition that has uploaded nothing.
    pub fn new(id: TierId) -> Tier {
        Tier {
            id,
            manifest: None,
            checksum: 0,
            start: Offset::ZERO,
            end: Offset::ZERO,
            end_epoch: LeaderEpoch::NONE,
            cleaned: Offset::ZERO,
            bytes: 0,
            expires_from: Timestamp::NONE,
            key: 0,
        }
    }

    /// Whether the tier has no record that is not deleted.
    pub fn is_empty(&self) -> bool {
        self.start >= self.end
    }

    /// The log start that clients see on a replica whose own log begins at `local_start`.
    pub fn log_start(&self, local_start: Offset) -> Offset {
        if self.is_empty() { self.start.max(local_start) } else { self.start }
    }
}

/// A cluster's claim to its store. A copy of the cluster's disks has an old one, or goes on with another token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct StoreClaim {
    /// Rises with each renewal.
    pub generation: u64,
    /// A random number. A cluster draws a new one after a start of all its brokers.
    pub token: u64,
}

/// What the metadata knows of the cluster's ownership of its store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StoreOwner {
    /// The newest claim. The store gets it after the metadata.
    pub claim: StoreClaim,
    /// After how many milliseconds the broker that made the claim renews it.
    pub renewal_ms: u32,
    /// Whether `millrace tier adopt` has made the claim, and has not moved all pointers yet.
    pub is_adopting: bool,
}

/// The settings of a tiered topic that its uploads and its retention obey.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierSettings {
    /// `remote.log.copy.disable`: nothing is uploaded.
    pub copy_disabled: bool,
    /// `retention.ms` of tier and log together; a negative value keeps all.
    pub retention_ms: i64,
    /// `retention.bytes` of tier and log together; a negative value keeps all.
    pub retention_bytes: i64,
    /// `remote.copy.lag.ms`: a closed segment of this age is uploaded; a negative value is no limit.
    pub copy_lag_ms: i64,
    /// `remote.copy.lag.bytes`: a closed segment with this many bytes behind it is uploaded; a
    /// negative value is no limit.
    pub copy_lag_bytes: i64,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_local_start_counts_only_while_the_tier_is_empty() {
        let tier = |start, end| Tier {
            start: Offset(start),
            end: Offset(end),
            ..Tier::new(TierId::default())
        };
        assert_eq!(tier(0, 0).log_start(Offset(50)), Offset(50));
        assert_eq!(tier(70, 70).log_start(Offset(50)), Offset(70));
        assert_eq!(tier(10, 70).log_start(Offset(50)), Offset(10));
    }
}
