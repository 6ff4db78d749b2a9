//! Reading a replica's batches and offsets.

use millrace_model::{LeaderEpoch, Offset, Planted, Tier};
use millrace_storage::{Bounds, ReadError, ReadPlan};

use super::{LockedReplica, Replica};
use crate::core::Role;
use crate::failure::ReadFailure;

/// The limit up to which a reader sees records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchIsolation {
    /// The high watermark, for `read_uncommitted` consumers.
    HighWatermark,
    /// The last stable offset, for `read_committed` consumers.
    LastStable,
    /// The log end, for replicas and for debugging.
    LogEnd,
}

/// What a reader asks of a replica.
#[derive(Clone, Copy, Debug)]
pub struct ReadRequest {
    /// The first offset wanted.
    pub from: Offset,
    /// Most bytes of batches.
    pub max_bytes: usize,
    /// Whether the first batch is returned even if it is larger.
    pub at_least_one: bool,
    /// The limit up to which the reader sees records.
    pub upper: FetchIsolation,
    /// The leader epoch that the reader knows.
    pub current_leader_epoch: Option<LeaderEpoch>,
    /// The leader epoch of the record before `from`, as the reader knows it (KIP-320).
    pub last_fetched_epoch: Option<LeaderEpoch>,
    /// Whether a follower may serve the read (KIP-392).
    pub allow_follower: bool,
}

impl ReadRequest {
    /// The broker's own read of the batch at `from`, as the leader in `epoch`. It reads up to the log end, since a
    /// new leader's high watermark may not have reached that batch.
    pub fn of_one_batch(from: Offset, epoch: LeaderEpoch) -> ReadRequest {
        ReadRequest {
            from,
            max_bytes: 1,
            at_least_one: true,
            upper: FetchIsolation::LogEnd,
            current_leader_epoch: Some(epoch),
            last_fetched_epoch: None,
            allow_follower: false,
        }
    }
}

/// The result of a read.
pub struct ReadResult {
    /// The batches, or how to load them.
    pub plan: ReadPlan,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The log start that clients see.
    pub log_start: Offset,
    /// Set if the first offset wanted is only in this tier. There are no batches then.
    pub cold: Option<Tier>,
    /// Set if the reader's log diverges from this one: its last epoch, or the largest one before,
    /// and the offset at which that ends here. There are no batches then.
    pub diverging: Option<(LeaderEpoch, Offset)>,
}

/// The offsets of a log, for ListOffsets and OffsetForLeaderEpoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetsView {
    /// The log start that clients see.
    pub log_start: Offset,
    /// The first offset of the replica's own log. Records before it may be in the tier.
    pub local_start: Offset,
    /// The leader epoch of the record at `log_start`; the current one if there is none, and `NONE` if
    /// only the tier has it.
    pub log_start_epoch: LeaderEpoch,
    /// The offset the next record gets.
    pub log_end: Offset,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable: Offset,
    /// The current leader epoch.
    pub leader_epoch: LeaderEpoch,
    pub(crate) settled: bool,
}

impl OffsetsView {
    /// Whether the high watermark has reached everything that earlier leaders may have shown. Until
    /// then, the answer for the latest offset is OFFSET_NOT_AVAILABLE.
    pub fn is_settled(&self) -> bool {
        self.settled
    }
}

