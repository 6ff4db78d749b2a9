//! Asks the system how much of a socket's send buffer is in use.
//!
//! A socket takes further bytes only when a third of that buffer is free. On a slow link that can take minutes, so
//! writes alone do not tell a slow reader from a stalled one.

#![allow(unsafe_code, reason = "SIOCOUTQ has no safe interface")]

use std::os::fd::BorrowedFd;

#[cfg(target_os = "linux")]
pub(super) fn bytes_of(socket: BorrowedFd<'_>) -> Option<usize> {
    use std::os::fd::AsRawFd;

    let mut bytes: libc::c_int = 0;
    // SAFETY: the descriptor is open while it is borrowed, and this request writes one `c_int`.
    let result = unsafe { libc::ioctl(socket.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
    usize::try_from(bytes).ok().filter(|_| result == 0)
}

#[cfg(not(target_os = "linux"))]
pub(super) fn bytes_of(_socket: BorrowedFd<'_>) -> Option<usize> {
    None
}
