//! Messages between the replicas of one partition.

use millrace_model::{BrokerEpoch, LeaderEpoch, Matched, Offset};

/// Number of a stream. Each stream that a follower's process opens has a larger one than those
/// before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId(pub u64);

/// A message to a follower, other than batches and offsets.
#[derive(Clone, Copy, Debug)]
pub enum MessageToFollower {
    Truncate(MessageHeader, Truncate),
    Refusal(StreamId, Refusal),
    /// "I lead in this epoch and do not know your log: wake, and join."
    Wake(LeaderEpoch),
}

/// A message to a leader.
#[derive(Clone, Copy, Debug)]
pub enum MessageToLeader {
    Join(Join),
    Ack(StreamId, Ack),
    Refusal(StreamId, Refusal),
}

/// Identifies a join. A follower drops messages that do not answer its newest one (REPL-6 and REPL-16).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MessageHeader {
    /// The follower's stream.
    pub stream: StreamId,
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch.
    pub epoch: LeaderEpoch,
    /// The number of the join, counted by the follower.
    pub round: u32,
}

/// Follower: "I follow you at this epoch; my log ends there."
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Join {
    /// The leader repeats this in every answer.
    pub header: MessageHeader,
    /// The first offset of its log.
    pub log_start: Offset,
    /// The offset its next record gets.
    pub log_end: Offset,
    /// The epoch of its last record; `LeaderEpoch::NONE` if it has none.
    pub last_epoch: LeaderEpoch,
}

/// Follower: "below this offset, my log equals yours and is durable."
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ack {
    /// The follower's broker epoch.
    pub broker_epoch: BrokerEpoch,
    /// The leader epoch it follows.
    pub epoch: LeaderEpoch,
    /// Everything below is durable.
    pub durable_end: Offset,
    /// Whether durable means synced to the disk.
    pub synced: bool,
    /// The first offset of its log, also after a power cut.
    pub log_start: Offset,
}

/// Leader: goes with batches in `Append`, and alone in `Advance`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderOffsets {
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// The log start that the leader's clients see.
    pub log_start: Offset,
}

/// Leader: "our logs diverge; truncate yours to this point, durably, and join again."
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Truncate {
    /// The largest epoch in the leader's log that is not above the follower's last one. If there is
    /// none, `LeaderEpoch::NONE`, and the follower's log begins anew at `log_start`.
    pub epoch: LeaderEpoch,
    /// The offset behind that epoch's last record in the leader's log.
    pub end: Offset,
    /// The first offset of the leader's log.
    pub log_start: Offset,
    /// Whether the tier has records, and reaches `log_start`.
    pub is_tiered: bool,
    /// The leader's own log; `None` if its release does not tell.
    pub leader: Option<LeaderLog>,
}

impl Truncate {
    /// The order to begin anew at the leader's `log_start`.
    pub(crate) fn restart_at(log_start: Offset) -> Truncate {
        Truncate {
            epoch: LeaderEpoch::NONE,
            end: log_start,
            log_start,
            is_tiered: false,
            leader: None,
        }
    }
}

/// What a follower needs to tell whether its own log is the better one (REPL-28).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LeaderLog {
    /// The offset its next record gets.
    pub log_end: Offset,
    /// The epoch of its last record; `LeaderEpoch::NONE` if it has none.
    pub last_epoch: LeaderEpoch,
    /// How far it has matched the log of an earlier leader (REPL-31).
    pub matched: Option<Matched>,
    /// The leader's high watermark.
    pub high_watermark: Offset,
    /// Whether the leader is unverified (REPL-27).
    pub is_unverified: bool,
    /// Whether the log has damage. The other fields describe what lies before the damage.
    pub is_damaged: bool,
}

/// Why a message was refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The receiver does not lead in that epoch, or not yet.
    WrongEpoch,
    /// The receiver does not have the partition, or not yet.
    UnknownPartition,
    /// The broker epoch is not the one in the receiver's image.
    WrongIncarnation,
    /// The log cannot be read or written.
    Storage,
}

/// Either side refuses a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// The reason.
    pub why: RefusalReason,
    /// The leader epoch that the sender of the refusal knows.
    pub epoch: LeaderEpoch,
}
