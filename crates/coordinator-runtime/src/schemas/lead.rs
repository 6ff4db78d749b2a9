//! What the leader of `_schemas` does with a question (SCHEMA-3, SCHEMA-4, SCHEMA-7).

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use millrace_model::{ErrorCode, Planted};
use millrace_schemas::limits::{MAX_BATCH_BYTES, NOOP_INTERVAL};
use millrace_schemas::{Circumstances, Code, Decision, Question, Registry, Reply, Request, decide};
use tokio::time::Instant;

use super::{Schemas, Work};

/// The NOOP records by which this broker has proved that it leads. Callers that wait together share one.
#[derive(Default)]
pub(super) struct Proofs {
    begun: AtomicU64,
    last: tokio::sync::Mutex<Option<Proof>>,
}

#[derive(Clone, Copy)]
struct Proof {
    /// How many had begun before it.
    number: u64,
    begun_at: Instant,
    revision: i64,
}

impl Schemas {
    /// Answers from this broker's shard. The caller limits the time.
    pub(super) async fn lead(&self, question: &Arc<Question>) -> Reply {
        self.try_to_lead(question).await.unwrap_or_else(unavailable)
    }

    /// After an error nothing has changed.
    async fn try_to_lead(&self, question: &Arc<Question>) -> Result<Reply, ErrorCode> {
        let mut is_proved = Planted::StaleNotFound.is_here();
        // A change that has come too late keeps its turn, so it is decided at most twice.
        let mut turn = None;
        let mut loss = *self.loss.lock();
        loop {
            let registry = self.state(Request::Read).await?;
            let revision = registry.revision;
            // A mirror copies the skip only as a record (SCHEMA-21). If this fails, reads go on, and the
            // next change has these records.
            let records = loss.take().map(|loss| registry.after_loss(loss)).unwrap_or_default();
            if !records.is_empty() {
                let _ = self.coordinator.call(0, Request::Change { revision, records }).await;
                continue;
            }
            let Decision { reply, records } = self.decide(registry, question).await;
            if records.is_empty() {
                drop(turn.take());
                if is_proved || !question.needs_proof(&reply) || self.prove().await? == revision {
                    return Ok(reply);
                }
                is_proved = true;
                continue;
            }
            if turn.is_none() {
                turn = Some(self.changing.lock().await);
            }
            match self.coordinator.call(0, Request::Change { revision, records }).await {
                Ok(Some(_)) => return Ok(reply),
                Ok(None) => {}
                Err(error) => return Ok(failed_change(error)),
            }
        }
    }

    pub(super) async fn decide(&self, registry: Registry, question: &Arc<Question>) -> Decision {
        let loss = *self.loss.lock();
        let has_editions = self.has_editions.load(Ordering::Relaxed);
        let circumstances = Circumstances { max_bytes: self.max_bytes, loss, has_editions };
        let question = question.clone();
        let kind = if question.may_parse() { Work::ParsingCall } else { Work::PlainCall };
        self.on_thread(kind, move || decide(&registry, &question, circumstances)).await
    }

    async fn state(&self, request: Request) -> Result<Registry, ErrorCode> {
        Ok(self.coordinator.call(0, request).await?.expect("the shard refuses only changes"))
    }

    /// Returns a revision that was the newest at some moment of this call.
    async fn prove(&self) -> Result<i64, ErrorCode> {
        let begun_before = self.proofs.begun.load(Ordering::SeqCst);
        let mut last = self.proofs.last.lock().await;
        if let Some(proof) = *last {
            if proof.number >= begun_before {
                return Ok(proof.revision);
            }
            tokio::time::sleep_until(proof.begun_at + NOOP_INTERVAL).await;
        }
        let number = self.proofs.begun.fetch_add(1, Ordering::SeqCst);
        let begun_at = self.host.clock.now();
        let revision = self.state(Request::Confirm).await?.revision;
        *last = Some(Proof { number, begun_at, revision });
        Ok(revision)
    }
}

/// The reply if a change may have happened or not.
pub(super) fn in_doubt() -> Reply {
    let why = "The leader of the schema registry did not respond, so the change may or may not have been applied; check before you repeat it.";
    Reply::Refused(Code::TimedOut.because(why))
}

fn unavailable(error: ErrorCode) -> Reply {
    Reply::Unavailable(match error {
        ErrorCode::NotEnoughReplicas => "_schemas has too few in-sync replicas".to_owned(),
        ErrorCode::CoordinatorLoadInProgress => "its leader still reads _schemas".to_owned(),
        ErrorCode::NotCoordinator | ErrorCode::NotLeaderOrFollower => {
            "the leader of _schemas changes".to_owned()
        }
        other => format!("_schemas cannot be written ({other})"),
    })
}

fn failed_change(error: ErrorCode) -> Reply {
    let why = match error {
        ErrorCode::NotCoordinator | ErrorCode::RequestTimedOut => return in_doubt(),
        ErrorCode::CoordinatorNotAvailable => {
            "The leader's budget `coordinators` is nearly used up; delete unused subjects or groups, or give the brokers more memory.".to_owned()
        }
        ErrorCode::MessageTooLarge | ErrorCode::RecordListTooLarge => format!(
            "The change does not fit one batch of _schemas; raise its max.message.bytes and segment.bytes above {MAX_BATCH_BYTES}."
        ),
        other => return unavailable(other),
    };
    Reply::Refused(Code::TooLarge.because(why))
}
