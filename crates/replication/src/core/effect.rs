//! What is to be done after a decision.

use millrace_model::{
    BrokerEpoch, BrokerId, LeaderEpoch, Matched, Offset, PartitionEpoch, PartitionId,
};

use super::message::{MessageToFollower, MessageToLeader};

/// A request to the controller to change the ISR (REPL-5 and REPL-10).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IsrChange {
    /// The partition.
    pub id: PartitionId,
    /// The leader epoch of the request.
    pub leader_epoch: LeaderEpoch,
    /// The partition epoch it is based on. The controller refuses the request if there is a newer
    /// one.
    pub partition_epoch: PartitionEpoch,
    /// The new ISR, each member with the broker epoch under which it caught up. If the ISR is
    /// unchanged, the request only raises the partition epoch, which withdraws an earlier addition.
    pub isr: Vec<(BrokerId, BrokerEpoch)>,
    /// Every member has synced what the log held when the partition was changed to fsync. Only in a
    /// request that leaves the ISR as it is.
    pub confirms_fsync: bool,
}

/// A follower's request to the controller to make it the leader (REPL-28).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The partition.
    pub id: PartitionId,
    /// The partition epoch it is based on. The controller refuses the request if there is a newer one.
    pub partition_epoch: PartitionEpoch,
}

/// Work that waits for the disk. A replica has one job at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Job {
    /// Opens or creates the log.
    Open,
    /// Makes the whole log of a new leader durable.
    MakeDurable(LeaderEpoch),
    /// Stores durably how far the log matches the leader's (REPL-31). The log stays in use.
    NoteMatch(Matched),
    /// Truncates a follower's log to this offset, durably.
    Cut(Offset),
    /// Deletes a follower's records and begins its log at this offset, durably.
    Restart(Offset),
    /// Like [`Job::Restart`], for a log that is older than the leader's compaction (REPL-32).
    CopyAnew(Offset),
    /// Deletes all records and begins the log at the end of the tier, with the producers there.
    RestartAtTier,
}

/// What is to be done once the replica's lock is released. The core only adds to it.
#[derive(Debug, Default)]
pub struct Effects {
    /// Followers that get batches, or an answer to their join.
    pub push: Vec<BrokerId>,
    /// Followers that get a new high watermark or log start, with a short delay.
    pub advance: Vec<BrokerId>,
    /// A message to a broker that has joined. That may be the leader that this replica follows:
    /// when two brokers swap roles, one of them gets the image first.
    pub to_follower: Option<(BrokerId, MessageToFollower)>,
    /// A message to the leader. A decision sends at most one.
    pub to_leader: Option<(BrokerId, MessageToLeader)>,
    /// Join again after a delay.
    pub retry_join: bool,
    /// Start this job, and call `Core::job_done` when it has ended.
    pub job: Option<Job>,
    /// Note in the log that this leader epoch begins at the log end.
    pub start_epoch: Option<LeaderEpoch>,
    /// A request to the controller to change the ISR.
    pub isr: Option<IsrChange>,
    /// A request to the controller to make this replica the leader.
    pub claim: Option<Claim>,
    /// Move the log start here, and then call `Core::log_moved`.
    pub log_start: Option<Offset>,
    /// The high watermark has moved. Wakes acks=all producers and waiting fetches.
    pub high_watermark_moved: bool,
    /// A replica's log start may have moved. Wakes waiting DeleteRecords requests.
    pub low_watermark_moved: bool,
    /// This replica's durable end has moved. Wakes acks=1 producers.
    pub durable_moved: bool,
    /// The role or the leader epoch has changed, or the log directory has failed. Wakes all
    /// callers.
    pub role_changed: bool,
    /// The leader demands a cut to the first offset, although this follower has acknowledged up to the
    /// second one in the same leadership. The follower keeps its log.
    pub refused_cut: Option<(Offset, Offset)>,
}
