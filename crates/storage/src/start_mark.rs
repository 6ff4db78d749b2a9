//! The start mark: a [`NumberMark`] which says that the segments before its offset were deleted on purpose.
//!
//! It is durable before the first of them goes, and before any of them loses its own mark. So a first segment that
//! begins behind both the mark and the checkpointed log start shows a loss.

use std::collections::BTreeSet;

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId};

use crate::error::StorageError;
use crate::files::Folder;
use crate::history::History;
use crate::number_mark::NumberMark;
use crate::segment_mark::SegmentMark;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FirstBase {
    base: Offset,
    /// The start of the store that has made the mark; 0 in formats before 18, and if that start was not stored.
    run: i64,
}

impl NumberMark for FirstBase {
    const KIND: &'static str = "start";

    fn encode(self) -> String {
        match self.run {
            0 => self.base.to_string(),
            run => format!("{}.{run}", self.base),
        }
    }

    fn decode(numbers: &str) -> Option<FirstBase> {
        let (base, run) = numbers.split_once('.').unwrap_or((numbers, "0"));
        Some(FirstBase { base: Offset(base.parse().ok()?), run: run.parse().ok()? })
    }
}

/// Whether `name` is a start mark of the log of `id`.
pub(crate) fn is_of(name: &str, id: PartitionId) -> bool {
    FirstBase::parse(name, id).is_some()
}

/// Takes the largest mark of this store out of the names of a folder. That of a clone stays there, as a leftover.
pub(crate) fn take(
    names: &mut BTreeSet<String>,
    id: PartitionId,
    history: &History,
) -> Option<Offset> {
    let marks = names.iter().filter_map(|name| FirstBase::parse(name, id));
    let largest = marks.filter(|mark| history.may_have_written(mark.run)).max()?;
    names.remove(&largest.name(id));
    Some(largest.base)
}

/// Marks that the segments in the folder of `id` begin at `first`. The caller syncs the folder.
pub(crate) fn write(
    folder: &Folder,
    id: PartitionId,
    first: Offset,
    history: &History,
) -> Result<(), StorageError> {
    let wanted = FirstBase { base: first, run: history.stamp().run }.name(id);
    let names = folder.list()?;
    let is_outdated = |name: &&String| is_of(name, id) && **name != wanted;
    let mut outdated = Vec::from_iter(names.iter().filter(is_outdated));
    if first > Offset::ZERO {
        match outdated.pop() {
            // A rename needs no free inode.
            Some(before) => folder.rename(before, &wanted)?,
            None => match folder.open(&wanted, OpenMode::Create) {
                Err(StorageError::NoSpace) => {
                    let spare = names.iter().find(|name| marks_segment_before(name, id, first));
                    folder.rename(spare.ok_or(StorageError::NoSpace)?, &wanted)?;
                }
                created => drop(created?),
            },
        }
    }
    outdated.iter().try_for_each(|name| folder.remove(name))
}

fn marks_segment_before(name: &str, id: PartitionId, first: Offset) -> bool {
    SegmentMark::parse(name, id).is_some_and(|(base, _)| base < first)
}
