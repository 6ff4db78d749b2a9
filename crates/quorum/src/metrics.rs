//! Metrics of this node's part in the quorum, and of the requests to its controller.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use millrace_host::{Clock, Histogram};
use millrace_metadata::{Image, Record, Sessions};
use millrace_model::{BrokerId, ImageVersion};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::Instant;

use crate::Quorum;
use crate::controller::PendingDecision;
use crate::error::DecideError;

/// The quorum as this node sees it (Kafka class `KafkaRaftMetrics`).
pub struct QuorumMetrics {
    /// `leader`, `follower`, `observer`, or `unattached` for a voter that knows no leader.
    pub state: &'static str,
    /// The term.
    pub epoch: u64,
    /// The leader or candidate that has this node's vote.
    pub vote: BrokerId,
    /// Members that vote.
    pub voters: usize,
    /// Members that do not vote.
    pub observers: usize,
    /// The end of this node's metadata log.
    pub log_end: u64,
    /// Entries below this offset are known to be committed.
    pub high_watermark: u64,
    /// Entries below this offset are applied here.
    pub applied: u64,
    /// The newest checkpoint covers the entries below this offset.
    pub checkpoint_end: u64,
    /// The size of the newest checkpoint.
    pub checkpoint_bytes: u64,
    /// Checkpoints that were loaded, at the start or from the leader.
    pub checkpoints_loaded: u64,
    /// Requests to this node's controller.
    pub decisions: Arc<DecisionMetrics>,
}

/// Requests that the controller has decided; heartbeats and its own decisions are left out.
#[derive(Default)]
pub struct DecisionMetrics {
    /// Time until the decision began.
    pub queued: Histogram,
    /// Time of the decision.
    pub deciding: Histogram,
    /// Time from a decision with records until they were committed and applied.
    pub committing: Histogram,
    /// Requests whose deadline passed in the queue.
    pub timed_out: AtomicU64,
    /// Decisions whose records did not fit the image.
    pub invalid: AtomicU64,
}

impl Quorum {
    /// How many records this node has applied since its start.
    pub fn records_applied(&self) -> u64 {
        self.0.published.records.load(Ordering::Relaxed)
    }

    /// The current metrics. Asks no other node.
    pub fn metrics(&self) -> QuorumMetrics {
        let status = self.0.member.status.borrow().clone();
        let raft = self.0.member.raft.metrics();
        let raft = raft.borrow_watched();
        let end = |index: Option<u64>| index.map_or(0, |index| index + 1);
        let voters = status.membership.voter_ids().count();
        let checkpoints = &self.0.published.checkpoints;
        QuorumMetrics {
            state: match status.leader {
                _ if status.leads().is_some() => "leader",
                _ if !status.is_voter() => "observer",
                Some(_) => "follower",
                None => "unattached",
            },
            epoch: status.term,
            vote: status.vote.leader_id().voted_for.node,
            voters,
            observers: status.membership.nodes().count().saturating_sub(voters),
            log_end: end(raft.last_log_index),
            high_watermark: end(raft.cluster_committed.max(raft.last_applied).map(|id| id.index)),
            applied: end(raft.last_applied.map(|id| id.index)),
            checkpoint_end: end(raft.snapshot.map(|id| id.index)),
            checkpoint_bytes: checkpoints.bytes.load(Ordering::Relaxed),
            checkpoints_loaded: checkpoints.loaded.load(Ordering::Relaxed),
            decisions: self.0.decisions.clone(),
        }
    }
}

impl DecisionMetrics {
    /// Measures the steps of a request that is queued now.
    pub(crate) fn measure(
        self: &Arc<Self>,
        pending: Box<dyn PendingDecision>,
        clock: &Clock,
    ) -> Box<dyn PendingDecision> {
        let metrics = self.clone();
        let clock = clock.clone();
        Box::new(Measured { pending, metrics, since: clock.now(), clock, has_records: false })
    }
}

struct Measured {
    pending: Box<dyn PendingDecision>,
    metrics: Arc<DecisionMetrics>,
    clock: Clock,
    /// The end of the last step.
    since: Instant,
    has_records: bool,
}

impl PendingDecision for Measured {
    fn decide(&mut self, image: &Image, sessions: &mut Sessions, now: Duration) -> Vec<Record> {
        let began = self.clock.now();
        self.metrics.queued.observe(began - self.since);
        let records = self.pending.decide(image, sessions, now);
        self.since = self.clock.now();
        self.has_records = !records.is_empty();
        self.metrics.deciding.observe(self.since - began);
        records
    }

    fn resolve(self: Box<Self>, outcome: Result<ImageVersion, DecideError>) {
        let DecisionMetrics { committing, timed_out, invalid, .. } = &*self.metrics;
        match &outcome {
            Ok(_) if self.has_records => committing.observe(self.clock.now() - self.since),
            Err(DecideError::TimedOut) => _ = timed_out.fetch_add(1, Ordering::Relaxed),
            Err(DecideError::Invalid(_)) => _ = invalid.fetch_add(1, Ordering::Relaxed),
            _ => {}
        }
        self.pending.resolve(outcome);
    }

    fn deadline(&self) -> Instant {
        self.pending.deadline()
    }
}
