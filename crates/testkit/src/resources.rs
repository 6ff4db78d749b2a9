//! What a process uses of the machine, from /proc.

use std::fs;

/// Resident memory in bytes; zero when the process is gone.
pub fn resident_bytes(pid: u32) -> u64 {
    bytes_in_status(pid, "VmRSS:")
}

/// The part of [`resident_bytes`] that is the process's own: heap, stacks and relocated data. The
/// rest is pages of its program files, which the kernel can drop and other processes share.
pub fn anonymous_bytes(pid: u32) -> u64 {
    bytes_in_status(pid, "RssAnon:")
}

fn bytes_in_status(pid: u32, label: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap_or_default();
    let line = status.lines().find_map(|line| line.strip_prefix(label));
    let kib = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kib.unwrap_or(0) * 1024
}

/// How many descriptors a process holds open.
pub fn open_descriptors(pid: u32) -> usize {
    fs::read_dir(format!("/proc/{pid}/fd")).map_or(0, Iterator::count)
}

/// Lets this process, and those that it starts from now on, hold so many descriptors.
///
/// # Panics
/// When the system does not let it.
pub fn raise_descriptor_limit(descriptors: u64) {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let now = getrlimit(Resource::Nofile);
    if now.current.is_some_and(|current| current < descriptors) {
        let maximum = now.maximum.map(|maximum| maximum.max(descriptors));
        let raised = Rlimit { current: Some(descriptors), maximum };
        setrlimit(Resource::Nofile, raised)
            .unwrap_or_else(|error| panic!("{descriptors} descriptors are needed: {error}"));
    }
}
