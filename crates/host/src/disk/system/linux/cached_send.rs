//! Sends a file's bytes from the page cache to a socket.
//!
//! sendfile has no flag that keeps it from waiting for the disk. So the first and the last byte of a
//! short run are probed before. The kernel evicts the pages of a run in the order of their use, so
//! a page between them is rarely missing. If one is, the call waits for the disk.

use std::fs::File;
use std::io::{self, IoSliceMut};
use std::os::fd::BorrowedFd;

use millrace_model::limits::SEND_TURN_BYTES;
use rustix::io::{Errno, ReadWriteFlags};

/// Whether the page cache has the byte at `offset`.
pub(super) fn is_cached(file: &File, offset: u64) -> bool {
    let mut byte = [0];
    let targets = &mut [IoSliceMut::new(&mut byte)];
    rustix::io::preadv2(file, targets, offset, ReadWriteFlags::NOWAIT) == Ok(1)
}

/// See [`crate::disk::DiskFile::send_cached`].
pub(super) fn send(
    file: &File,
    socket: BorrowedFd<'_>,
    mut offset: u64,
    len: usize,
) -> io::Result<Option<usize>> {
    let len = len.min(SEND_TURN_BYTES);
    if !is_cached(file, offset) || !is_cached(file, offset + len.saturating_sub(1) as u64) {
        return Ok(None);
    }
    match rustix::fs::sendfile(socket, file, Some(&mut offset), len) {
        // The file has become shorter, or its file system or this process has no sendfile.
        // A read that takes its place reports an error of the disk.
        Ok(0) | Err(Errno::INVAL | Errno::NOSYS | Errno::PERM | Errno::IO) => Ok(None),
        sent => Ok(Some(sent?)),
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Write};
    use std::os::fd::AsFd;
    use std::os::unix::net::UnixStream;

    use super::*;

    #[test]
    fn it_sends_the_range_if_the_page_cache_has_both_ends() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"0123456789").unwrap();
        let (socket, mut peer) = UnixStream::pair().unwrap();
        // Some file systems refuse reads that must not wait.
        let expected = if is_cached(&file, 0) { "3456" } else { "" };
        assert_eq!(send(&file, socket.as_fd(), 3, 4).unwrap().unwrap_or(0), expected.len());
        assert_eq!(send(&file, socket.as_fd(), 8, 4).unwrap(), None);
        drop(socket);
        let mut received = String::new();
        peer.read_to_string(&mut received).unwrap();
        assert_eq!(received, expected);
    }
}
