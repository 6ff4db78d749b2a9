//! The numbers in the messages of DescribeMoves and AlterMoves, which are Millrace's own APIs. They never change.

/// The values of `Goal` in a DescribeMoves request.
pub mod goal {
    /// No plan is wanted.
    pub const NONE: i8 = 0;
    /// A rebalance.
    pub const REBALANCE: i8 = 1;
    /// A drain of `Brokers`.
    pub const DRAIN: i8 = 2;
    /// Another `ReplicationFactor` or other `Brokers` for `Topics`.
    pub const ASSIGN: i8 = 3;
    /// The return to `Origins`.
    pub const RESTORE: i8 = 4;
}

/// The values of a job's `State`.
pub mod state {
    /// The job is running.
    pub const RUNNING: i8 = 0;
    /// All moves were made.
    pub const COMPLETE: i8 = 1;
    /// The controller has given up some moves.
    pub const STOPPED: i8 = 2;
    /// An operator has cancelled or replaced the job.
    pub const CANCELLED: i8 = 3;
}

/// The values of `Action` in an AlterMoves request.
pub mod action {
    /// Starts a job, or changes the pace of the running one.
    pub const START: i8 = 0;
    /// Cancels the running job.
    pub const CANCEL: i8 = 1;
    /// Pauses the balancer.
    pub const PAUSE: i8 = 2;
    /// Lets the balancer resume.
    pub const RESUME: i8 = 3;
}
