//! The disk calls that differ between operating systems.
//!
//! [`SystemCalls`] lists them. `linux` uses the calls that only Linux has, and `portable` does without
//! them. Linux compiles both, and its tests run the same checks against both.
//!
//! Writes and syncs are not listed, because they are the same code on every system. On macOS, the
//! standard library syncs with `F_FULLFSYNC`, which also flushes the cache of the drive.

#[cfg(target_os = "linux")]
mod linux;
#[cfg_attr(target_os = "linux", allow(dead_code, reason = "on Linux only the tests use it"))]
mod portable;
#[cfg(test)]
mod tests;

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;

/// The implementation for the system that this build is for.
#[cfg(target_os = "linux")]
pub(super) type Native = linux::Linux;
/// The implementation for the system that this build is for.
#[cfg(not(target_os = "linux"))]
pub(super) type Native = portable::Portable;

/// Each function has the contract of the method with the same name in [`super::DiskFile`] or
/// [`super::DiskDirectory`]. An implementation may ignore a hint and may refuse a shortcut. It never
/// reports success for a sync or a reservation that it has not done.
pub(super) trait SystemCalls: Send + Sync + 'static {
    fn read_at_nowait(file: &File, buf: &mut [u8], offset: u64) -> io::Result<usize>;
    fn read_cached(file: &File, len: usize, offset: u64) -> io::Result<Vec<u8>>;
    /// A `len` of 0 means up to the end of the file.
    fn drop_cache_range(file: &File, offset: u64, len: u64) -> io::Result<()>;
    /// Ends a synced file before the first bytes that have no block on the disk and cannot be read.
    fn cut_lost_blocks(file: &File) -> io::Result<()>;
    /// A second descriptor of the file, whose writes pass by the page cache. `None` if that is refused.
    fn reopen_direct(file: &File) -> Option<File>;
    fn begin_writeback(file: &File, offset: u64, len: u64);
    fn wait_for_writeback(file: &File, offset: u64, len: u64) -> io::Result<()>;
    fn reserve(file: &File, len: u64) -> io::Result<()>;
    fn can_send_from(file: &File, offset: u64) -> bool;
    fn send_cached(
        file: &File,
        socket: BorrowedFd<'_>,
        offset: u64,
        len: usize,
    ) -> io::Result<Option<usize>>;
    fn suits_direct_writes(directory: &File) -> bool;
}
