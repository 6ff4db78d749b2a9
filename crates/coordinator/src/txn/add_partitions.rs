//! AddPartitionsToTxn, AddOffsetsToTxn, and the question of a partition's leader (TXN-11).

use std::collections::BTreeSet;

use millrace_model::{ErrorCode, Timestamp};

use super::decision::{Decision, Verdict};
use super::{Producer, Response, State, TopicPartition, record};

/// Adds partitions to the open transaction. The first ones begin it.
#[derive(Clone, Debug)]
pub struct AddPartitions {
    /// The producer that the client named.
    pub producer: Producer,
    /// Partitions that exist.
    pub partitions: Vec<TopicPartition>,
    /// Whether only to check that the transaction has the partitions.
    pub verify_only: bool,
}

/// The answer to [`AddPartitions`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Added {
    /// The transaction's start time, which is also its number.
    pub started: Timestamp,
    /// The partitions that are not in the transaction; there are some only with `verify_only`.
    pub missing: BTreeSet<TopicPartition>,
}

impl AddPartitions {
    pub(super) fn decide(&self, decision: &mut Decision<'_>) -> Verdict {
        if decision.current.as_ref().is_none_or(|current| !current.has_issued(self.producer)) {
            decision.confirm_leadership();
        }
        let current = decision.current.clone().ok_or(ErrorCode::InvalidProducerIdMapping)?;
        current.check(self.producer)?;
        if let State::Prepare(_) = current.state {
            return Ok(None);
        }
        let missing = self.partitions.iter().filter(|one| !current.partitions.contains(one));
        let mut added = Added { started: current.started, missing: missing.cloned().collect() };
        if self.verify_only || added.missing.is_empty() {
            return Ok(Some(Response::Added(added)));
        }
        let mut next = current.with_state(State::Ongoing);
        if current.state != State::Ongoing {
            // TXN-5: a transaction's number is above the last one, also if the clock went back.
            added.started = decision.now.wall.max(Timestamp(current.started.get() + 1));
            next.started = added.started;
            next.previous = None;
            next.epoch_raised = false;
        }
        next.partitions.append(&mut added.missing);
        // If the log refused the record of its end, the transaction would stay open for ever.
        if record::batch_bytes(decision.id, &next) > decision.settings.max_batch_bytes {
            return Err(ErrorCode::PolicyViolation);
        }
        decision.write(next);
        Ok(Some(Response::Added(added)))
    }
}
