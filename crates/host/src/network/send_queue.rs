//! Asks Linux how much of a socket's output the peer has not acknowledged (`SIOCOUTQ`).

#![allow(unsafe_code, reason = "SIOCOUTQ has no safe interface")]

use std::os::fd::AsRawFd;

use super::PlainSocket;

impl PlainSocket<'_> {
    /// The written bytes that the peer's system has not acknowledged; 0 if the system does not tell.
    pub fn unacknowledged_bytes(&self) -> usize {
        let mut bytes: libc::c_int = 0;
        // SAFETY: the call writes one `c_int`, and `self` keeps the descriptor open. On a socket,
        // `TIOCOUTQ` is `SIOCOUTQ`.
        unsafe { libc::ioctl(self.0.as_raw_fd(), libc::TIOCOUTQ, &raw mut bytes) };
        usize::try_from(bytes).unwrap_or(0)
    }
}
