//! Counts the rebalances of each group that follow each other closely, for `millrace doctor`.
//!
//! The counts outlive a group's members, because a single consumer that is expelled again and again
//! leaves its group empty each time.

use std::collections::BTreeMap;

use millrace_model::Timestamp;
use millrace_model::limits::{MAX_REBALANCE_STREAKS, REBALANCE_STREAK_PAUSE};
use millrace_protocol::report::RebalanceReport;

use super::GroupId;

/// The groups of a shard that rebalanced most recently.
#[derive(Debug, Default)]
pub(crate) struct Streaks(BTreeMap<GroupId, Streak>);

#[derive(Debug, Default)]
struct Streak {
    first: Timestamp,
    last: Timestamp,
    generation: Option<i32>,
    count: u32,
    most_members: usize,
}

impl Streaks {
    /// Notes that a group is on its way to this generation or group epoch.
    pub fn note(&mut self, group: &str, generation: i32, members: usize, now: Timestamp) {
        if self.current(group, now).is_none() {
            self.make_room(now);
            self.0.insert(group.into(), Streak { first: now, ..Streak::default() });
        }
        let streak = self.0.get_mut(group).expect("inserted above");
        streak.most_members = streak.most_members.max(members);
        if streak.generation.replace(generation) != Some(generation) {
            streak.count = streak.count.saturating_add(1);
            streak.last = now;
        }
    }

    /// The latest streak of a group, which may be over.
    pub fn report(&self, group: &str, now: Timestamp) -> Option<RebalanceReport> {
        self.0.get(group).map(|streak| RebalanceReport {
            count: streak.count,
            since_first_ms: now.get() - streak.first.get(),
            since_last_ms: now.get() - streak.last.get(),
            most_members: u32::try_from(streak.most_members).unwrap_or(u32::MAX),
        })
    }

    fn current(&self, group: &str, now: Timestamp) -> Option<&Streak> {
        self.0.get(group).filter(|streak| now < streak.last.after(REBALANCE_STREAK_PAUSE))
    }

    /// Drops a streak that is over, or else the shortest.
    fn make_room(&mut self, now: Timestamp) {
        if self.0.len() < MAX_REBALANCE_STREAKS {
            return;
        }
        let worth =
            |group: &&GroupId| self.current(group, now).map(|streak| (streak.count, streak.last));
        if let Some(least) = self.0.keys().min_by_key(worth).cloned() {
            self.0.remove(&least);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_streak_counts_generations_outlasts_new_groups_and_ends_with_a_pause() {
        let mut streaks = Streaks::default();
        let now = Timestamp(50);
        for (generation, members, at) in [(1, 1, 10), (1, 3, 20), (2, 2, 30), (2, 2, 40)] {
            streaks.note("g", generation, members, Timestamp(at));
        }
        for other in 0..2 * MAX_REBALANCE_STREAKS {
            streaks.note(&other.to_string(), 1, 1, now);
        }
        assert_eq!(streaks.0.len(), MAX_REBALANCE_STREAKS);
        let expected =
            RebalanceReport { count: 2, since_first_ms: 40, since_last_ms: 20, most_members: 3 };
        assert_eq!(streaks.report("g", now), Some(expected));
        let later = now.after(REBALANCE_STREAK_PAUSE);
        streaks.note("g", 3, 1, later);
        assert_eq!(streaks.report("g", later).unwrap().count, 1);
    }
}
