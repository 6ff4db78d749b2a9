//! Where a feed is in one partition, and where its subscriptions start. Pure.

use std::collections::VecDeque;

use millrace_model::Offset;

use super::limits::MAX_STARTS;

/// See the module.
pub struct ReadPosition {
    /// Where a new consumer goes on.
    pub next: Offset,
    /// The feed has passed the earlier records, or began after them.
    live_from: Offset,
    /// The subscriptions from each ticket on get no record before its offset. Both numbers ascend.
    starts: VecDeque<(u64, Offset)>,
}

impl ReadPosition {
    /// All subscriptions get the records from `next` on.
    pub fn new(next: Offset) -> ReadPosition {
        ReadPosition { next, live_from: next, starts: VecDeque::new() }
    }

    /// Keeps the records before `offset` from the subscriptions from `ticket` on.
    pub fn start_at(&mut self, ticket: u64, offset: Offset) {
        if offset <= self.starts.back().map_or(self.live_from, |(_, last)| *last) {
            return;
        }
        if self.starts.back().is_some_and(|(last, _)| *last == ticket) {
            self.starts.pop_back();
        }
        if self.starts.len() < MAX_STARTS {
            self.starts.push_back((ticket, offset));
        }
    }

    /// Moves past all offsets before `offset`. If some of them are live, returns their number and the
    /// first ticket that came too late for all of them.
    pub fn skip_to(&mut self, offset: Offset) -> Option<(u64, u64)> {
        let skipped = offset.get().abs_diff(self.live_from.get());
        self.pass(Offset(offset.get() - 1)).map(|late_from| (skipped, late_from))
    }

    /// Moves past a record. If the record is live, returns the first ticket that came too late for it.
    pub fn pass(&mut self, offset: Offset) -> Option<u64> {
        if offset < self.live_from {
            return None;
        }
        self.live_from = Offset(offset.get() + 1);
        while self.starts.front().is_some_and(|(_, start)| *start <= offset) {
            self.starts.pop_front();
        }
        Some(self.starts.front().map_or(u64::MAX, |(ticket, _)| *ticket))
    }
}
