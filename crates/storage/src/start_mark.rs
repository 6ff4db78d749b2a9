//! The start mark: an empty file `OFFSET.start`, which says that the segments before that offset were
//! deleted on purpose.
//!
//! It is durable before the first of them goes. So a first segment that begins behind both the mark
//! and the checkpointed log start shows a loss. The mark never moves a log start: Kafka and older
//! releases leave it as it is, also when they begin a log anew.

use millrace_host::disk::OpenMode;
use millrace_model::Offset;

use crate::error::StorageError;
use crate::files::Folder;
use crate::names;

/// The offset of the mark among the files of a folder.
pub(crate) fn find<'a>(all: impl IntoIterator<Item = &'a String>) -> Option<Offset> {
    all.into_iter().filter_map(|name| names::parse_start_mark(name)).max()
}

/// Marks that the segments of a folder begin at `first`. The caller syncs the folder.
pub(crate) fn write(folder: &Folder, first: Offset) -> Result<(), StorageError> {
    let wanted = names::start_mark(first);
    let mut marks = folder.list()?;
    marks.retain(|name| names::parse_start_mark(name).is_some() && *name != wanted);
    if first > Offset::ZERO {
        match marks.pop() {
            // A rename needs no free inode.
            Some(before) => folder.rename(&before, &wanted)?,
            None => drop(folder.open(&wanted, OpenMode::Create)?),
        }
    }
    marks.iter().try_for_each(|name| folder.remove(name))
}
