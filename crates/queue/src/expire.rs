//! What changes a window without a verdict: locks end, the log loses records, and dead letters are
//! committed (QUEUE-18, QUEUE-19 and QUEUE-21).

use millrace_model::{Offset, Timestamp};

use crate::window::{Cause, Rules, State, Window, length};

/// A record that waits for the commit of its dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DeadLetter {
    /// The record's offset.
    pub offset: Offset,
    /// How often the record was delivered.
    pub count: i16,
    /// Why the record is not delivered again.
    pub cause: Cause,
}

impl Window {
    /// When the next lock or delay ends; `None` if there is none.
    pub fn next_deadline(&self) -> Option<Timestamp> {
        let deadlines = self.runs.iter().filter_map(|run| match run.state {
            State::Acquired { deadline, .. } | State::Delayed(deadline) => Some(deadline),
            _ => None,
        });
        deadlines.min()
    }

    /// Ends the locks and the delays whose time is over, and returns the number of locks.
    pub fn expire(&mut self, rules: &Rules, now: Timestamp) -> u64 {
        let is_due = |state: &State| matches!(state, State::Delayed(until) if *until <= now);
        if self.runs.iter().any(|run| is_due(&run.state)) {
            self.rewrite([(self.start..self.end(), ())], |run, ()| {
                if is_due(&run.state) {
                    run.state = State::Available;
                }
            });
        }
        self.unlock(rules, now, |_, deadline| deadline <= now)
    }

    /// Ends all locks of a member, and returns their number.
    pub fn release(&mut self, member: &str, rules: &Rules, now: Timestamp) -> u64 {
        self.unlock(rules, now, |holder, _| holder == member)
    }

    /// Delays each record that has failed before, since a snapshot does not say how long it has waited (QUEUE-27).
    pub fn restart_delays(&mut self, rules: &Rules, now: Timestamp) {
        self.rewrite([(self.start..self.end(), ())], |run, ()| {
            if run.state == State::Available {
                run.state = rules.retried(run.count, now);
            }
        });
        // The next snapshot has this leader's epoch, so a later load does not delay the records once more.
        self.version += u64::from(self.next_deadline().is_some());
    }

    fn unlock(
        &mut self,
        rules: &Rules,
        now: Timestamp,
        ends: impl Fn(&str, Timestamp) -> bool,
    ) -> u64 {
        let is_ending = |state: &State| match state {
            State::Acquired { member, deadline } => ends(member, *deadline),
            _ => false,
        };
        let mut unlocked = 0;
        if let Some(last) = self.runs.iter().rfind(|run| is_ending(&run.state)) {
            self.abandoned_end = self.abandoned_end.max(last.offsets.end);
            self.rewrite([(self.start..self.end(), ())], |run, ()| {
                if is_ending(&run.state) {
                    unlocked += length(&run.offsets).unsigned_abs();
                    run.state = rules.released(run.count, now);
                }
            });
        }
        unlocked
    }

    /// Finishes the available offsets that the log no longer has, and returns their number.
    pub fn follow_log_start(&mut self, log_start: Offset) -> u64 {
        let mut lost = 0;
        if self.start < log_start {
            self.rewrite([(self.start..log_start, ())], |run, ()| {
                if matches!(run.state, State::Available | State::Delayed(_)) {
                    lost += length(&run.offsets).unsigned_abs();
                    run.state = State::Finished;
                }
            });
        }
        lost
    }

    /// Forgets all offsets from `end` on, since an unclean election has given them to other records.
    pub fn truncate(&mut self, end: Offset) {
        if end < self.start {
            *self = Window {
                start: end,
                runs: Vec::new(),
                version: self.version + 1,
                letters_end: end,
                abandoned_end: end,
            };
        } else if end < self.end() {
            self.rewrite([(end..self.end(), ())], |run, ()| {
                run.count = 0;
                run.state = State::Available;
            });
        }
    }

    /// The records that wait for their dead letters, in ascending order.
    pub fn dead_letters(&self) -> impl Iterator<Item = DeadLetter> {
        let archiving = self.runs.iter().filter_map(|run| match run.state {
            State::Archiving(cause) => Some((run, cause)),
            _ => None,
        });
        archiving.flat_map(|(run, cause)| {
            let offsets = (run.offsets.start.get()..run.offsets.end.get()).map(Offset);
            offsets.map(move |offset| DeadLetter { offset, count: run.count, cause })
        })
    }

    /// Finishes some of [`Window::dead_letters`], in their order.
    pub fn archive(&mut self, letters: &[DeadLetter]) {
        let offsets = letters.iter().map(|letter| (letter.offset..letter.offset.next(), ()));
        self.rewrite(offsets, |run, ()| run.state = State::Finished);
        if let Some(last) = letters.last() {
            self.letters_end = self.letters_end.max(last.offset.next());
        }
    }
}
