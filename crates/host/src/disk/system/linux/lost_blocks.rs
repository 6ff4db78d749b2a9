//! Removes the end of a file whose blocks a failed write has left unallocated.
//!
//! After a write error, ext4 can give up the rest of an append. Those bytes still count as waiting for their blocks,
//! and reading them fails until the next mount. A bad sector fails in the same way, but must not be cut off. So the
//! map of the file's blocks (`FS_IOC_FIEMAP`) tells the two apart.

#![allow(unsafe_code, reason = "FS_IOC_FIEMAP has no safe interface")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::FileExt;

use rustix::io::Errno;
use rustix::ioctl::{self, Opcode, Updater};

/// `_IOWR('f', 11, struct fiemap)`. That struct has 32 bytes without its extents.
const FS_IOC_FIEMAP: Opcode = ioctl::opcode::read_write::<[u64; 4]>(b'f', 11);

/// The extent has no blocks yet.
const FIEMAP_EXTENT_DELALLOC: u32 = 0x4;

const EXTENTS_IN_A_CALL: usize = 32;

/// `struct fiemap` of `linux/fiemap.h`.
#[derive(Default)]
#[repr(C)]
struct BlockMap {
    start: u64,
    length: u64,
    flags: u32,
    mapped_extents: u32,
    extent_count: u32,
    reserved: u32,
    extents: [Extent; EXTENTS_IN_A_CALL],
}

/// `struct fiemap_extent`.
#[derive(Clone, Copy, Default)]
#[repr(C)]
struct Extent {
    logical: u64,
    physical: u64,
    length: u64,
    reserved_words: [u64; 2],
    flags: u32,
    reserved: [u32; 3],
}

/// Truncates a file at the first extent that has no blocks and cannot be read.
pub(super) fn cut(file: &File) -> io::Result<()> {
    let is_lost = |extent: &&Extent| {
        let read = || file.read_at(&mut [0], extent.logical);
        extent.flags & FIEMAP_EXTENT_DELALLOC != 0
            && read().is_err_and(|error| Errno::from_io_error(&error) == Some(Errno::IO))
    };
    let mut start = 0;
    // A file system without such a map has no such extents.
    while let Ok(extents) = extents_from(file, start)
        && let Some(last) = extents.last()
    {
        if let Some(lost) = extents.iter().find(is_lost) {
            let path = format!("/proc/self/fd/{}", file.as_raw_fd());
            let writable = File::options().write(true).open(path)?;
            writable.set_len(lost.logical)?;
            return writable.sync_data();
        }
        start = (last.logical + last.length).max(start + 1);
    }
    Ok(())
}

/// The next extents of a file, from position `start` on.
fn extents_from(file: &File, start: u64) -> io::Result<Vec<Extent>> {
    let length = file.metadata()?.len().saturating_sub(start);
    if length == 0 {
        return Ok(Vec::new());
    }
    let extent_count = EXTENTS_IN_A_CALL as u32;
    let mut map = BlockMap { start, length, extent_count, ..BlockMap::default() };
    // SAFETY: `BlockMap` has the layout that the call expects, with room for `extent_count` extents.
    unsafe { ioctl::ioctl(file, Updater::<FS_IOC_FIEMAP, BlockMap>::new(&mut map)) }?;
    Ok(map.extents.into_iter().take(map.mapped_extents as usize).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_readable_file_stays_whole_with_and_without_its_blocks() {
        let file = tempfile::tempfile().unwrap();
        // Holes between the pieces make more extents than one call returns.
        for piece in 0..2 * EXTENTS_IN_A_CALL as u64 {
            file.write_all_at(&[7; 4096], piece << 16).unwrap();
        }
        let length = file.metadata().unwrap().len();
        cut(&file).unwrap();
        file.sync_data().unwrap();
        cut(&file).unwrap();
        assert_eq!(file.metadata().unwrap().len(), length);
    }
}
