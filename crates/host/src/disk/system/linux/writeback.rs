//! Begins the writing of a file's dirty pages, and waits for it (`sync_file_range`).

#![allow(unsafe_code, reason = "sync_file_range has no safe interface")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

/// A failure loses nothing: the pages stay dirty, or the next sync reports it.
pub(super) fn begin(file: &File, offset: u64, len: u64) {
    let _ = sync_file_range(file, offset, len, libc::SYNC_FILE_RANGE_WRITE);
}

/// See [`crate::disk::DiskFile::wait_for_writeback`].
pub(super) fn wait(file: &File, offset: u64, len: u64) -> io::Result<()> {
    // The kernel reports a failed write once to each opening of a file. A wait on `file` itself would
    // take that report from its next sync. Without /proc or a free descriptor there is no wait.
    let Ok(own) = File::open(format!("/proc/self/fd/{}", file.as_raw_fd())) else { return Ok(()) };
    match sync_file_range(&own, offset, len, libc::SYNC_FILE_RANGE_WAIT_BEFORE) {
        // The system or a sandbox refuses the call.
        Err(error)
            if matches!(error.raw_os_error(), Some(libc::ENOSYS | libc::EPERM | libc::EINVAL)) =>
        {
            Ok(())
        }
        waited => waited,
    }
}

fn sync_file_range(file: &File, offset: u64, len: u64, flags: libc::c_uint) -> io::Result<()> {
    // SAFETY: the call takes no pointer, and `file` keeps the descriptor open.
    let result = unsafe {
        libc::sync_file_range(file.as_raw_fd(), offset.cast_signed(), len.cast_signed(), flags)
    };
    if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_wait_needs_no_name_of_the_file() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(&vec![7; 1 << 20]).unwrap();
        begin(&file, 0, 1 << 20);
        wait(&file, 0, 1 << 20).unwrap();
    }
}
