//! What an order to erase keys says about one topic.

use std::sync::Arc;

use crate::{LeaderEpoch, Offset};

/// Where a partition's log ended when an erasure was ordered.
///
/// Ends compare by epoch first. So a record that a later leader writes below `offset`, after a
/// truncation, lies behind the end, and one that a replica is about to truncate lies before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ErasureEnd {
    /// The epoch of the leader that named the offset.
    pub epoch: LeaderEpoch,
    /// That leader's log end.
    pub offset: Offset,
}

/// The keys of an erasure in one topic, as hashes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErasedKeys {
    /// The hash of each key, salted with the id of the order; sorted. It decides what is erased.
    pub digests: Arc<[u128]>,
    /// The hashes by which the topic's key indexes know these keys. They only spare reading.
    pub fingerprints: Arc<[u64]>,
}
