//! Copies the files of a log to another directory, piece by piece.

use std::collections::BTreeMap;

use millrace_host::disk::OpenMode;

use crate::error::{IfExists, StorageError};
use crate::files::Folder;
use crate::names::{self, SWAP};

/// Bytes copied by one call.
const PIECE_BYTES: usize = 1 << 20;

/// Copied bytes by file name.
pub(crate) type CopiedLengths = BTreeMap<String, u64>;

/// Copies the next piece of a file, which begins at `from` and ends at `upto` or before. Returns
/// the number of copied bytes; 0 if the file does not exist.
pub(crate) fn copy_piece(
    source: &Folder,
    target: &Folder,
    name: &str,
    from: u64,
    upto: u64,
) -> Result<u64, StorageError> {
    let Some(file) = source.open(name, OpenMode::Read).if_exists()? else { return Ok(0) };
    let left = upto.min(file.len()?).saturating_sub(from);
    let mut bytes = vec![0; usize::try_from(left).unwrap_or(usize::MAX).min(PIECE_BYTES)];
    let read = file.read(|file| file.read_at(&mut bytes, from))?;
    bytes.truncate(read);
    target.open(name, OpenMode::Create)?.write_at(bytes.into(), from)?;
    Ok(read as u64)
}

/// Completes a copy while the log does not change: copies what is missing, removes other files, and
/// syncs all.
pub(crate) fn copy_rest(
    source: &Folder,
    target: &Folder,
    copied: &CopiedLengths,
) -> Result<(), StorageError> {
    let names = source.list()?;
    for name in target.list()?.iter().filter(|name| !names.contains(name)) {
        target.remove(name)?;
    }
    for name in names.iter().filter(|name| !names::is_leftover(name) && !name.ends_with(SWAP)) {
        let mut len = copied.get(name).copied().unwrap_or(0);
        while let bytes @ 1.. = copy_piece(source, target, name, len, u64::MAX)? {
            len += bytes;
        }
        let file = target.open(name, OpenMode::ReadWrite)?;
        file.set_len(len)?;
        file.sync()?;
    }
    target.sync()
}
