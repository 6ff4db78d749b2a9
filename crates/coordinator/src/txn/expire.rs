//! What happens when time passes: transactions time out (TXN-7), idle ids expire (TXN-10), and
//! requests stop waiting.

use millrace_model::{ErrorCode, Planted, Timestamp};

use super::decision::Decision;
use super::{Outcome, Record, Response, Settings, State, Transaction, Work};
use crate::shard::Now;

/// If the log refuses a record that no client asked for, it is written again after this long.
const RETRY_MS: i64 = 200;

/// When this state changes without a request, by the steady clock. A record from a coordinator whose
/// clock was ahead does not make the wait longer than the timeout.
pub(super) fn deadline(
    transaction: &Transaction,
    now: Now,
    settings: Settings,
) -> Option<Timestamp> {
    if Planted::NoTransactionTimeout.is_here() && transaction.state == State::Ongoing {
        return None;
    }
    let (since, until, limit_ms) = match transaction.state {
        State::Ongoing => (transaction.started, now.wall, transaction.timeout_ms),
        State::Prepare(_) => return transaction.partitions.is_empty().then_some(now.steady),
        State::Empty | State::Complete(_) => {
            (transaction.updated, now.trusted, settings.id_expiration_ms)
        }
    };
    let passed_ms = until.get().saturating_sub(since.get()).max(0);
    Some(Timestamp(now.steady.get() + i64::from(limit_ms).saturating_sub(passed_ms).max(0)))
}

impl Decision<'_> {
    /// Refuses requests that have waited too long, and advances the state if its deadline has
    /// passed.
    pub fn tick(&mut self) {
        let now = self.now.steady;
        while let Some(waiter) = self.soft.waiters.pop_front_if(|waiter| waiter.until <= now) {
            let refused = Response::Refused(ErrorCode::ConcurrentTransactions);
            self.effects.replies.push((waiter.reply_to, refused));
        }
        if self.soft.deadline.is_some_and(|deadline| deadline <= now) {
            self.advance();
        }
    }

    /// Writes the state that follows without a request.
    pub fn advance(&mut self) {
        let Some(current) = self.current.clone() else { return };
        // Applying the record replaces this deadline.
        self.soft.deadline = Some(Timestamp(self.now.steady.get() + RETRY_MS));
        if Planted::TimeoutKeepsEpoch.is_here() && current.state == State::Ongoing {
            return self.write(current.with_state(State::Prepare(Outcome::Abort)));
        }
        match current.state {
            State::Ongoing => {
                self.write(current.fenced(Outcome::Abort, Some(current.producer)));
                self.effects.push_after_commit(Work::LogTimeout(self.id.clone()));
            }
            State::Prepare(outcome) => self.complete(&current, outcome),
            State::Empty | State::Complete(_) => {
                self.effects.records.push(Record { id: self.id.clone(), transaction: None });
            }
        }
    }
}
