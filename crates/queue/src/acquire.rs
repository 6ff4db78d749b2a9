//! Chooses the records of a fetch, and locks them (QUEUE-12 to QUEUE-16).

use std::ops::Range;
use std::sync::Arc;

use millrace_model::{Offset, Planted, Timestamp};

use crate::limits::{MAX_EXTRA_LOCKS, MAX_SPAN};
use crate::window::{Cause, Rules, State, Window, length};

/// Consecutive records of one batch that a member may get.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Span {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The batch's place in the read.
    pub batch: usize,
}

/// How many records a fetch wants.
#[derive(Clone, Copy, Debug)]
pub struct Demand {
    /// The number of records.
    pub max_records: i64,
    /// Whether the number is exact (KIP-1206). Otherwise the last batch is completed.
    pub is_exact: bool,
}

/// Records that a member gets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Acquired {
    /// The offsets of the records.
    pub offsets: Range<Offset>,
    /// The number of this delivery, from 1.
    pub count: i16,
}

/// What a fetch would get. It holds until the window changes.
#[derive(Debug, Default)]
pub struct Selection {
    /// The records, in ascending order.
    pub acquired: Vec<Acquired>,
    /// The batches that hold them, in ascending order.
    pub batches: Vec<usize>,
    /// The number of records.
    pub records: i64,
    /// Whether a limit ended the selection, so that waiting would not enlarge it.
    pub is_full: bool,
    /// Whether its record is suspect, so that it must share its answer with no other (QUEUE-15).
    pub goes_alone: bool,
    steps: Vec<(Range<Offset>, SelectionStep)>,
    /// The most records in this selection, if they have failed before.
    allowance: Option<i64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum SelectionStep {
    Lock,
    /// The offsets have no record for a member.
    Skip,
    /// The limit of deliveries was lowered to the records' count.
    GiveUp,
}

impl Window {
    /// The offset from which the next fetch reads; `None` if the window is full.
    pub fn next_available(&self, rules: &Rules) -> Option<Offset> {
        let again = self.runs.iter().find(|run| run.state == State::Available);
        again.map(|run| run.offsets.start).or_else(|| {
            let has_room = self.free_locks(rules) > 0;
            (has_room && length(&(self.start..self.end())) < MAX_SPAN).then(|| self.end())
        })
    }

    /// How many offsets from `from` on are worth reading, at most `demand.max_records`. Behind them
    /// the fetch would find only locked or finished records, or more than it may take.
    pub fn reach(&self, from: Offset, demand: Demand, rules: &Rules) -> i64 {
        let offsets = from..Offset(from.get().saturating_add(demand.max_records));
        let spans = [Span { offsets: offsets.clone(), batch: 0 }];
        let selection = self.select(&offsets, &spans, Demand { is_exact: true, ..demand }, rules);
        selection.steps.last().map_or(0, |(last, _)| length(&(from..last.end)))
    }

    /// Chooses among the offsets that a read of the log has covered. Those outside of `spans`, which
    /// ascend, have no record for a member.
    pub fn select(
        &self,
        read: &Range<Offset>,
        mut spans: &[Span],
        demand: Demand,
        rules: &Rules,
    ) -> Selection {
        let fresh_from = self.end();
        let mut free_locks = self.free_locks(rules);
        let again = self.runs.iter().filter(|run| run.state == State::Available);
        let again = again.map(|run| (run.offsets.clone(), run.count));
        let fresh = fresh_from..Offset(self.start.get().saturating_add(MAX_SPAN));
        let mut selection = Selection::default();
        for (offsets, count) in again.chain([(fresh, 0)]) {
            let mut at = offsets.start.max(read.start);
            let end = offsets.end.min(read.end);
            while at < end {
                spans = &spans[spans.partition_point(|span| span.offsets.end <= at)..];
                let Some(span) = spans.first().filter(|span| span.offsets.start <= at) else {
                    let next = spans.first().map_or(end, |span| span.offsets.start.min(end));
                    at = selection.step(at..next, SelectionStep::Skip);
                    continue;
                };
                let stretch = at..span.offsets.end.min(end);
                if count >= rules.delivery_limit {
                    at = selection.step(stretch, SelectionStep::GiveUp);
                    continue;
                }
                let goes_alone = goes_alone(count, self.may_be_abandoned(at), rules);
                let allowance = if goes_alone { Some(1) } else { allowance(count, demand, rules) };
                let locks = (at >= fresh_from).then_some(free_locks);
                let taken = selection.room(span, demand, allowance, locks).min(length(&stretch));
                if taken <= 0 {
                    return Selection { is_full: true, ..selection };
                }
                free_locks -= locks.map_or(0, |_| taken);
                selection.allowance = allowance;
                selection.goes_alone = goes_alone;
                at = selection.take(at..at.plus(taken), count + 1, span.batch);
            }
        }
        selection.is_full = selection.records >= demand.max_records;
        selection
    }

