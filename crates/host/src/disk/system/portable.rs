//! The fallbacks for systems other than Linux, such as macOS.
//!
//! They refuse each shortcut, so callers take the path that they also take on a Linux file system
//! without that shortcut: they read on a blocking thread, copy records to the socket, and write
//! through the page cache.

use std::fs::File;
use std::io;
use std::os::fd::BorrowedFd;

use super::SystemCalls;

/// Needs no call beyond POSIX.
pub(in crate::disk) struct Portable;

impl SystemCalls for Portable {
    /// Any POSIX read may wait for the disk, which a task that serves sockets must not do.
    fn read_at_nowait(_file: &File, _buf: &mut [u8], _offset: u64) -> io::Result<usize> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    fn read_cached(_file: &File, _len: usize, _offset: u64) -> io::Result<Vec<u8>> {
        Err(io::ErrorKind::WouldBlock.into())
    }

    /// The pages stay in the cache. So after a failed sync, a node that restarts without a reboot may
    /// read bytes that are not on the disk.
    fn drop_cache_range(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    fn cut_lost_blocks(_file: &File) -> io::Result<()> {
        Ok(())
    }

    fn reopen_direct(_file: &File) -> Option<File> {
        None
    }

    fn begin_writeback(_file: &File, _offset: u64, _len: u64) {}

    fn wait_for_writeback(_file: &File, _offset: u64, _len: u64) -> io::Result<()> {
        Ok(())
    }

    /// `posix_fallocate` would change the length of the file.
    fn reserve(_file: &File, _len: u64) -> io::Result<()> {
        Err(io::ErrorKind::Unsupported.into())
    }

    fn can_send_from(_file: &File, _offset: u64) -> bool {
        false
    }

    fn send_cached(
        _file: &File,
        _socket: BorrowedFd<'_>,
        _offset: u64,
        _len: usize,
    ) -> io::Result<Option<usize>> {
        Ok(None)
    }

    fn suits_direct_writes(_directory: &File) -> bool {
        false
    }
}
