//! The pauses between the attempts of something that keeps failing.

use std::time::Duration;

/// Pauses that grow from a first one to a longest one.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    first: Duration,
    longest: Duration,
    is_gentle: bool,
    /// The sum of the pauses so far.
    waited: Duration,
}

impl Backoff {
    /// Each pause is twice the one before it.
    pub const fn doubling(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, is_gentle: false, waited: Duration::ZERO }
    }

    /// Each pause is a quarter of all before it. So a success comes at most a quarter later than it could.
    pub const fn gentle(first: Duration, longest: Duration) -> Backoff {
        Backoff { first, longest, is_gentle: true, waited: Duration::ZERO }
    }

    /// The pause that comes next.
    pub fn peek(&self) -> Duration {
        let grown = if self.is_gentle {
            self.first.max(self.waited / 4)
        } else {
            self.first.saturating_add(self.waited)
        };
        grown.min(self.longest)
    }

    /// Takes the next pause, for a caller that waits in its own way.
    pub fn advance(&mut self) -> Duration {
        let pause = self.peek();
        self.waited = self.waited.saturating_add(pause);
        pause
    }

    /// Sleeps for the next pause.
    pub async fn pause(&mut self) {
        tokio::time::sleep(self.advance()).await;
    }

    /// The pause after a failure that so many others have preceded, for a caller that counts them.
    pub fn after(mut self, earlier_failures: u32) -> Duration {
        for _ in 0..earlier_failures {
            let pause = self.advance();
            if pause == self.longest || pause.is_zero() {
                break;
            }
        }
        self.peek()
    }

    /// The pause after attempts that have taken this long, for a caller that measures the time.
    pub fn after_waiting(self, waited: Duration) -> Duration {
        Backoff { waited, ..self }.peek()
    }

    /// Whether the pauses have stopped growing.
    pub fn is_at_longest(&self) -> bool {
        self.peek() == self.longest
    }

    /// The sum of the pauses since the last reset.
    pub fn waited(&self) -> Duration {
        self.waited
    }

    /// Begins with the first pause again, after a success.
    pub fn reset(&mut self) {
        self.waited = Duration::ZERO;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn check(mut backoff: Backoff, expected_ms: &[u64]) {
        let unused = backoff;
        for (failures, expected) in
            (0..).zip(expected_ms.iter().copied().map(Duration::from_millis))
        {
            assert_eq!(unused.after(failures), expected);
            assert_eq!(unused.after_waiting(backoff.waited()), expected);
            assert_eq!(backoff.advance(), expected);
        }
        assert!(backoff.is_at_longest());
        assert_eq!(unused.after(u32::MAX), backoff.peek());
        backoff.reset();
        assert_eq!(backoff.peek(), unused.peek());
    }

    #[test]
    fn pauses_grow_up_to_the_longest() {
        let ms = Duration::from_millis;
        check(Backoff::doubling(ms(5), ms(30)), &[5, 10, 20, 30, 30]);
        check(Backoff::doubling(ms(50), ms(30)), &[30, 30]);
        check(Backoff::gentle(ms(16), ms(28)), &[16, 16, 16, 16, 16, 20, 25, 28, 28]);
    }
}
