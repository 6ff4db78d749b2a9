//! Keeps a static binary from loading the machine's modules for name look-ups.
//!
//! A module that `/etc/nsswitch.conf` names, such as `myhostname`, brings a second libc and crashes the process.

#![allow(unsafe_code, reason = "glibc has no safe interface for choosing its name services")]

use std::ffi::{c_char, c_int};

unsafe extern "C" {
    fn __nss_configure_lookup(database: *const c_char, services: *const c_char) -> c_int;
}

/// Makes a static binary find hosts by `/etc/hosts` and DNS alone. Call it before a second thread starts.
pub(crate) fn use_built_in() {
    if cfg!(target_feature = "crt-static") {
        // SAFETY: both strings are static and end with a zero, and no look-up is under way.
        unsafe { __nss_configure_lookup(c"hosts".as_ptr(), c"files dns".as_ptr()) };
    }
}
