//! A window against a model that keeps one state for each offset, in random walks.

#![allow(clippy::unwrap_used)] // Helpers outside of test functions unwrap as tests do.

use millrace_model::{Offset, Timestamp};
use millrace_queue::{
    Acknowledgement, Cause, Demand, Rules, SavedState, Snapshot, Span, Verdict, Window,
};
use millrace_testkit::cases;
use proptest::prelude::*;

const LOG_END: usize = 60;
const MEMBERS: [&str; 3] = ["a", "b", "c"];

#[derive(Clone, Copy, Debug, PartialEq)]
enum State {
    Available,
    Acquired { member: usize, deadline: i64 },
    Archiving(Cause),
    Finished,
}

#[derive(Clone, Debug)]
enum Step {
    Fetch {
        member: usize,
        max_records: i64,
        is_exact: bool,
        read: usize,
    },
    /// Verdicts from the n-th locked offset on, by its holder or else by the next member.
    Acknowledge {
        nth: usize,
        by_holder: bool,
        types: Vec<i8>,
    },
    Wait(i64),
    Close(usize),
    DeleteRecords(usize),
    Archive(usize),
    Reload,
    Truncate(usize),
    Configure {
        delivery_limit: i16,
        has_dead_letters: bool,
    },
}

struct Walk {
    window: Window,
    /// The state and the delivery count of each offset.
    model: Vec<(State, i16)>,
    /// The batch of each offset that has a record for members.
    log: Vec<Option<usize>>,
    rules: Rules,
    now: i64,
    /// The offsets that got a dead letter.
    letters: Vec<usize>,
}

fn offset(place: usize) -> Offset {
    Offset(place as i64)
}

impl Walk {
    fn start(&self) -> usize {
        self.model.iter().take_while(|(state, _)| *state == State::Finished).count()
    }

    /// Behind the last offset that was ever touched.
    fn end(&self) -> usize {
        self.model
            .iter()
            .rposition(|cell| *cell != (State::Available, 0))
            .map_or(0, |last| last + 1)
    }

    fn unfinished(&self, end: usize) -> i64 {
        self.model[..end].iter().filter(|(state, _)| *state != State::Finished).count() as i64
    }

    fn give_up(&mut self, at: usize, cause: Cause) {
        self.model[at].0 =
            if self.rules.has_dead_letters { State::Archiving(cause) } else { State::Finished };
    }

    fn release(&mut self, at: usize) {
        self.model[at].0 = State::Available;
        if self.model[at].1 >= self.rules.delivery_limit {
            self.give_up(at, Cause::Exhausted);
        }
    }

    fn unlock(&mut self, ends: impl Fn(usize, i64) -> bool) -> u64 {
        let is_ending = |at: &usize| matches!(self.model[*at].0, State::Acquired { member, deadline } if ends(member, deadline));
        let ending = Vec::from_iter((0..LOG_END).filter(is_ending));
        ending.iter().for_each(|at| self.release(*at));
        ending.len() as u64
    }

    /// QUEUE-15.
    fn allowance(&self, at: usize, count: i16, max_records: i64) -> Option<i64> {
        let limit = self.rules.delivery_limit;
        let halvings = count - ((limit + 1) / 2).max(2) + 1;
        let is_last = count > 0 && count + 1 == limit;
        if (is_last && limit > 2)
            || (self.window.may_be_abandoned(offset(at)) && (is_last || halvings > 0))
        {
            return Some(1);
        }
        (halvings > 0).then(|| (max_records >> halvings).max(1))
    }

