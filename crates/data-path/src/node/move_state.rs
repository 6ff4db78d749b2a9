//! What the active controller knows of moves beyond the metadata.

use millrace_host::Mutex;
use millrace_model::Uuid;

/// Shared by the task that runs jobs, and the handlers that plan and describe them.
#[derive(Default)]
pub struct MoveState {
    /// The progress of the running job at the last look.
    pub progress: Mutex<JobProgress>,
    /// What the balancer waits for, what it would do, or why it does nothing.
    pub balancer_note: Mutex<Option<String>>,
    /// Held while a plan is made. A plan of a large cluster takes much memory.
    pub planning: tokio::sync::Mutex<()>,
}

/// How far a job is.
#[derive(Clone, Debug, Default)]
pub struct JobProgress {
    /// The job.
    pub job: Option<Uuid>,
    /// The bytes that it has yet to copy.
    pub left_bytes: u64,
    /// The time that it still needs at its recent rate.
    pub left_seconds: Option<u64>,
    /// Why a move cannot begin or end.
    pub obstacle: Option<String>,
}