impl Replica {
    /// Reads batches up to the reader's limit. A read beyond the limit returns nothing, which is no
    /// error. On a follower, an offset beyond the log is not out of range: the leader may have
    /// shown it (KIP-392).
    ///
    /// # Errors
    /// See [`ReadFailure`].
    pub fn read(&self, request: &ReadRequest) -> Result<ReadResult, ReadFailure> {
        let inner = self.lock();
        inner.check_reader(request.current_leader_epoch, request.allow_follower)?;
        // A consumer would take the empty log for the end of the partition. A Kafka broker that has
        // no log yet gives the same answer.
        if inner.core.awaits_first_records() {
            return Err(ReadFailure::NotLeader);
        }
        let follows = matches!(inner.core.role(), Role::Follower(_));
        // The log may have records that were deleted or erased, until it has met a leader or is copied anew.
        if inner.core.may_follow_with_old_log() || (follows && self.log().is_unproven()) {
            return Err(ReadFailure::NotLeader);
        }
        let mut result = ReadResult {
            plan: ReadPlan::empty(),
            high_watermark: inner.core.high_watermark(),
            last_stable: inner.core.last_stable(self.first_unstable()),
            log_start: inner.core.log_start(),
            cold: None,
            diverging: None,
        };
        // If the metadata has gone back, the store has what lies between the tier and the log (TIER-17).
        let may_be_uploaded = |tier: &Tier| {
            (tier.end..inner.core.bounds().log_start).contains(&request.from)
                && self.log().keeps_tiered_records()
        };
        if inner.core.tier().is_some_and(may_be_uploaded) {
            return Err(ReadFailure::NotLeader);
        }
        if request.from < result.log_start && inner.core.tier().is_some() {
            let ReadResult { log_start, .. } = result;
            let log_end = inner.core.bounds().log_end.max(log_start);
            return Err(ReadFailure::OutOfRange { from: request.from, log_start, log_end });
        }
        drop(inner);
        let log = self.log();
        if let Some(epoch) = request.last_fetched_epoch
            && let Some(known) = log.epoch_end_for_clients(epoch)
            && diverges(request.from, epoch, known.0, known.1, &log.bounds(), follows)
        {
            result.diverging = Some(known);
            return Ok(result);
        }
        let mut upper = match request.upper {
            FetchIsolation::HighWatermark => result.high_watermark,
            FetchIsolation::LastStable => result.last_stable,
            FetchIsolation::LogEnd => Offset(i64::MAX),
        };
        if Planted::ReadsUncommitted.is_here() {
            upper = Offset(i64::MAX);
        }
        let ReadRequest { from, max_bytes, at_least_one, .. } = *request;
        let mut planned = log.read(from, max_bytes, upper, at_least_one);
        // The pointer is read after the log, so it covers all that local retention has deleted.
        if let Err(ReadError::OutOfRange { log_start: local_start, .. }) = planned
            && from < local_start
            && let Some(tier) = self.tier().filter(|tier| tier.log_start(local_start) <= from)
        {
            if from < tier.end {
                return Ok(ReadResult { cold: Some(tier), ..result });
            }
            // This replica deleted these records before the topic had a tier. A leader may have them.
            if follows {
                return Err(ReadFailure::NotLeader);
            }
            planned = log.read(local_start, max_bytes, upper, at_least_one);
        }
        result.plan = planned.map_err(|error| failure(&error, follows))?;
        if !result.plan.is_empty() {
            self.usage.note();
        }
        Ok(result)
    }

    /// The offsets of the log, for a client that knows `current_leader_epoch`.
    ///
    /// # Errors
    /// See [`ReadFailure`].
    pub fn offsets(
        &self,
        current_leader_epoch: Option<LeaderEpoch>,
        allow_follower: bool,
    ) -> Result<OffsetsView, ReadFailure> {
        let inner = self.lock();
        inner.check_reader(current_leader_epoch, allow_follower)?;
        let Bounds { log_start: local_start, log_end, .. } = self.log().bounds();
        let log_start = inner.core.tier().map_or(local_start, |tier| tier.log_start(local_start));
        let leader_epoch = inner.core.epoch();
        let log_start_epoch = if log_start >= log_end {
            leader_epoch
        } else if log_start < local_start {
            LeaderEpoch::NONE
        } else {
            self.log().epoch_at(log_start)
        };
        Ok(OffsetsView {
            log_start,
            local_start,
            log_start_epoch,
            log_end,
            high_watermark: inner.core.high_watermark(),
            last_stable: inner.core.last_stable(self.first_unstable()),
            leader_epoch,
            settled: inner.core.is_settled(),
        })
    }
}

