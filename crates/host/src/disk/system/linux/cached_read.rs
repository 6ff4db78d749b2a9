//! Reads from the page cache into new memory, without filling that with zeros first.

#![allow(unsafe_code, reason = "no safe interface of preadv2 takes uninitialized memory")]

use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;

use libc::c_long;
use rustix::io::ReadWriteFlags;

/// At most `len` bytes from `offset` on, as far as the page cache has them.
pub(super) fn read(file: &File, len: usize, offset: u64) -> io::Result<Vec<u8>> {
    let offset = c_long::try_from(offset).map_err(|_| io::ErrorKind::InvalidInput)?;
    let mut buffer = Vec::<u8>::with_capacity(len);
    let target = libc::iovec { iov_base: buffer.as_mut_ptr().cast(), iov_len: len };
    let descriptor = c_long::from(file.as_raw_fd());
    let targets: c_long = 1;
    let high_offset: c_long = 0;
    let flags = c_long::from(ReadWriteFlags::NOWAIT.bits().cast_signed());
    // SAFETY: the one target is `len` bytes of the buffer's capacity, and both outlive the call.
    let read = unsafe {
        let target = &raw const target;
        libc::syscall(libc::SYS_preadv2, descriptor, target, targets, offset, high_offset, flags)
    };
    let read = usize::try_from(read).map_err(|_| io::Error::last_os_error())?;
    // SAFETY: the kernel has written the first `read` bytes, and no more than `len`.
    unsafe { buffer.set_len(read) };
    Ok(buffer)
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use rustix::io::preadv2;

    use super::*;

    #[test]
    fn it_reads_what_the_safe_call_reads() {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(b"0123456789").unwrap();
        for (len, offset) in [(4, 3), (100, 6), (5, 10), (0, 0)] {
            let mut expected = vec![0; len];
            let targets = &mut [io::IoSliceMut::new(&mut expected)];
            // Some file systems refuse reads that must not wait.
            let count = preadv2(&file, targets, offset, ReadWriteFlags::NOWAIT).ok();
            let expected = count.map(|count| expected[..count].to_vec());
            assert_eq!(read(&file, len, offset).ok(), expected, "{len} bytes at {offset}");
        }
    }
}
