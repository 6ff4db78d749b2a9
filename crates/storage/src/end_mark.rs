//! The end mark: a second witness for the epochs and offsets of a log's newest batches.
//!
//! A checksum covers neither of them, no batch follows the last one, and the checkpoints are some
//! seconds old. So the name of an empty file in the folder tells the newest epoch, where it began, and
//! where the last gap ends. The writer renames that file before it writes a batch that changes one of
//! these, and the group commit of the batch syncs the name. After a crash, a batch that contradicts the
//! mark was either never acknowledged or is damaged.
//!
//! The name ends in `.deleted`, so Kafka and older releases remove it when they open the log. A mark
//! that exists is therefore current. Without one, recovery checks less. If other files show that the mark is lost, it
//! believes no gap before a last batch that no checkpoint covers.

use std::collections::BTreeSet;

use millrace_model::{LeaderEpoch, Offset};

use crate::batch::Header;
use crate::history::Stamp;
use crate::names::{MARK_PREFIX, MARK_SUFFIX};

const KIND: &str = "end.";

/// What the name of the file says.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct EndMark {
    /// The epoch of all batches from `epoch_start` on. Those from `known_from` up to there have earlier ones.
    pub(crate) epoch: LeaderEpoch,
    pub(crate) epoch_start: Offset,
    /// No batch that follows a gap or lacks records reaches beyond this offset. Formats before 10 note only gaps.
    pub(crate) gaps_end: Offset,
    /// The records before this offset are deleted, and the log has forgotten their epochs.
    pub(crate) known_from: Offset,
    /// When the mark was last written.
    pub(crate) stamp: Stamp,
}

impl EndMark {
    /// The mark of a new or emptied log. It rules out every batch that a leader has written, so a segment that is put
    /// into the folder does not pass for one of Kafka.
    pub(crate) const NEW: EndMark = EndMark {
        epoch: LeaderEpoch::NONE,
        epoch_start: Offset::ZERO,
        gaps_end: Offset::ZERO,
        known_from: Offset::ZERO,
        stamp: Stamp { run: 0, erased: 0 },
    };

    /// The mark with this file name; `None` for any other name.
    pub(crate) fn parse(name: &str) -> Option<EndMark> {
        let numbers = name.strip_prefix(MARK_PREFIX)?.strip_prefix(KIND)?;
        let mut numbers = numbers.strip_suffix(MARK_SUFFIX)?.split('.');
        let mark = EndMark {
            epoch: LeaderEpoch(numbers.next()?.parse().ok()?),
            epoch_start: Offset(numbers.next()?.parse().ok()?),
            gaps_end: Offset(numbers.next()?.parse().ok()?),
            known_from: Offset(numbers.next()?.parse().ok()?),
            stamp: Stamp {
                run: numbers.next().unwrap_or("0").parse().ok()?,
                erased: numbers.next().unwrap_or("0").parse().ok()?,
            },
        };
        (mark.name() == name).then_some(mark)
    }

    /// Takes the mark out of the names of a folder, unless there are several. It is no leftover.
    pub(crate) fn take(names: &mut BTreeSet<String>) -> Option<EndMark> {
        let marks = Vec::from_iter(names.iter().filter_map(|name| EndMark::parse(name)));
        let [mark] = marks[..] else { return None };
        names.remove(&mark.name());
        Some(mark)
    }

    pub(crate) fn name(&self) -> String {
        let EndMark { epoch, epoch_start, gaps_end, known_from, stamp } = *self;
        let mut numbers = format!("{epoch}.{epoch_start}.{gaps_end}.{known_from}");
        if stamp != Stamp::default() {
            numbers += &format!(".{}.{}", stamp.run, stamp.erased);
        }
        format!("{MARK_PREFIX}{KIND}{numbers}{MARK_SUFFIX}")
    }

    /// What the mark says of the batches.
    pub(crate) fn without_stamp(self) -> EndMark {
        EndMark { stamp: Stamp::default(), ..self }
    }

    /// Whether a batch can follow one that ends at `end`.
    pub(crate) fn allows_offset(&self, header: &Header, end: Offset) -> bool {
        header.base_offset <= end || header.next_offset() <= self.gaps_end
    }

    /// Whether a batch can have its epoch.
    pub(crate) fn allows_epoch(&self, header: &Header) -> bool {
        let fits = if header.base_offset < self.epoch_start {
            header.leader_epoch < self.epoch || self.epoch == LeaderEpoch::NONE
        } else {
            header.leader_epoch == self.epoch
        };
        fits || header.leader_epoch == LeaderEpoch::NONE || header.base_offset < self.known_from
    }
}
