//! Compares the epochs of a log's batches with its epoch file.
//!
//! No checksum covers the epoch of a batch, and the file may be outdated. So one batch alone never
//! overrules the file where a checkpoint says that the file was current. It takes a second witness: the
//! batch beside it, the end mark, or the row. A batch that is not believed leaves no trace in the epochs,
//! so it is damaged for all readers.

use std::ops::Range;

use millrace_model::{LeaderEpoch, Offset};

use super::Epochs;
use crate::batch::Header;

/// What the file says of some batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum InFile {
    Agrees,
    Differs,
    Unknown,
}

/// Batches in a row that have one epoch, and of which the file says the same.
#[derive(Clone, Debug)]
struct Run {
    epoch: LeaderEpoch,
    offsets: Range<Offset>,
    in_file: InFile,
    is_single: bool,
}

/// The word of an end mark or a row: the records at these offsets have this epoch.
#[derive(Clone, Debug)]
pub(crate) struct Witness {
    pub(crate) epoch: LeaderEpoch,
    pub(crate) offsets: Range<Offset>,
}

/// The epoch file of a log that is being opened, and what its batches claim.
#[derive(Debug, Default)]
pub(crate) struct RecoveredEpochs {
    in_file: Epochs,
    /// The file was current for the batches before this offset.
    current_end: Offset,
    /// Batches before this offset are deleted, and the file may have dropped their epochs.
    log_start: Offset,
    runs: Vec<Run>,
}

impl RecoveredEpochs {
    pub(crate) fn new(in_file: Epochs, log_start: Offset, current_end: Offset) -> RecoveredEpochs {
        RecoveredEpochs { in_file, current_end, log_start, runs: Vec::new() }
    }

    /// Adds a batch. Batches come in the order of their offsets, up to the last of the log.
    pub(crate) fn claim(&mut self, header: &Header) {
        let epoch = header.leader_epoch;
        if epoch == LeaderEpoch::NONE || header.next_offset() <= self.log_start {
            return;
        }
        let in_file = match self.in_file.epoch_at(header.last_offset()) {
            LeaderEpoch::NONE => InFile::Unknown,
            known if known == epoch => InFile::Agrees,
            _ => InFile::Differs,
        };
        let offsets = header.base_offset..header.next_offset();
        // A newer batch differs from the file by right, so it is no witness for an older one.
        let is_older = |start: Offset| start < self.current_end;
        let last = self.runs.last_mut();
        match last.filter(|run| is_older(run.offsets.start) == is_older(offsets.start)) {
            Some(run) if run.epoch == epoch && run.in_file == in_file => {
                run.offsets.end = offsets.end;
                run.is_single = false;
            }
            _ => self.runs.push(Run { epoch, offsets, in_file, is_single: true }),
        }
    }

    pub(crate) fn has_claims(&self) -> bool {
        !self.runs.is_empty()
    }

    /// Forgets the batches, so that they can be added again from an earlier one.
    pub(crate) fn forget_claims(&mut self) {
        self.runs.clear();
    }

    /// Whether the file should have the epoch of a batch, and does not.
    pub(crate) fn is_contradicted(&self) -> bool {
        let should_know = |run: &&Run| run.offsets.start < self.current_end;
        self.runs.iter().filter(should_know).any(|run| run.in_file != InFile::Agrees)
    }

    /// The epochs of the log, and the offsets of the batches whose epoch is not believed.
    pub(crate) fn settle(self, witnesses: &[Witness]) -> (Epochs, Vec<Offset>) {
        let mut epochs = self.in_file.clone();
        let mut doubted = Vec::new();
        let mut believed: Option<&Run> = None;
        for (place, run) in self.runs.iter().enumerate() {
            let confirms = |witness: &Witness| {
                witness.epoch == run.epoch && witness.offsets.contains(&run.offsets.end.plus(-1))
            };
            let stands_alone = run.is_single && !witnesses.iter().any(confirms);
            if stands_alone && self.is_wrong(run, believed, self.runs.get(place + 1)) {
                doubted.push(run.offsets.start);
                continue;
            }
            // A batch before the first entry could have any epoch, so that entry covers the doubted ones.
            let uncovered = doubted.first().filter(|_| epochs.entries().is_empty());
            let start = uncovered.copied().unwrap_or(run.offsets.start);
            // An epoch of an outdated file may begin within a batch.
            let ends = [start.max(self.log_start), run.offsets.end.plus(-1)];
            if ends.iter().any(|offset| epochs.epoch_at(*offset) != run.epoch) {
                epochs.assign(run.epoch, start);
            }
            believed = Some(run);
        }
        (epochs, doubted)
    }

    /// Whether a single batch has a wrong epoch, by the file and the batches around it.
    fn is_wrong(&self, run: &Run, before: Option<&Run>, behind: Option<&Run>) -> bool {
        let start = run.offsets.start;
        let least = match before {
            Some(before) => before.epoch,
            None if start <= self.current_end => self.in_file.epoch_at(start.plus(-1)),
            None => LeaderEpoch::NONE,
        };
        let least = least.max(LeaderEpoch(0));
        // Epochs never fall. If the next one is too low as well, that one is wrong.
        let falls_behind = behind.is_some_and(|behind| (least..run.epoch).contains(&behind.epoch));
        if run.epoch < least || (falls_behind && run.in_file != InFile::Agrees) {
            return true;
        }
        let says = |run: Option<&Run>, what| run.is_some_and(|run| run.in_file == what);
        let is_outdated = start >= self.current_end
            || says(before, InFile::Differs)
            || says(behind.filter(|run| run.offsets.start < self.current_end), InFile::Differs);
        run.in_file == InFile::Differs && (says(behind, InFile::Agrees) || !is_outdated)
    }
}
