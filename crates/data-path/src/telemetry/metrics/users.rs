//! The bytes that each user has written and read since this broker started.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use millrace_host::Mutex;
use millrace_model::Principal;

/// Users whose written and read bytes a broker counts apart, at about 150 bytes of memory each. Further users share
/// one counter.
const MAX_COUNTED_USERS: usize = 20_000;

/// Bytes of the principal of such a user.
const MAX_COUNTED_USER_BYTES: usize = 500;

/// The name under which all users beyond the limits are counted. Every principal has a colon, so none has this name.
const OTHERS: &str = "(other users)";

/// The counters of all users, by principal.
#[derive(Default)]
pub struct Users(Mutex<BTreeMap<String, Arc<UserTraffic>>>);

/// The counters that the connections of one user share.
#[derive(Debug, Default)]
pub struct UserTraffic {
    pub(super) written_bytes: AtomicU64,
    pub(super) read_bytes: AtomicU64,
}

/// What one user has written and read.
pub struct UserTotals {
    /// The principal, such as `User:alice`.
    pub name: String,
    /// The bytes of the batches that were appended.
    pub written_bytes: u64,
    /// The bytes of the batches that were sent.
    pub read_bytes: u64,
}

impl Users {
    /// The counters of a user. This takes a lock, so a connection keeps the result.
    pub fn of(&self, principal: &Principal) -> Arc<UserTraffic> {
        let mut users = self.0.lock();
        let name = principal.as_str();
        let has_room = users.len() < MAX_COUNTED_USERS && name.len() <= MAX_COUNTED_USER_BYTES;
        let name = if has_room || users.contains_key(name) { name } else { OTHERS };
        users.entry(name.to_owned()).or_default().clone()
    }

    /// All users, those with the most bytes first.
    pub fn totals(&self) -> Vec<UserTotals> {
        let mut totals = Vec::from_iter(self.0.lock().iter().map(|(name, traffic)| UserTotals {
            name: name.clone(),
            written_bytes: traffic.written_bytes.load(Relaxed),
            read_bytes: traffic.read_bytes.load(Relaxed),
        }));
        totals.sort_by_key(|user| Reverse(user.written_bytes + user.read_bytes));
        totals
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn users_beyond_the_limit_share_one_counter_and_earlier_ones_keep_theirs() {
        let users = Users::default();
        for number in (0..MAX_COUNTED_USERS + 3).chain([0]) {
            users.of(&Principal::user(&number.to_string())).written_bytes.fetch_add(1, Relaxed);
        }
        let totals = users.totals();
        assert_eq!(totals.len(), MAX_COUNTED_USERS + 1);
        let first = Vec::from_iter(totals[..2].iter().map(|one| (&*one.name, one.written_bytes)));
        assert_eq!(first, [(OTHERS, 3), ("User:0", 2)]);
    }
}
