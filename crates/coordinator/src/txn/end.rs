//! EndTxn: decides the outcome of a transaction, for good (TXN-2).

use millrace_model::{ErrorCode, ProducerId};

use super::decision::{Decision, Verdict};
use super::{Outcome, Producer, Response, State, Transaction};

/// A producer commits or aborts.
#[derive(Clone, Copy, Debug)]
pub struct End {
    /// The producer that the client named.
    pub producer: Producer,
    /// The outcome that the client asks for.
    pub outcome: Outcome,
    /// Whether each of the client's transactions has an epoch of its own (EndTxn 5, KIP-890).
    pub new_client: bool,
    /// An unused id, after [`Response::NeedsProducerId`].
    pub fresh_id: Option<ProducerId>,
}

impl End {
    pub(super) fn decide(&self, decision: &mut Decision<'_>) -> Verdict {
        let current = decision.current.clone().ok_or(ErrorCode::InvalidProducerIdMapping)?;
        if self.new_client && current.previous == Some(self.producer) {
            return self.repeat(decision, &current);
        }
        current.check(self.producer)?;
        if self.new_client {
            return self.end_under_next_epoch(decision, &current);
        }
        match current.state {
            State::Ongoing => decision.write(current.with_state(State::Prepare(self.outcome))),
            State::Prepare(outcome) | State::Complete(outcome) if outcome == self.outcome => {}
            _ => return Err(ErrorCode::InvalidTxnState),
        }
        Ok(Some(Response::Producer(self.producer)))
    }

    /// A new client names a transaction that has ended: it repeats its call, or it timed out.
    fn repeat(&self, decision: &mut Decision<'_>, current: &Transaction) -> Verdict {
        match current.state {
            State::Empty | State::Ongoing => Err(ErrorCode::ProducerFenced),
            State::Prepare(outcome) | State::Complete(outcome) if outcome != self.outcome => {
                Err(ErrorCode::InvalidTxnState)
            }
            _ if current.client().is_usable() => Ok(Some(Response::Producer(current.client()))),
            // The timeout took the last epoch, so the client needs a new producer id (TXN-4).
            _ => self.end_under_next_epoch(decision, current),
        }
    }

    fn end_under_next_epoch(&self, decision: &mut Decision<'_>, current: &Transaction) -> Verdict {
        match current.state {
            State::Prepare(_) => return Ok(None),
            State::Empty | State::Complete(_) if self.outcome == Outcome::Commit => {
                return Err(ErrorCode::InvalidTxnState);
            }
            _ => {}
        }
        let Some(successor) = current.producer.successor(self.fresh_id) else {
            return Ok(Some(Response::NeedsProducerId));
        };
        let mut next = current.fenced(self.outcome, Some(self.producer));
        if current.state == State::Ongoing {
            next.next_id = (successor != next.producer).then_some(successor.id);
        } else {
            // No partition was added. The new epoch keeps out batches that are still under way.
            next.state = State::Complete(Outcome::Abort);
            next.producer = successor;
        }
        decision.write(next);
        Ok(Some(Response::Producer(successor)))
    }
}
