//! Time that may be spent on waiting, and that grows back between the waits. Pure.

use std::time::Duration;

use tokio::time::Instant;

/// See the module.
pub struct Allowance {
    most: Duration,
    one_in: u32,
    /// When the allowance is used up, if the last wait goes on.
    deadline: Instant,
    ended_at: Instant,
}

impl Allowance {
    /// A full allowance of `most`. It regains one part in `one_in` of the time between waits.
    pub fn new(most: Duration, one_in: u32, now: Instant) -> Allowance {
        Allowance { most, one_in, deadline: now + most, ended_at: now }
    }

    /// Begins a wait, and returns when it must end.
    pub fn begin(&mut self, now: Instant) -> Instant {
        let left = self.deadline.saturating_duration_since(self.ended_at);
        self.deadline = now + self.most.min(left + (now - self.ended_at) / self.one_in);
        self.deadline
    }

    /// Ends the wait.
    pub fn end(&mut self, now: Instant) {
        self.ended_at = now;
    }
}
