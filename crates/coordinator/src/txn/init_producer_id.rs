//! InitProducerId with a transactional id: fences older instances of the producer (TXN-3).

use std::collections::BTreeSet;

use millrace_model::{ErrorCode, Planted, ProducerId, Timestamp};

use super::decision::{Decision, Verdict};
use super::{Outcome, Producer, Response, State, Transaction};

/// An instance of a producer asks for a new epoch.
#[derive(Clone, Copy, Debug)]
pub struct InitProducerId {
    /// How long the producer's transactions may stay open.
    pub timeout_ms: i32,
    /// What a running instance has now (KIP-360); `None` for a new instance.
    pub producer: Option<Producer>,
    /// An unused id, after [`Response::NeedsProducerId`].
    pub fresh_id: Option<ProducerId>,
}

impl InitProducerId {
    pub(super) fn decide(&self, decision: &mut Decision<'_>) -> Verdict {
        if !(1..=decision.settings.max_timeout_ms).contains(&self.timeout_ms) {
            return Err(ErrorCode::InvalidTransactionTimeout);
        }
        let Some(current) = decision.current.clone() else {
            // TXN-10. As in Kafka, a running instance recovers from the expiry of its id this way.
            let first = self.fresh_id.map(|id| Producer::new(id.get(), 0));
            return Ok(Some(self.begin(decision, first, Timestamp::NONE)));
        };
        let names_previous = self.producer.is_some() && self.producer == current.previous;
        if let Some(named) = self.producer.filter(|_| !names_previous) {
            current.check(named).map_err(|_| ErrorCode::ProducerFenced)?;
        }
        if Planted::InitKeepsEpoch.is_here() && current.state == State::Ongoing {
            decision.write(current.with_state(State::Prepare(Outcome::Abort)));
            return Ok(None);
        }
        if Planted::PrepareNotFinal.is_here() && current.state == State::Prepare(Outcome::Commit) {
            decision.write(current.fenced(Outcome::Abort, self.producer));
            return Ok(None);
        }
        match current.state {
            State::Empty if names_previous => {
                return Ok(Some(Response::Producer(current.producer)));
            }
            State::Empty | State::Complete(_) => {
                let mut next = current.producer.successor(self.fresh_id);
                if Planted::InitKeepsEpoch.is_here() {
                    next = Some(current.producer);
                }
                return Ok(Some(self.begin(decision, next, current.started)));
            }
            State::Ongoing => decision.write(current.fenced(Outcome::Abort, self.producer)),
            State::Prepare(_) => {}
        }
        Ok(None)
    }

    /// Gives the instance `next`, which is `None` if a fresh id is missing.
    fn begin(
        &self,
        decision: &mut Decision<'_>,
        next: Option<Producer>,
        last_started: Timestamp,
    ) -> Response {
        let Some(producer) = next else { return Response::NeedsProducerId };
        decision.write(Transaction {
            producer,
            previous: self.producer,
            next_id: None,
            timeout_ms: self.timeout_ms,
            state: State::Empty,
            partitions: BTreeSet::new(),
            started: last_started,
            updated: decision.now.wall,
            epoch_raised: false,
        });
        Response::Producer(producer)
    }
}
