//! The kernel's counters of this process's reads and writes (KIP-551, KIP-1291; `proc_pid_io(5)`).

use std::path::Path;

use millrace_host::Disk;
use millrace_host::disk::OpenMode;

/// The file has seven short lines, and reports no size.
const MAX_FILE_BYTES: usize = 512;

/// The content of `/proc/self/io` at one moment.
#[derive(Default)]
pub struct ProcessIo(String);

impl ProcessIo {
    /// Reads the counters, which waits for no disk. All are 0 if the kernel does not keep them.
    pub fn read(disk: &dyn Disk) -> ProcessIo {
        let mut text = [0; MAX_FILE_BYTES];
        let file = disk.open(Path::new("/proc/self/io"), OpenMode::Read);
        let length = file.and_then(|file| file.read_at(&mut text, 0)).unwrap_or(0);
        ProcessIo(String::from_utf8_lossy(&text[..length]).into_owned())
    }

    /// The counter that the kernel calls `name`.
    pub(super) fn get(&self, name: &str) -> u64 {
        let value = self.0.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        value.and_then(|text| text.parse().ok()).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_found_by_its_whole_name() {
        let io = ProcessIo("cancelled_write_bytes: 1\nwrite_bytes: 4096\n".to_owned());
        assert_eq!([io.get("write_bytes"), io.get("write"), io.get("rchar")], [4096, 0, 0]);
    }
}
