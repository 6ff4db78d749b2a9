//! What is saved of a window. Locks are not: a leader's death costs a record no attempt (QUEUE-11).

use std::ops::Range;

use millrace_model::{Offset, Planted};

use crate::window::{Cause, Run, State, Window, length};

/// A window without its locks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Snapshot {
    /// The first offset that is not finished.
    pub start: Offset,
    /// Ascending and without overlaps. Offsets between and behind them were never delivered.
    pub ranges: Vec<SavedRange>,
}

/// Offsets with the same saved state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SavedRange {
    /// The offsets.
    pub offsets: Range<Offset>,
    /// Their state.
    pub state: SavedState,
    /// The deliveries that have ended without success; 0 for finished records.
    pub count: i16,
}

/// The state of a record in a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SavedState {
    /// The record will be delivered.
    Available,
    /// The record waits for the commit of its dead letter.
    Archiving(Cause),
    /// The record is not delivered again.
    Finished,
}

impl Snapshot {
    /// The state of a group that begins at `start`.
    pub fn starting_at(start: Offset) -> Snapshot {
        Snapshot { start, ranges: Vec::new() }
    }

    /// The finished records behind the start offset.
    pub fn finished(&self) -> i64 {
        self.count(|state| state == SavedState::Finished)
    }

    /// The records that wait for the commit of their dead letters.
    pub fn archiving(&self) -> i64 {
        self.count(|state| matches!(state, SavedState::Archiving(_)))
    }

    /// This snapshot with the ranges of `update`, and its start if that is later.
    #[must_use]
    pub fn updated(&self, update: &Snapshot) -> Snapshot {
        let mut window = Window::new(self);
        window.rewrite([(window.start..update.start, ())], |run, ()| run.state = State::Finished);
        window.restore(&update.ranges);
        window.snapshot()
    }

    fn count(&self, counts: fn(SavedState) -> bool) -> i64 {
        let ranges = self.ranges.iter().filter(|range| counts(range.state));
        ranges.map(|range| length(&range.offsets)).fold(0, i64::saturating_add)
    }
}

impl Window {
    /// The window of a snapshot, without locks.
    pub fn new(snapshot: &Snapshot) -> Window {
        let start = snapshot.start;
        let letters_end = snapshot.ranges.last().map_or(start, |last| last.offsets.end);
        let mut window =
            Window { start, runs: Vec::new(), version: 0, letters_end, abandoned_end: letters_end };
        window.restore(&snapshot.ranges);
        Window { version: 0, ..window }
    }

    /// What must be saved.
    pub fn snapshot(&self) -> Snapshot {
        let mut ranges: Vec<SavedRange> = Vec::new();
        for run in &self.runs {
            let (state, count) = run.as_saved();
            match ranges.last_mut() {
                _ if (state, count) == (SavedState::Available, 0) => {}
                Some(last)
                    if (last.offsets.end, last.state, last.count)
                        == (run.offsets.start, state, count) =>
                {
                    last.offsets.end = run.offsets.end;
                }
                _ => ranges.push(SavedRange { offsets: run.offsets.clone(), state, count }),
            }
        }
        Snapshot { start: self.start, ranges }
    }

    fn restore(&mut self, ranges: &[SavedRange]) {
        self.rewrite(ranges.iter().map(|range| (range.offsets.clone(), range)), |run, range| {
            run.count = range.count;
            run.state = match range.state {
                SavedState::Available => State::Available,
                SavedState::Archiving(_) if Planted::ArchivingNotResumed.is_here() => {
                    State::Finished
                }
                SavedState::Archiving(cause) => State::Archiving(cause),
                SavedState::Finished => State::Finished,
            };
        });
    }
}

impl Run {
    /// The state and the count that a snapshot has for this run.
    pub(crate) fn as_saved(&self) -> (SavedState, i16) {
        match self.state {
            State::Acquired { .. } if Planted::AcquiredSavedAsFinished.is_here() => {
                (SavedState::Finished, 0)
            }
            State::Available | State::Delayed(_) => (SavedState::Available, self.count),
            State::Acquired { .. } => (SavedState::Available, self.count - 1),
            State::Archiving(cause) => (SavedState::Archiving(cause), self.count),
            State::Finished => (SavedState::Finished, 0),
        }
    }
}
