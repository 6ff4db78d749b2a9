//! Judges a log by its manifest, its files and its row. This module reads and writes nothing.

use std::fmt;

use millrace_model::{LeaderEpoch, Offset};

use crate::epochs::Epochs;
use crate::manifest::Manifest;
use crate::runs::OwnRuns;
use crate::table::TableRow;

/// What a log is worth.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The log has all that it should have. A crash may have torn a later write.
    Whole,
    /// The log is one that this replica once had, but it lacks the record that its row names.
    Short,
    /// The segment with this base is missing, or is not the one that the manifest describes.
    Damaged(Offset),
    /// Nothing shows that this replica wrote the log, or the log has missed an erasure.
    Foreign(Foreign),
}

/// Why a log is foreign.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Foreign {
    NoManifest,
    OtherRun,
    MissedErasure,
}

/// What a look at the segment files has found.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Findings {
    /// The base of the first segment that does not match its entry in the manifest.
    pub(crate) mismatch: Option<Offset>,
    /// Where the batches end that the manifest vouches for.
    pub(crate) end: Offset,
}

/// Judges a log. `erasure` is the number of the last erasure that it must have been through.
pub(crate) fn judge(
    log: Option<(&Manifest, Findings)>,
    row: Option<&TableRow>,
    runs: &OwnRuns,
    erasure: u32,
) -> Verdict {
    let Some((manifest, findings)) = log else { return Verdict::Foreign(Foreign::NoManifest) };
    let epochs = Epochs::of(&manifest.epochs);
    if !runs.contains(manifest.run) {
        Verdict::Foreign(Foreign::OtherRun)
    } else if has_missed_erasure(manifest, erasure) {
        Verdict::Foreign(Foreign::MissedErasure)
    } else if let Some(base) = findings.mismatch {
        Verdict::Damaged(base)
    } else if row.is_some_and(|row| lacks_record_of(row, &epochs, findings.end)) {
        Verdict::Short
    } else {
        Verdict::Whole
    }
}

/// Whether a log may hold records that the erasure with this number has removed.
pub(crate) fn has_missed_erasure(manifest: &Manifest, erasure: u32) -> bool {
    manifest.facts.erasure < erasure && manifest.has_batches()
}

/// Whether a log with these epochs, which ends at `end`, lacks a record that its row names.
pub(crate) fn lacks_record_of(row: &TableRow, epochs: &Epochs, end: Offset) -> bool {
    end < row.known_end() || contradicts(row, epochs, end)
}

/// Whether the log has another record at the row's offset. An older copy may have one that was never committed.
pub(crate) fn contradicts(row: &TableRow, epochs: &Epochs, end: Offset) -> bool {
    let is_known = row.log_start < row.log_end && row.last_epoch != LeaderEpoch::NONE;
    is_known && row.log_end <= end && !epochs.agree(row.log_end.plus(-1), row.last_epoch)
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Whole => write!(f, "whole"),
            Verdict::Short => write!(f, "short: it lacks records that it had"),
            Verdict::Damaged(base) => {
                write!(f, "damaged: segment {base} is missing or does not match the manifest")
            }
            Verdict::Foreign(Foreign::NoManifest) => {
                write!(f, "foreign: its manifest is missing or unreadable")
            }
            Verdict::Foreign(Foreign::OtherRun) => write!(
                f,
                "foreign: another node or a clone of the cluster wrote it, or millrace.runs is lost or outdated"
            ),
            Verdict::Foreign(Foreign::MissedErasure) => {
                write!(f, "foreign: it is from before an erasure")
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{PartitionId, TopicId, TopicName, Uuid};

    use super::*;

    /// What differs from a log of run 5 that ends at offset 10 in epoch 2, and has been through erasure 1.
    struct Case {
        run: u64,
        erasure: u32,
        mismatch: Option<i64>,
        /// The offset and the epoch in the row.
        row: Option<(i64, i32)>,
    }

    const SOUND: Case = Case { run: 5, erasure: 1, mismatch: None, row: Some((10, 2)) };

    fn check(case: Case, expected: Verdict) {
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let mut manifest = Manifest::empty(id, case.run, Offset::ZERO);
        manifest.segments[0].1.synced.size = 100;
        manifest.epochs.push((LeaderEpoch(2), Offset::ZERO));
        manifest.facts.erasure = 1;
        let findings = Findings { mismatch: case.mismatch.map(Offset), end: Offset(10) };
        let row = case.row.map(|(end, epoch)| TableRow {
            log_end: Offset(end),
            last_epoch: LeaderEpoch(epoch),
            ..TableRow::awake(TopicName::new("orders").unwrap())
        });
        let runs = OwnRuns { current: 6, known: Some([5, 6].into()) };
        assert_eq!(judge(Some((&manifest, findings)), row.as_ref(), &runs, case.erasure), expected);
    }

    #[test]
    fn a_log_is_whole_with_a_current_older_or_lost_row() {
        check(SOUND, Verdict::Whole);
        check(Case { row: Some((4, 2)), ..SOUND }, Verdict::Whole);
        check(Case { row: None, erasure: 0, ..SOUND }, Verdict::Whole);
    }

    #[test]
    fn each_fault_has_its_verdict() {
        check(Case { row: Some((11, 2)), ..SOUND }, Verdict::Short);
        check(Case { row: Some((10, 3)), ..SOUND }, Verdict::Short);
        check(Case { mismatch: Some(0), ..SOUND }, Verdict::Damaged(Offset::ZERO));
        check(Case { run: 9, ..SOUND }, Verdict::Foreign(Foreign::OtherRun));
        check(Case { erasure: 2, ..SOUND }, Verdict::Foreign(Foreign::MissedErasure));
        let without_manifest = judge(None, None, &OwnRuns::default(), 0);
        assert_eq!(without_manifest, Verdict::Foreign(Foreign::NoManifest));
    }
}
