//! The order in which the replicas of one call send their batches.
//!
//! A replica that had sent everything goes before those with a backlog. So a quiet partition does not wait
//! for a share of each flooded one. The backlog still gets its part of the turns, once such
//! batches are worth a share.

use std::collections::VecDeque;

/// Replicas with batches to send.
pub(crate) struct Turns<R> {
    fresh: VecDeque<R>,
    backlog: VecDeque<R>,
    /// Bytes and turns of fresh replicas since the backlog's last turn.
    fresh_bytes: usize,
    fresh_turns: usize,
    is_fresh_turn: bool,
}

impl<R> Default for Turns<R> {
    fn default() -> Turns<R> {
        Turns {
            fresh: VecDeque::new(),
            backlog: VecDeque::new(),
            fresh_bytes: 0,
            fresh_turns: 0,
            is_fresh_turn: false,
        }
    }
}

impl<R> Turns<R> {
    /// Adds a replica that had nothing to send until now.
    pub(crate) fn add_fresh(&mut self, replica: R) {
        self.fresh.push_back(replica);
    }

    /// Adds replicas that have had a turn, and have more to send.
    pub(crate) fn add_backlog(&mut self, replicas: impl IntoIterator<Item = R>) {
        self.backlog.extend(replicas);
    }

    /// The replica whose turn it is. A turn is of at most `share_bytes`, or one batch.
    pub(crate) fn next(&mut self, share_bytes: usize) -> Option<R> {
        let is_backlog_due = self.fresh_bytes >= share_bytes
            && self.fresh_turns * self.backlog.len() >= self.fresh.len();
        self.is_fresh_turn = !self.fresh.is_empty() && !is_backlog_due;
        if !self.is_fresh_turn || self.backlog.is_empty() {
            self.fresh_bytes = 0;
            self.fresh_turns = 0;
        }
        if self.is_fresh_turn {
            self.fresh_turns += 1;
            return self.fresh.pop_front();
        }
        self.backlog.pop_front()
    }

    /// The replica of the latest turn has sent so many bytes.
    pub(crate) fn note_sent(&mut self, bytes: usize) {
        if std::mem::take(&mut self.is_fresh_turn) {
            self.fresh_bytes += bytes;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The order of the replicas `A` and `B` with a backlog and these fresh ones, if each turn sends `bytes`.
    fn order(fresh: &str, bytes: usize) -> String {
        let mut turns = Turns::default();
        turns.add_backlog(['A', 'B']);
        fresh.chars().for_each(|replica| turns.add_fresh(replica));
        std::iter::from_fn(|| turns.next(100).inspect(|_| turns.note_sent(bytes))).collect()
    }

    #[test]
    fn quiet_replicas_go_first() {
        assert_eq!(order("abcde", 1), "abcdeAB");
    }

    #[test]
    fn fresh_replicas_do_not_starve_the_backlog() {
        assert_eq!(order("abcdefg", 50), "abcAdeBfg");
    }
}