    fn fetch(&mut self, member: usize, demand: Demand, read: usize) {
        let end = self.end();
        let mut unfinished = self.unfinished(end);
        let again = (0..end).find(|at| self.model[*at].0 == State::Available);
        let from = again.or_else(|| (unfinished < self.rules.max_locks).then_some(end));
        assert_eq!(self.window.next_available(&self.rules), from.map(offset));
        let Some(from) = from else { return };
        let read = from..(from + read).min(LOG_END);
        let spans = read.clone().filter_map(|at| {
            Some(Span { offsets: offset(at)..offset(at + 1), batch: self.log[at]? })
        });
        let mut joined: Vec<Span> = Vec::new();
        for span in spans {
            match joined.last_mut() {
                Some(last)
                    if (last.offsets.end, last.batch) == (span.offsets.start, span.batch) =>
                {
                    last.offsets.end = span.offsets.end
                }
                _ => joined.push(span),
            }
        }
        let selection = self.window.select(
            &(offset(read.start)..offset(read.end)),
            &joined,
            demand,
            &self.rules,
        );
        self.window.acquire(&selection, &MEMBERS[member].into(), &self.rules, Timestamp(self.now));
        let mut taken: Vec<(usize, i16)> = Vec::new();
        for at in read {
            let (State::Available, count) = self.model[at] else { continue };
            if self.log[at].is_none() {
                self.model[at].0 = State::Finished;
                continue;
            }
            if count >= self.rules.delivery_limit {
                self.give_up(at, Cause::Exhausted);
                continue;
            }
            let allowance = self.allowance(at, count, demand.max_records);
            let is_wanted = (taken.len() as i64) < demand.max_records
                && (at < end || unfinished < self.rules.max_locks);
            let completes = !demand.is_exact
                && taken.last().is_some_and(|(last, _)| self.log[*last] == self.log[at]);
            let is_alike = taken
                .iter()
                .all(|(at, count)| self.allowance(*at, count - 1, demand.max_records) == allowance);
            if !(is_wanted || completes)
                || !is_alike
                || allowance.is_some_and(|most| taken.len() as i64 >= most)
            {
                break;
            }
            let deadline = self.now + i64::from(self.rules.lock_duration_ms);
            self.model[at] = (State::Acquired { member, deadline }, count + 1);
            unfinished += i64::from(at >= end);
            taken.push((at, count + 1));
        }
        let acquired = selection.acquired.iter().flat_map(|acquired| {
            (acquired.offsets.start.get()..acquired.offsets.end.get())
                .map(|at| (at as usize, acquired.count))
        });
        assert_eq!(Vec::from_iter(acquired), taken);
        let mut batches = Vec::from_iter(taken.iter().map(|(at, _)| self.log[*at].unwrap()));
        batches.dedup();
        assert_eq!(selection.batches, batches);
    }

    fn acknowledge(&mut self, nth: usize, by_holder: bool, types: Vec<i8>) {
        let holders = self.model.iter().enumerate().filter_map(|(at, cell)| match cell.0 {
            State::Acquired { member, .. } => Some((at, member)),
            _ => None,
        });
        let (first, holder) = holders.cycle().nth(nth).unwrap_or((0, 0));
        let member = (holder + usize::from(!by_holder)) % MEMBERS.len();
        let verdicts = Vec::from_iter(
            (first..).zip(types.iter().map(|number| Verdict::ALL[*number as usize])),
        );
        let start = self.start();
        let is_valid = verdicts.iter().all(|(at, verdict)| match self.model.get(*at) {
            Some((State::Acquired { member: holder, .. }, _)) => *holder == member,
            Some((State::Finished, _)) => *at < start || *verdict == Verdict::Gap,
            _ => false,
        });
        let batch =
            Acknowledgement { first: offset(first), last: offset(first + types.len() - 1), types };
        let result = self.window.acknowledge(
            MEMBERS[member],
            &[batch],
            true,
            &self.rules,
            Timestamp(self.now),
        );
        // QUEUE-17: a late accept may be refused, and must be if its record has a dead letter.
        let is_late = |(at, verdict): &&(usize, Verdict)| {
            self.rules.has_dead_letters && *at < start && *verdict == Verdict::Accept
        };
        let late = Vec::from_iter(verdicts.iter().filter(is_late).map(|(at, _)| *at));
        let has_letter = late.iter().any(|at| self.letters.contains(at));
        let is_valid = is_valid && !has_letter && (late.is_empty() || result.is_ok());
        assert_eq!(result.is_ok(), is_valid, "{result:?}");
        for (at, verdict) in verdicts.into_iter().filter(|(at, _)| is_valid && *at >= start) {
            let deadline = self.now + i64::from(self.rules.lock_duration_ms);
            match verdict {
                Verdict::Gap | Verdict::Accept => self.model[at].0 = State::Finished,
                Verdict::Release => self.release(at),
                Verdict::Reject => self.give_up(at, Cause::Rejected),
                Verdict::Renew => self.model[at].0 = State::Acquired { member, deadline },
            }
        }
    }

