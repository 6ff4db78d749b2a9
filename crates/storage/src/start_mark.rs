//! The start mark: a [`NumberMark`] which says that the segments before its offset were deleted on purpose.
//!
//! It is durable before the first of them goes, and before any of them loses its own mark. So a first segment that
//! begins behind both the mark and the checkpointed log start shows a loss.

use millrace_host::disk::OpenMode;
use millrace_model::{Offset, PartitionId};

use crate::error::StorageError;
use crate::files::Folder;
use crate::number_mark::{FirstBase, NumberMark};
use crate::segment_mark::SegmentMark;

/// Marks that the segments in the folder of `id` begin at `first`. The caller syncs the folder.
pub(crate) fn write(folder: &Folder, id: PartitionId, first: Offset) -> Result<(), StorageError> {
    let wanted = FirstBase(first).name(id);
    let names = folder.list()?;
    let is_outdated = |name: &&String| FirstBase::parse(name, id).is_some() && **name != wanted;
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
