//! Conversions and checks of the fields that many requests and responses have.

use std::collections::BTreeSet;
use std::time::Duration;

use millrace_metadata::Refusal;
use millrace_model::{BrokerId, LeaderEpoch, set_of};

/// The `timeout_ms` of a request as a duration. A negative timeout is zero.
pub fn timeout_from_ms(timeout_ms: i32) -> Duration {
    Duration::from_millis(u64::try_from(timeout_ms).unwrap_or(0))
}

/// A leader epoch of a request; `None` if the client does not know the epoch.
pub fn known_epoch(epoch: i32) -> Option<LeaderEpoch> {
    (epoch >= 0).then_some(LeaderEpoch(epoch))
}

/// The brokers of a list in a request.
pub fn broker_ids(numbers: &[i32]) -> Vec<BrokerId> {
    numbers.iter().copied().map(BrokerId).collect()
}

/// A list of brokers for a response.
pub fn broker_numbers(brokers: &[BrokerId]) -> Vec<i32> {
    brokers.iter().map(|id| id.get()).collect()
}

/// The `error_code` and `error_message` of a result.
pub fn code_and_message(result: Result<(), Refusal>) -> (i16, Option<String>) {
    result.err().map_or((0, None), |refusal| (refusal.code.code(), refusal.message))
}

/// The keys that occur more than once.
pub fn duplicates<K: Ord + Copy>(keys: impl Iterator<Item = K>) -> BTreeSet<K> {
    let mut seen = BTreeSet::new();
    set_of(keys.filter(|key| !seen.insert(*key)))
}