    fn reload(&mut self) {
        self.window = Window::new(&self.window.snapshot());
        for cell in self.model.iter_mut().filter(|cell| matches!(cell.0, State::Acquired { .. })) {
            *cell = (State::Available, cell.1 - 1);
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Fetch { member, max_records, is_exact, read } => {
                self.fetch(member, Demand { max_records, is_exact }, read)
            }
            Step::Acknowledge { nth, by_holder, types } => self.acknowledge(nth, by_holder, types),
            Step::Wait(time) => {
                self.now += time;
                let now = self.now;
                assert_eq!(
                    self.window.expire(&self.rules, Timestamp(now)),
                    self.unlock(|_, deadline| deadline <= now)
                );
            }
            Step::Close(member) => assert_eq!(
                self.window.release(MEMBERS[member], &self.rules, Timestamp(self.now)),
                self.unlock(|holder, _| holder == member)
            ),
            Step::DeleteRecords(more) => {
                let log_start = (self.start() + more).min(LOG_END);
                let lost =
                    self.model[..log_start].iter_mut().filter(|cell| cell.0 == State::Available);
                let lost = lost.map(|cell| cell.0 = State::Finished).count();
                assert_eq!(self.window.follow_log_start(offset(log_start)), lost as u64);
            }
            Step::Archive(count) => {
                let letters = Vec::from_iter(self.window.dead_letters().take(count));
                self.window.archive(&letters);
                self.letters.extend(letters.iter().map(|letter| letter.offset.get() as usize));
                let cells =
                    self.model.iter_mut().filter(|cell| matches!(cell.0, State::Archiving(_)));
                cells.take(count).for_each(|cell| cell.0 = State::Finished);
            }
            Step::Reload => self.reload(),
            Step::Truncate(lost) => {
                self.reload();
                let end = self.end().saturating_sub(lost);
                self.window.truncate(offset(end));
                self.letters.retain(|at| *at < end);
                self.model[end..].fill((State::Available, 0));
            }
            Step::Configure { delivery_limit, has_dead_letters } => {
                self.rules = Rules { delivery_limit, has_dead_letters, ..self.rules }
            }
        }
    }

    fn compare(&self) {
        let snapshot = self.window.snapshot();
        assert_eq!(snapshot.start, offset(self.start()));
        assert_eq!(self.window.lag(offset(LOG_END)), self.unfinished(LOG_END));
        let mut deadlines = Vec::new();
        for (at, &(state, count)) in self.model.iter().enumerate().skip(self.start()) {
            let expected = match state {
                State::Available => (SavedState::Available, count),
                State::Acquired { deadline, .. } => {
                    deadlines.push(Timestamp(deadline));
                    (SavedState::Available, count - 1)
                }
                State::Archiving(cause) => (SavedState::Archiving(cause), count),
                State::Finished => (SavedState::Finished, 0),
            };
            let range = snapshot.ranges.iter().find(|range| range.offsets.contains(&offset(at)));
            assert_eq!(
                range.map_or((SavedState::Available, 0), |range| (range.state, range.count)),
                expected,
                "{at}"
            );
        }
        assert_eq!(self.window.next_deadline(), deadlines.into_iter().min());
        let most_ranges = 2 * self.unfinished(self.end());
        assert!(snapshot.ranges.len() as i64 <= most_ranges, "{snapshot:?}");
    }
}

fn step() -> impl Strategy<Value = Step> {
    let member = 0..MEMBERS.len();
    prop_oneof![
        10 => (member.clone(), 1..9_i64, any::<bool>(), 1..20_usize).prop_map(|(member, max_records, is_exact, read)| Step::Fetch { member, max_records, is_exact, read }),
        12 => (0..20_usize, prop::bool::weighted(0.9), prop::collection::vec(0..5_i8, 1..4)).prop_map(|(nth, by_holder, types)| Step::Acknowledge { nth, by_holder, types }),
        3 => (0..15_i64).prop_map(Step::Wait),
        3 => member.prop_map(Step::Close),
        1 => (0..5_usize).prop_map(Step::DeleteRecords),
        2 => (1..4_usize).prop_map(Step::Archive),
        1 => Just(Step::Reload),
        1 => (0..6_usize).prop_map(Step::Truncate),
        1 => (2..8_i16, any::<bool>()).prop_map(|(delivery_limit, has_dead_letters)| Step::Configure { delivery_limit, has_dead_letters }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(cases::count(250)))]

    #[test]
    fn a_window_does_what_one_state_for_each_offset_does(
        shape in prop::collection::vec((prop::bool::weighted(0.85), prop::bool::weighted(0.3)), LOG_END),
        max_locks in 3..25_i64,
        steps in prop::collection::vec(step(), 0..120),
    ) {
        let log = shape.iter().scan(0, |batch, (has_record, begins_batch)| {
            *batch += usize::from(*begins_batch);
            Some(has_record.then_some(*batch))
        });
        let mut walk = Walk {
            window: Window::new(&Snapshot::default()),
            model: vec![(State::Available, 0); LOG_END],
            log: log.collect(),
            rules: Rules { delivery_limit: 4, max_locks, lock_duration_ms: 20, allows_renewal: true, has_dead_letters: true, retry_delay_ms: 0, max_retry_delay_ms: 0 },
            now: 0,
            letters: Vec::new(),
        };
        for step in steps {
            let before = (walk.window.snapshot(), walk.window.version());
            let is_new_window = matches!(step, Step::Reload | Step::Truncate(_));
            walk.take(step);
            walk.compare();
            let has_changed = walk.window.snapshot() != before.0;
            prop_assert!(is_new_window || has_changed == (walk.window.version() > before.1));
        }
    }
}
