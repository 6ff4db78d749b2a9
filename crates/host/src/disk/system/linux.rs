//! The disk calls that only Linux has: `preadv2`, `sendfile`, `sync_file_range`, `fadvise`, `fallocate`,
//! the map of a file's blocks, and writes with `O_DIRECT`.

mod cached_read;
mod cached_send;
mod lost_blocks;
mod writeback;

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::num::NonZero;
use std::os::fd::{AsRawFd, BorrowedFd};
use std::os::unix::fs::OpenOptionsExt;

use rustix::fs::{Advice, FallocateFlags};
use rustix::io::ReadWriteFlags;

use super::SystemCalls;

/// Uses every shortcut that Linux offers.
pub(in crate::disk) struct Linux;

impl SystemCalls for Linux {
    fn read_at_nowait(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize> {
        let mut slices = [IoSliceMut::new(buf)];
        Ok(rustix::io::preadv2(file, &mut slices, offset, ReadWriteFlags::NOWAIT)?)
    }

    fn read_cached(file: &File, len: usize, offset: u64) -> io::Result<Vec<u8>> {
        cached_read::read(file, len, offset)
    }

    fn drop_cache_range(file: &File, offset: u64, len: u64) -> io::Result<()> {
        Ok(rustix::fs::fadvise(file, offset, NonZero::new(len), Advice::DontNeed)?)
    }

    fn cut_lost_blocks(file: &File) -> io::Result<()> {
        lost_blocks::cut(file)
    }

    /// Readers share the first descriptor, and could not use it with `O_DIRECT`. Keeping a second one for each
    /// segment would double the open files, and opening takes little time beside a large write.
    fn reopen_direct(file: &File) -> Option<File> {
        let path = format!("/proc/self/fd/{}", file.as_raw_fd());
        File::options().write(true).custom_flags(libc::O_DIRECT).open(path).ok()
    }

    fn begin_writeback(file: &File, offset: u64, len: u64) {
        writeback::begin(file, offset, len);
    }

    fn wait_for_writeback(file: &File, offset: u64, len: u64) -> io::Result<()> {
        writeback::wait(file, offset, len)
    }

    fn reserve(file: &File, len: u64) -> io::Result<()> {
        Ok(rustix::fs::fallocate(file, FallocateFlags::KEEP_SIZE, 0, len)?)
    }

    fn can_send_from(file: &File, offset: u64) -> bool {
        cached_send::is_cached(file, offset)
    }

    fn send_cached(
        file: &File,
        socket: BorrowedFd<'_>,
        offset: u64,
        len: usize,
    ) -> io::Result<Option<usize>> {
        cached_send::send(file, socket, offset, len)
    }

    fn suits_direct_writes(directory: &File) -> bool {
        rustix::fs::fstatfs(directory).is_ok_and(|stat| {
            let kind = u32::try_from(stat.f_type & 0xffff_ffff).unwrap_or(0);
            LOCAL_FILE_SYSTEMS.contains(&kind)
        })
    }
}

/// ext4, XFS, btrfs and tmpfs. Stacked and network file systems give direct writes other meanings and other costs.
const LOCAL_FILE_SYSTEMS: [u32; 4] = [0xef53, 0x5846_5342, 0x9123_683e, 0x0102_1994];
