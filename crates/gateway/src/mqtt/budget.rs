//! The memory for messages that all connections share. Each connection has some of its own, so a
//! small message passes whatever others do, and no user can take all of the rest.

use std::sync::Arc;

use millrace_host::Reservation;
use millrace_model::Principal;

use super::limits::{CONNECTION_BYTES, GATEWAY_BYTES, MAX_PACKET_BYTES, OWN_BYTES, USER_BYTES};

/// The budget of one gateway, with the size of each user's share.
pub struct Budget {
    all: Arc<millrace_host::Budget>,
    user_bytes: usize,
}

/// What one connection has taken beyond its own memory. Dropping gives it back.
pub struct Account(Reservation);

impl Budget {
    /// A budget of about `bytes`, of which nothing is taken. A user's share holds the largest packet.
    pub fn new(bytes: usize, max_packet_bytes: usize) -> Budget {
        let least = max_packet_bytes + 2 * CONNECTION_BYTES;
        let user_bytes = (bytes / 2).max(least).min(USER_BYTES);
        let all = bytes.max(user_bytes + CONNECTION_BYTES).min(GATEWAY_BYTES);
        Budget { all: millrace_host::Budget::new(all), user_bytes }
    }

    /// The largest packet that a user's share holds.
    pub fn largest_packet_bytes(&self) -> usize {
        (self.user_bytes - 2 * CONNECTION_BYTES).min(MAX_PACKET_BYTES)
    }

    /// An empty account for a connection of `principal`.
    pub fn open(&self, principal: &Principal) -> Account {
        Account(Reservation::empty(&self.all.share_up_to(principal.as_str(), self.user_bytes)))
    }

    /// The bytes that connections have taken.
    #[cfg(test)]
    pub fn taken(&self) -> usize {
        self.all.used()
    }
}

impl Account {
    /// Takes what is missing for `bytes` in all. Returns false, and takes nothing, if that is not free.
    pub fn try_cover(&mut self, bytes: usize) -> bool {
        self.0.try_grow_in_order(bytes.saturating_sub(OWN_BYTES))
    }

    /// Waits for what is missing for `bytes` in all. Cancelling takes nothing.
    pub async fn cover(&mut self, bytes: usize) {
        Box::pin(self.0.grow_in_order(bytes.saturating_sub(OWN_BYTES))).await;
    }

    /// Gives back what is not needed for `bytes` in all.
    pub fn keep(&mut self, bytes: usize) {
        self.0.shrink_to(bytes.saturating_sub(OWN_BYTES));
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