impl LockedReplica {
    fn check_reader(
        &self,
        known: Option<LeaderEpoch>,
        allow_follower: bool,
    ) -> Result<(), ReadFailure> {
        check_reader(self.core.role(), self.core.epoch(), known, allow_follower)
    }
}

/// Checks that a replica with this role and leader epoch serves a reader that knows the epoch `known`.
pub(crate) fn check_reader(
    role: Role,
    current: LeaderEpoch,
    known: Option<LeaderEpoch>,
    allow_follower: bool,
) -> Result<(), ReadFailure> {
    let serves = match role {
        Role::Leader { serving } => serving,
        Role::Follower(_) => allow_follower,
        Role::Offline => return Err(ReadFailure::Storage("the log directory has failed".into())),
        Role::Idle => false,
    };
    match known {
        Some(known) if known < current => Err(ReadFailure::FencedEpoch { current }),
        Some(known) if known > current && current != LeaderEpoch::NONE => {
            Err(ReadFailure::UnknownEpoch { current })
        }
        _ if serves => Ok(()),
        _ => Err(ReadFailure::NotLeader),
    }
}

/// Whether a reader that fetched records of `epoch` up to `from` has records that were truncated
/// here, where `known_epoch` is the largest epoch not above `epoch`, and ends at `known_end`.
fn diverges(
    from: Offset,
    epoch: LeaderEpoch,
    known_epoch: LeaderEpoch,
    known_end: Offset,
    bounds: &Bounds,
    follows: bool,
) -> bool {
    // Kafka method `Partition.fetchRecords`: such an offset is out of range, whatever the epoch.
    let is_deleted = from < bounds.log_start;
    // The reader may have fetched from the leader what this follower does not have yet (KIP-392).
    let may_lag = follows && known_end == bounds.log_end;
    !is_deleted && !may_lag && (known_epoch < epoch || known_end < from)
}

fn failure(error: &ReadError, follows: bool) -> ReadFailure {
    match *error {
        ReadError::OutOfRange { from, log_end, .. } if follows && from > log_end => {
            ReadFailure::NotYet { from, log_end }
        }
        ReadError::OutOfRange { from, log_start, log_end } => {
            ReadFailure::OutOfRange { from, log_start, log_end }
        }
        ReadError::Damaged { from, to } => ReadFailure::Damaged { from, to },
        ReadError::Changed | ReadError::Deleted => ReadFailure::NotLeader,
        ReadError::Offline | ReadError::NoRoom { .. } | ReadError::Storage(_) => {
            ReadFailure::Storage(error.to_string())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_leader_calls_an_offset_beyond_its_log_out_of_range() {
        let error = |from| ReadError::OutOfRange {
            from: Offset(from),
            log_start: Offset(10),
            log_end: Offset(20),
        };
        let beyond = |follows| failure(&error(21), follows);
        assert!(matches!(beyond(true), ReadFailure::NotYet { .. }));
        assert!(matches!(beyond(false), ReadFailure::OutOfRange { .. }));
        let before = failure(&error(9), true);
        assert!(matches!(before, ReadFailure::OutOfRange { .. }));
    }

    #[test]
    fn a_reader_diverges_only_if_it_has_records_that_were_truncated() {
        let bounds = Bounds { log_start: Offset(10), log_end: Offset(40), durable_end: Offset(40) };
        let check = |from, epoch, known: (i32, i64), follows| {
            let known = (LeaderEpoch(known.0), Offset(known.1));
            diverges(Offset(from), LeaderEpoch(epoch), known.0, known.1, &bounds, follows)
        };
        assert!(!check(30, 3, (3, 30), false), "it has all of the epoch");
        assert!(check(31, 3, (3, 30), false), "the epoch ended before its position");
        assert!(check(30, 4, (3, 30), true), "the log never had the epoch");
        assert!(!check(9, 4, (3, 30), false), "its position was deleted: out of range");
        assert!(!check(45, 4, (3, 40), true), "the follower lags");
        assert!(check(45, 4, (3, 40), false), "a leader does not lag");
    }
}