    /// Locks the records of a selection for `member`, and finishes the offsets that it has skipped.
    pub fn acquire(
        &mut self,
        selection: &Selection,
        member: &Arc<str>,
        rules: &Rules,
        now: Timestamp,
    ) {
        let deadline = rules.deadline(now);
        self.rewrite(selection.steps.iter().cloned(), |run, step| match step {
            SelectionStep::Lock => {
                run.count += 1;
                run.state = State::Acquired { member: member.clone(), deadline };
            }
            SelectionStep::Skip if Planted::GapStaysAvailable.is_here() => {}
            SelectionStep::Skip => run.state = State::Finished,
            SelectionStep::GiveUp => run.state = rules.given_up(Cause::Exhausted),
        });
    }
}

/// The most records of a fetch if they were delivered `count` times before; `None` if that is too
/// seldom to suspect them. Else one poison record would take its neighbours with it (QUEUE-15).
fn allowance(count: i16, demand: Demand, rules: &Rules) -> Option<i64> {
    let halvings = u32::try_from(count - suspect_from(rules)).ok()? + 1;
    Some(demand.max_records.checked_shr(halvings).unwrap_or(0).max(1))
}

/// After so many deliveries a record is suspect.
fn suspect_from(rules: &Rules) -> i16 {
    ((rules.delivery_limit + 1) / 2).max(2)
}

/// Whether a record that was delivered `count` times comes alone. Single records are slow, so with a limit of 2
/// that is only for one that a worker has not released itself.
fn goes_alone(count: i16, may_be_abandoned: bool, rules: &Rules) -> bool {
    let is_last = count > 0 && count == rules.delivery_limit - 1;
    if may_be_abandoned { is_last || count >= suspect_from(rules) } else { is_last && count > 1 }
}

impl Selection {
    /// How many records of `span` may be added. `free_locks` is given for records that are new to
    /// the window.
    fn room(
        &self,
        span: &Span,
        demand: Demand,
        allowance: Option<i64>,
        free_locks: Option<i64>,
    ) -> i64 {
        if self.records > 0 && allowance != self.allowance {
            return 0;
        }
        let wanted = demand.max_records - self.records;
        let exact = wanted.min(free_locks.unwrap_or(i64::MAX));
        let completes_batch = exact > 0 || self.batches.last() == Some(&span.batch);
        let room = if completes_batch && !demand.is_exact {
            free_locks.map_or(i64::MAX, |free| free + MAX_EXTRA_LOCKS)
        } else {
            exact
        };
        allowance.map_or(room, |allowance| room.min(allowance - self.records))
    }

    /// Adds records, and returns the offset behind them.
    fn take(&mut self, offsets: Range<Offset>, count: i16, batch: usize) -> Offset {
        self.records += length(&offsets);
        if self.batches.last() != Some(&batch) {
            self.batches.push(batch);
        }
        match self.acquired.last_mut() {
            Some(last) if last.offsets.end == offsets.start && last.count == count => {
                last.offsets.end = offsets.end;
            }
            _ => self.acquired.push(Acquired { offsets: offsets.clone(), count }),
        }
        self.step(offsets, SelectionStep::Lock)
    }

    /// Notes a step, and returns the offset behind it.
    fn step(&mut self, offsets: Range<Offset>, step: SelectionStep) -> Offset {
        let end = offsets.end;
        match self.steps.last_mut() {
            Some((last, known)) if last.end == offsets.start && *known == step => last.end = end,
            _ => self.steps.push((offsets, step)),
        }
        end
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Acknowledgement, Snapshot, Verdict};

    const RULES: Rules = Rules {
        delivery_limit: 5,
        max_locks: 2_000,
        lock_duration_ms: 30_000,
        allows_renewal: true,
        has_dead_letters: false,
        retry_delay_ms: 0,
        max_retry_delay_ms: 0,
    };

    fn lock(window: &mut Window, offsets: Range<i64>) {
        let offsets = Offset(offsets.start)..Offset(offsets.end);
        let demand = Demand { max_records: length(&offsets), is_exact: true };
        let spans = [Span { offsets: offsets.clone(), batch: 0 }];
        let selection = window.select(&offsets, &spans, demand, &RULES);
        window.acquire(&selection, &Arc::from("member"), &RULES, Timestamp(0));
    }

    fn release(window: &mut Window, offset: i64) {
        let types = vec![Verdict::Release as i8];
        let batch = Acknowledgement { first: Offset(offset), last: Offset(offset), types };
        window.acknowledge("member", &[batch], false, &RULES, Timestamp(0)).unwrap();
    }

    fn reach(window: &Window) -> i64 {
        let from = window.next_available(&RULES).unwrap();
        window.reach(from, Demand { max_records: 500, is_exact: false }, &RULES)
    }

    #[test]
    fn a_read_reaches_no_further_than_the_records_that_can_be_taken() {
        let mut window = Window::new(&Snapshot::starting_at(Offset(0)));
        assert_eq!(reach(&window), 500);
        lock(&mut window, 0..1_990);
        assert_eq!(reach(&window), 10, "only ten locks are free");
        release(&mut window, 100);
        assert_eq!(reach(&window), 1);
        release(&mut window, 130);
        assert_eq!(reach(&window), 31);
        release(&mut window, 900);
        assert_eq!(reach(&window), 31, "offset 900 is left to the next fetch");
    }
}
