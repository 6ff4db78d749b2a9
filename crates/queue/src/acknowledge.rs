//! Applies a member's verdicts on its records, all of them or none (QUEUE-17).

use std::ops::Range;

use millrace_model::{ErrorCode, Offset, Planted, Timestamp};

use crate::window::{Cause, Rules, State, Window, length};

/// A batch of acknowledgements as a client sends it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acknowledgement {
    /// The first offset.
    pub first: Offset,
    /// The last offset.
    pub last: Offset,
    /// The number of one [`Verdict`] for all offsets, or of one for each.
    pub types: Vec<i8>,
}

/// Kafka's `AcknowledgeType`, in the order of its numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The offset has no record.
    Gap,
    /// The record is done.
    Accept,
    /// The record is to be delivered again.
    Release,
    /// The record cannot be processed.
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

/// Records for each verdict, in the order of [`Verdict::ALL`].
pub type VerdictCounts = [u64; Verdict::ALL.len()];

/// An error code, and its message for the client.
pub type Refusal = (ErrorCode, &'static str);

impl Verdict {
    /// All verdicts, each at the place of its number.
    pub const ALL: [Verdict; 5] =
        [Verdict::Gap, Verdict::Accept, Verdict::Release, Verdict::Reject, Verdict::Renew];

    /// The verdict's label in metrics.
    pub fn name(self) -> &'static str {
        ["gap", "accept", "release", "reject", "renew"][self as usize]
    }
}

impl Window {
    /// Applies the acknowledgements of `member`. `is_renewal` is the request's IsRenewAck. Offsets
    /// before the start are ignored, but an accept is refused if they may have a dead letter.
    ///
    /// # Errors
    /// INVALID_REQUEST for malformed batches, INVALID_RECORD_STATE for records that the member does
    /// not hold. Nothing has changed then.
    pub fn acknowledge(
        &mut self,
        member: &str,
        batches: &[Acknowledgement],
        is_renewal: bool,
        rules: &Rules,
        now: Timestamp,
    ) -> Result<VerdictCounts, Refusal> {
        let verdicts = parse(batches, is_renewal)?;
        for (offsets, verdict) in &verdicts {
            if *verdict == Verdict::Renew && !rules.allows_renewal {
                let why = "Renewing acquisition locks is not enabled for the group.";
                return Err((ErrorCode::InvalidRecordState, why));
            }
            let may_have_letter = offsets.start < self.start.min(self.letters_end);
            if *verdict == Verdict::Accept && rules.has_dead_letters && may_have_letter {
                let why = "The lock has ended, and the record may be a dead letter.";
                return Err((ErrorCode::InvalidRecordState, why));
            }
            self.check_holder(member, offsets, *verdict)?;
        }
        let mut counts = VerdictCounts::default();
        self.rewrite(verdicts, |run, verdict| {
            let State::Acquired { deadline, .. } = &mut run.state else { return };
            counts[*verdict as usize] += length(&run.offsets).unsigned_abs();
            match verdict {
                Verdict::Gap | Verdict::Accept => run.state = State::Finished,
                Verdict::Release => run.state = rules.released(run.count, now),
                Verdict::Reject => run.state = rules.given_up(Cause::Rejected),
                Verdict::Renew => *deadline = rules.deadline(now),
            }
        });
        Ok(counts)
    }

    fn check_holder(
        &self,
        member: &str,
        offsets: &Range<Offset>,
        verdict: Verdict,
    ) -> Result<(), Refusal> {
        let not_held = |why| Err((ErrorCode::InvalidRecordState, why));
        if offsets.end > self.end() {
            let why =
                "Batch record not found. The request batch offsets are past acquired records.";
            return if self.runs.is_empty() {
                not_held(why)
            } else {
                Err((ErrorCode::InvalidRequest, why))
            };
        }
        let first = self.runs.partition_point(|run| run.offsets.end <= offsets.start);
        for run in self.runs[first..].iter().take_while(|run| run.offsets.start < offsets.end) {
            match &run.state {
                State::Acquired { member: holder, .. } if **holder == *member => {}
                State::Acquired { .. } if Planted::AckByAnyMember.is_here() => {}
                State::Acquired { .. } => return not_held("Member is not the owner of offset"),
                State::Finished if verdict == Verdict::Gap => {}
                _ => return not_held("The offset cannot be acknowledged. It is not acquired."),
            }
        }
        Ok(())
    }
}

/// The verdicts of `batches`, in ascending ranges.
fn parse(
    batches: &[Acknowledgement],
    is_renewal: bool,
) -> Result<Vec<(Range<Offset>, Verdict)>, Refusal> {
    let invalid = |why| (ErrorCode::InvalidRequest, why);
    let mut verdicts: Vec<(Range<Offset>, Verdict)> = Vec::new();
    for Acknowledgement { first, last, types } in batches {
        let lowest = verdicts.last().map_or(Offset::ZERO, |(offsets, _)| offsets.end);
        if *first < lowest || last < first || last.get() == i64::MAX {
            return Err(invalid("The acknowledgement batches are not in ascending order."));
        }
        let offsets = length(&(*first..last.next()));
        if types.len() != 1 && i64::try_from(types.len()) != Ok(offsets) {
            return Err(invalid("A batch needs one acknowledge type, or one for each offset."));
        }
        let offsets_of_type = if types.len() == 1 { offsets } else { 1 };
        let mut at = *first;
        for alike in types.chunk_by(|one, next| one == next) {
            let verdict = usize::try_from(alike[0]).ok().and_then(|place| Verdict::ALL.get(place));
            let verdict = verdict.filter(|verdict| is_renewal || **verdict != Verdict::Renew);
            let verdict = verdict.ok_or_else(|| invalid("The acknowledge type is invalid."))?;
            let end = at.plus(offsets_of_type * alike.len() as i64);
            verdicts.push((at..end, *verdict));
            at = end;
        }
    }
    Ok(verdicts)
}
