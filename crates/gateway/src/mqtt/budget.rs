//! The memory for messages that all connections share. Each connection has some of its own, so a
//! small message passes whatever others do, and no user can take all of the rest.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use millrace_host::Mutex;
use millrace_model::Principal;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::limits::{CONNECTION_BYTES, GATEWAY_BYTES, OWN_BYTES, USER_BYTES};

/// The budget of one gateway. A permit is a byte.
pub struct Budget {
    all: Arc<Semaphore>,
    user_bytes: usize,
    users: Mutex<Users>,
}

#[derive(Default)]
struct Users {
    shares: BTreeMap<Principal, Weak<Semaphore>>,
    /// Users without connections are forgotten when there are this many entries.
    sweep_at: usize,
}

/// What one connection has taken, of its user's share and of the whole. Dropping gives it back.
pub struct Account {
    of_user: OwnedSemaphorePermit,
    of_all: OwnedSemaphorePermit,
}

impl Budget {
    /// A budget of about `bytes`, of which nothing is taken. A user's share holds the largest packet.
    pub fn new(bytes: usize, max_packet_bytes: usize) -> Budget {
        let least = max_packet_bytes + 2 * CONNECTION_BYTES;
        let user_bytes = (bytes / 2).max(least).min(USER_BYTES);
        let all = bytes.max(user_bytes + CONNECTION_BYTES).min(GATEWAY_BYTES);
        Budget { all: Arc::new(Semaphore::new(all)), user_bytes, users: Mutex::default() }
    }

    /// An empty account for a connection of `principal`.
    pub fn open(&self, principal: &Principal) -> Account {
        let mut users = self.users.lock();
        if users.shares.len() >= users.sweep_at {
            users.shares.retain(|_, share| share.strong_count() > 0);
            users.sweep_at = 2 * users.shares.len() + 1;
        }
        let known = users.shares.entry(principal.clone()).or_default();
        let share = known.upgrade().unwrap_or_else(|| Arc::new(Semaphore::new(self.user_bytes)));
        *known = Arc::downgrade(&share);
        let nothing =
            |source: Arc<Semaphore>| source.try_acquire_many_owned(0).expect("it is never closed");
        Account { of_user: nothing(share), of_all: nothing(self.all.clone()) }
    }

    /// The bytes that connections have taken.
    #[cfg(test)]
    pub fn taken(&self) -> usize {
        GATEWAY_BYTES - self.all.available_permits()
    }
}

impl Account {
    /// Takes what is missing for `bytes` in all. Returns false, and takes nothing, if that is not free.
    pub fn try_cover(&mut self, bytes: usize) -> bool {
        let missing = self.missing(bytes);
        if missing == 0 {
            return true;
        }
        let take = |held: &OwnedSemaphorePermit| {
            held.semaphore().clone().try_acquire_many_owned(missing).ok()
        };
        let Some(of_user) = take(&self.of_user) else { return false };
        let Some(of_all) = take(&self.of_all) else { return false };
        self.of_user.merge(of_user);
        self.of_all.merge(of_all);
        true
    }

    /// Waits for what is missing for `bytes` in all. Cancelling takes nothing.
    pub async fn cover(&mut self, bytes: usize) {
        let missing = self.missing(bytes);
        let of_user = self.of_user.semaphore().clone().acquire_many_owned(missing).await;
        let of_all = self.of_all.semaphore().clone().acquire_many_owned(missing).await;
        self.of_user.merge(of_user.expect("it is never closed"));
        self.of_all.merge(of_all.expect("it is never closed"));
    }

    /// Gives back what is not needed for `bytes` in all.
    pub fn keep(&mut self, bytes: usize) {
        let surplus = self.of_all.num_permits().saturating_sub(bytes.saturating_sub(OWN_BYTES));
        drop(self.of_user.split(surplus));
        drop(self.of_all.split(surplus));
    }

    /// A connection's window and one packet are far below 4 GiB.
    fn missing(&self, bytes: usize) -> u32 {
        bytes.saturating_sub(OWN_BYTES + self.of_all.num_permits()) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_user_cannot_take_all_and_a_small_message_always_passes() {
        let budget = Budget::new(usize::MAX, 0);
        let open = |user| budget.open(&Principal::user(user));
        let mut greedy = open("ann");
        assert!(greedy.try_cover(OWN_BYTES + USER_BYTES));
        assert!(!open("ann").try_cover(OWN_BYTES + 1));
        assert!(open("ann").try_cover(OWN_BYTES));

        let mut second = open("bob");
        assert!(second.try_cover(OWN_BYTES + USER_BYTES));
        assert!(!open("cy").try_cover(OWN_BYTES + USER_BYTES));
        assert_eq!(budget.taken(), 2 * USER_BYTES);
        greedy.keep(OWN_BYTES + 7);
        drop(second);
        assert_eq!(budget.taken(), 7);
    }
}
