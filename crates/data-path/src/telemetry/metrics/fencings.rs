//! The brokers that were fenced lately without having asked for it, for `millrace doctor`.

use std::collections::{BTreeMap, VecDeque};

use millrace_model::BrokerId;
use millrace_model::limits::{MAX_RECENT_FENCINGS, RECENT_FENCINGS_WITHIN};
use tokio::time::Instant;

/// The latest fencings that this broker has seen, the oldest first.
#[derive(Default)]
pub struct RecentFencings(VecDeque<(Instant, BrokerId)>);

impl RecentFencings {
    /// Remembers a fencing, and forgets the oldest if there are too many.
    pub fn note(&mut self, broker: BrokerId, now: Instant) {
        if self.0.len() == MAX_RECENT_FENCINGS {
            self.0.pop_front();
        }
        self.0.push_back((now, broker));
    }

    /// How often each broker was fenced within [`RECENT_FENCINGS_WITHIN`] before `now`.
    pub fn counts(&self, now: Instant) -> BTreeMap<BrokerId, u32> {
        let mut counts = BTreeMap::new();
        for (_, broker) in self.0.iter().filter(|(at, _)| now - *at < RECENT_FENCINGS_WITHIN) {
            *counts.entry(*broker).or_default() += 1;
        }
        counts
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_fencings_do_not_count_and_their_number_is_limited() {
        let mut fencings = RecentFencings::default();
        let start = Instant::now();
        let later = start + RECENT_FENCINGS_WITHIN;
        fencings.note(BrokerId(1), start);
        fencings.note(BrokerId(2), later);
        assert_eq!(fencings.counts(later), [(BrokerId(2), 1)].into());
        (0..2 * MAX_RECENT_FENCINGS).for_each(|_| fencings.note(BrokerId(3), later));
        assert_eq!(fencings.counts(later), [(BrokerId(3), MAX_RECENT_FENCINGS as u32)].into());
    }
}
