//! Jobs: lists of moves that the active controller carries out (`crates/placement/MOVES.md`).

use std::sync::Arc;

use millrace_model::{DirectoryId, PartitionId, Timestamp, Uuid};
use millrace_placement::Move;

/// The running job, without its moves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Job {
    /// Chosen by the command or the balancer, so that a repeated request starts no second one.
    pub id: Uuid,
    /// What the job is for, such as `drain of broker 4`.
    pub title: String,
    /// Whether the balancer has started the job.
    pub is_automatic: bool,
    /// How fast the job runs.
    pub pace: Pace,
    /// The number of moves that the job began with, less those whose partitions were deleted.
    pub moves: u32,
    /// The bytes that those moves copy, by the sizes at that time.
    pub bytes: u64,
    /// The number of moves that were given up.
    pub dropped: u32,
    /// Why the last of those was given up.
    pub reason: String,
    /// The number of moved partitions whose preferred leader could not be elected.
    pub unelected: u32,
}

/// How fast a job runs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Pace {
    /// The most bytes that a broker sends, and that it receives, in a second. Without it, the brokers copy
    /// `millrace.move.bytes.per.second` more than producers write to the moving partitions.
    pub throttle: Option<u64>,
    /// How many partitions move at a time. Without it, the number depends on their sizes.
    pub batch: Option<u16>,
}

/// How a job has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct JobOutcome {
    /// The job at its end. `dropped` counts all moves that were not made.
    pub job: Job,
    /// Whether an operator has cancelled or replaced the job. Otherwise it is complete unless it has dropped moves.
    pub is_cancelled: bool,
    /// When the job ended.
    pub ended_at: Timestamp,
}

/// What the balancer must remember across a change of the controller.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancerState {
    /// An operator has cancelled the balancer's job, or has paused the balancer.
    pub is_paused: bool,
    /// A directory of each recently unregistered broker. A broker that comes back with one of these is not new.
    pub retired: Vec<DirectoryId>,
}

/// A fact about jobs. These records need level 11 of `millrace.records.version`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum JobRecord {
    /// This job runs. No other one may be running.
    Job(Arc<Job>),
    /// The running job has these moves too.
    Moves(Vec<Arc<Move>>),
    /// The moves of these partitions are no longer a part of the running job.
    MovesEnded(Vec<PartitionId>),
    /// A job has ended, or the controller has stopped reassignments that belonged to no job.
    Outcome(Arc<JobOutcome>),
    /// The balancer has this state.
    Balancer(BalancerState),
}
