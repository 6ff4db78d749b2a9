//! One round of decisions: the requests that have queued up become one batch. It runs on the metadata thread.

use std::collections::VecDeque;
use std::time::Duration;

use bytes::Bytes;
use millrace_host::log_limited;
use millrace_metadata::{BatchWriter, Image, OLDEST_LEVEL, Sessions, decide, feature_names};

use super::PendingDecision;
use crate::error::DecideError;
use crate::member::Member;

/// Records of one batch; what is beyond goes into the next.
const MAX_RECORDS: usize = 20_000;

/// A round that has records takes no further request after this long. A fence waits for the round before it.
const MAX_ROUND_TIME: Duration = Duration::from_millis(50);

/// Which requests are decided first.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Priority {
    /// Partitions may take no writes until this is decided: sessions, fences, ISRs.
    Urgent,
    /// Requests of clients, and upkeep.
    Ordinary,
}

/// Requests that wait for their round. Those of one priority keep their order.
#[derive(Default)]
pub(super) struct Queue {
    urgent: VecDeque<Box<dyn PendingDecision>>,
    ordinary: VecDeque<Box<dyn PendingDecision>>,
}

/// A request, with the priority that it keeps if it is decided again.
pub(super) type Queued = (Priority, Box<dyn PendingDecision>);

impl Queue {
    fn of(&mut self, priority: Priority) -> &mut VecDeque<Box<dyn PendingDecision>> {
        match priority {
            Priority::Urgent => &mut self.urgent,
            Priority::Ordinary => &mut self.ordinary,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.urgent.is_empty() && self.ordinary.is_empty()
    }

    pub(super) fn has_urgent(&self) -> bool {
        !self.urgent.is_empty()
    }

    pub(super) fn push(&mut self, priority: Priority, pending: Box<dyn PendingDecision>) {
        self.of(priority).push_back(pending);
    }

    pub(super) fn push_front(&mut self, priority: Priority, pending: Box<dyn PendingDecision>) {
        self.of(priority).push_front(pending);
    }

    pub(super) fn pop(&mut self) -> Option<Queued> {
        let urgent = self.urgent.pop_front().map(|pending| (Priority::Urgent, pending));
        urgent.or_else(|| Some((Priority::Ordinary, self.ordinary.pop_front()?)))
    }

    /// Puts `earlier` before the requests of this queue.
    pub(super) fn prepend(&mut self, earlier: Queue) {
        let mut later = std::mem::replace(self, earlier);
        self.urgent.append(&mut later.urgent);
        self.ordinary.append(&mut later.ordinary);
    }
}

/// What a round works on, and hands back.
pub(super) struct Round {
    /// Afterwards, the requests that did not fit the batch.
    pub(super) queue: Queue,
    /// A copy of the sessions at `now`.
    pub(super) sessions: Sessions,
    /// The time on the clock of the sessions.
    pub(super) now: Duration,
}

/// Records to propose, and the requests that are answered when they are applied.
pub(super) struct DecidedBatch {
    pub(super) records: Bytes,
    pub(super) decisions: Vec<Queued>,
}

impl Round {
    /// Decides requests in order, each on the image that the previous one leaves. If none of them
    /// changes anything, they are answered here, and there is no batch.
    pub(super) async fn decide(&mut self, member: &Member) -> Option<DecidedBatch> {
        let clock = &member.host.clock;
        let base = member.images.borrow().clone();
        let mut batch = BatchWriter::new(base.version());
        let mut image = match raise_level(&base, &mut batch) {
            Ok(image) => image,
            Err(error) => {
                log_limited!(error, member.peers.me, %error, "cannot raise the metadata to level {OLDEST_LEVEL}, so this controller changes nothing; upgrade through release 0.5.0");
                while let Some((_, pending)) = self.queue.pop() {
                    pending.resolve(Err(DecideError::Invalid(error.clone())));
                }
                return None;
            }
        };
        let mut decisions = Vec::new();
        let ends_at = clock.now() + MAX_ROUND_TIME;
        while batch.record_count() < MAX_RECORDS
            && (batch.record_count() == 0 || clock.now() < ends_at)
            && let Some((priority, mut pending)) = self.queue.pop()
        {
            if pending.deadline() <= clock.now() {
                pending.resolve(Err(DecideError::TimedOut));
                continue;
            }
            let records = pending.decide(&image, &mut self.sessions, self.now);
            member.host.spend_on_records(records.len() as u64).await;
            if !records.is_empty() {
                let next = match image.speculate(&records) {
                    Ok(next) => next,
                    Err(error) => {
                        log_limited!(error, member.peers.me, %error, "a decision does not fit the image it saw");
                        pending.resolve(Err(DecideError::Invalid(error.to_string())));
                        continue;
                    }
                };
                if let Err(error) = batch.add(&records) {
                    if batch.record_count() > 0 {
                        // The request may fit the next batch, and is decided again for that batch.
                        self.queue.push_front(priority, pending);
                        break;
                    }
                    log_limited!(warn, member.peers.me, %error, "refused a change of the metadata that is too large");
                    pending.resolve(Err(DecideError::TooLarge(error)));
                    continue;
                }
                image = next;
            }
            decisions.push((priority, pending));
        }
        if batch.record_count() > 0 {
            return Some(DecidedBatch { records: batch.finish(), decisions });
        }
        decisions.into_iter().for_each(|(_, decision)| decision.resolve(Ok(base.version())));
        None
    }
}

/// Begins `batch` with the rise to [`OLDEST_LEVEL`] if `base` is below it, and returns the image after that. Each round
/// does this, because the write of an earlier round may have failed. So no decision sees a lower level.
fn raise_level(base: &Image, batch: &mut BatchWriter) -> Result<Image, String> {
    let raising = decide::raise_to_oldest_level(base);
    if raising.records.is_empty() {
        return Ok(base.clone());
    }
    let image = base.speculate(&raising.records).map_err(|error| error.to_string())?;
    batch.add(&raising.records).map_err(|error| error.to_string())?;
    tracing::info!(
        from = base.feature(feature_names::RECORDS),
        fenced = ?raising.reply,
        "raising {} to {OLDEST_LEVEL}; brokers of older releases are fenced until they start with this release",
        feature_names::RECORDS
    );
    Ok(image)
}
