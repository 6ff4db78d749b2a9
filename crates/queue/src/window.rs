//! The state of each offset, kept as runs of offsets that are alike. Runs split and merge regardless
//! of batches.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use millrace_model::{Offset, Timestamp};

use crate::limits::{MAX_DELAYED_RECORDS, MAX_UNFINISHED_RECORDS};

/// A delay is rounded up by at most this part of it.
const DELAY_STEPS: i64 = 16;

/// The settings of a group that a window obeys. They may differ from one call to the next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Rules {
    /// `share.delivery.count.limit`.
    pub delivery_limit: i16,
    /// `share.partition.max.record.locks`.
    pub max_locks: i64,
    /// `share.record.lock.duration.ms`.
    pub lock_duration_ms: i32,
    /// `share.renew.acknowledge.enable`.
    pub allows_renewal: bool,
    /// Whether the group has a dead-letter topic (KIP-1191).
    pub has_dead_letters: bool,
    /// `millrace.share.retry.delay.ms`: how long a record waits after its first delivery. 0 is Kafka's behaviour.
    pub retry_delay_ms: i32,
    /// `millrace.share.retry.delay.max.ms`: where the doubling of that delay ends.
    pub max_retry_delay_ms: i32,
}

/// Why a record becomes a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// A member rejected the record.
    Rejected,
    /// The record was delivered as often as the limit allows.
    Exhausted,
}

/// One group's view of one partition. All offsets before its start are finished, and all behind its
/// runs have never been delivered.
#[derive(Clone, Debug)]
pub struct Window {
    pub(crate) start: Offset,
    /// Without holes, from `start` on. The first is not finished, and neighbours differ.
    pub(crate) runs: Vec<Run>,
    pub(crate) version: u64,
    /// Finished records before this offset may have a dead letter. Those from it on have none.
    pub(crate) letters_end: Offset,
    /// No lock from this offset on has ended without a verdict.
    pub(crate) abandoned_end: Offset,
}

/// Offsets with the same state and delivery count.
#[derive(Clone, Debug)]
pub(crate) struct Run {
    pub offsets: Range<Offset>,
    pub count: i16,
    pub state: State,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Available,
    Acquired {
        member: Arc<str>,
        deadline: Timestamp,
    },
    /// The record becomes available at this time (QUEUE-25).
    Delayed(Timestamp),
    Archiving(Cause),
    /// Kafka's Acknowledged and Archived. If they were told apart, the finished records behind one
    /// slow record would need any number of runs.
    Finished,
}

impl Rules {
    /// When a lock that begins now ends.
    pub(crate) fn deadline(&self, now: Timestamp) -> Timestamp {
        Timestamp(now.get().saturating_add(self.lock_duration_ms.into()))
    }

    /// The state of a record that is not delivered again.
    pub(crate) fn given_up(&self, cause: Cause) -> State {
        if self.has_dead_letters { State::Archiving(cause) } else { State::Finished }
    }

    /// The state of a record whose lock ends without success.
    pub(crate) fn released(&self, count: i16, now: Timestamp) -> State {
        if count < self.delivery_limit {
            self.retried(count, now)
        } else {
            self.given_up(Cause::Exhausted)
        }
    }

    /// The state of a record that is to be delivered again, after `count` deliveries.
    pub(crate) fn retried(&self, count: i16, now: Timestamp) -> State {
        let first = i64::from(self.retry_delay_ms);
        if first <= 0 || count <= 0 {
            return State::Available;
        }
        let delay = (first << (count - 1).min(31)).min(first.max(self.max_retry_delay_ms.into()));
        // Records that are released at about the same time get the same time, and so share one run.
        let step = (delay / DELAY_STEPS).max(1);
        State::Delayed(Timestamp((now.get() + delay + step - 1) / step * step))
    }
}

impl Window {
    /// The first offset that is not finished.
    pub fn start(&self) -> Offset {
        self.start
    }

    /// Whether the record may have ended or stalled a worker, rather than being released by one.
    pub fn may_be_abandoned(&self, offset: Offset) -> bool {
        offset < self.abandoned_end
    }

    /// Rises whenever [`Window::snapshot`] changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The records before `end` that are not finished (KIP-1226).
    pub fn lag(&self, end: Offset) -> i64 {
        let finished = self.runs.iter().filter(|run| run.state == State::Finished);
        let finished: i64 =
            finished.map(|run| length(&(run.offsets.start..run.offsets.end.min(end)))).sum();
        length(&(self.start..end)) - finished
    }

    /// The offset behind the last run.
    pub(crate) fn end(&self) -> Offset {
        self.runs.last().map_or(self.start, |run| run.offsets.end)
    }

    /// How many records may be delivered for the first time (QUEUE-14, QUEUE-26).
    pub(crate) fn free_locks(&self, rules: &Rules) -> i64 {
        let unfinished = self.lag(self.end());
        if rules.retry_delay_ms <= 0 {
            return rules.max_locks - unfinished;
        }
        let delayed = self.runs.iter().filter(|run| matches!(run.state, State::Delayed(_)));
        let delayed: i64 = delayed.map(|run| length(&run.offsets)).sum();
        let limit = rules.max_locks + delayed.min(MAX_DELAYED_RECORDS);
        limit.min(MAX_UNFINISHED_RECORDS) - unfinished
    }

    /// Calls `change` for the runs within each of `ranges`, which ascend and do not overlap. Every
    /// change of a window goes through here, in one pass over its runs.
    pub(crate) fn rewrite<T>(
        &mut self,
        ranges: impl IntoIterator<Item = (Range<Offset>, T)>,
        mut change: impl FnMut(&mut Run, &T),
    ) {
        let mut old = Cursor { at: self.start, rest: std::mem::take(&mut self.runs).into() };
        for (range, argument) in ranges {
            while let Some(run) = old.next_before(range.start) {
                self.push(run);
            }
            while let Some(mut run) = old.next_before(range.end) {
                let before = run.as_saved();
                change(&mut run, &argument);
                self.version += u64::from(run.as_saved() != before);
                self.push(run);
            }
        }
        old.rest.into_iter().for_each(|run| self.push(run));
        self.runs.pop_if(|last| last.state == State::Available && last.count == 0);
    }

    fn push(&mut self, mut run: Run) {
        if run.state == State::Finished {
            run.count = 0;
        }
        match self.runs.last_mut() {
            None if run.state == State::Finished => self.start = run.offsets.end,
            Some(last) if last.count == run.count && last.state == run.state => {
                last.offsets.end = run.offsets.end;
            }
            _ => self.runs.push(run),
        }
    }
}

/// Takes runs apart at given offsets.
struct Cursor {
    at: Offset,
    rest: VecDeque<Run>,
}

impl Cursor {
    /// The next run, cut at `end`. Behind the last run come offsets that were never delivered.
    fn next_before(&mut self, end: Offset) -> Option<Run> {
        if self.at >= end {
            return None;
        }
        let run = match self.rest.front_mut() {
            Some(next) if next.offsets.end > end => {
                next.offsets.start = end;
                Run { offsets: self.at..end, ..next.clone() }
            }
            Some(_) => self.rest.pop_front()?,
            None => Run { offsets: self.at..end, count: 0, state: State::Available },
        };
        self.at = run.offsets.end;
        Some(run)
    }
}

/// The number of offsets in a range; 0 if it ends before it begins.
pub(crate) fn length(range: &Range<Offset>) -> i64 {
    range.end.get().saturating_sub(range.start.get()).max(0)
}
