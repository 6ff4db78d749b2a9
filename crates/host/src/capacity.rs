//! How much memory and how many open files the system allows this process.

use std::path::Path;

use rustix::process::{Resource, getrlimit};

/// macOS reports no hard limit of open files, but may refuse a soft limit above its `OPEN_MAX`.
const MAX_OPEN_FILES: usize =
    if cfg!(target_os = "macos") { 10_240 } else { Capacity::AMPLE.open_files };

/// The limits from which a node derives its budgets.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Capacity {
    /// The memory of the process, in bytes.
    pub memory_bytes: usize,
    /// The files and sockets that the process may have open.
    pub open_files: usize,
}

impl Capacity {
    /// So much that only the settings bound a node.
    pub const AMPLE: Capacity = Capacity { memory_bytes: 1 << 40, open_files: 1 << 24 };

    /// The memory is the least of the machine's, the limits of the process's cgroups, and `ulimit -d`.
    /// The files are the hard `ulimit -n`, to which a node raises its limit. Blocks.
    /// Without `/proc`, as on macOS, the memory of the machine is unknown and sets no limit.
    pub fn of_this_process() -> Capacity {
        let read = |path: &Path| std::fs::read_to_string(path).ok();
        let size = |number: u64| usize::try_from(number).ok();
        let data = getrlimit(Resource::Data).current.and_then(size);
        let limits = memory_limits(&read).into_iter().chain(data);
        let files = getrlimit(Resource::Nofile).maximum.and_then(size);
        Capacity {
            memory_bytes: limits.fold(Capacity::AMPLE.memory_bytes, usize::min),
            open_files: files.into_iter().fold(MAX_OPEN_FILES, usize::min),
        }
    }
}

/// The machine's memory, and the limits of the process's cgroup and of those above it, in both versions.
fn memory_limits(read: &dyn Fn(&Path) -> Option<String>) -> Vec<usize> {
    let machine = read(Path::new("/proc/meminfo")).and_then(|text| {
        let total = text.lines().find_map(|line| line.strip_prefix("MemTotal:"))?;
        total.split_whitespace().next()?.parse::<usize>().ok()?.checked_mul(1024)
    });
    let mut limits = Vec::from_iter(machine);
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let Some((controllers, group)) =
            line.split_once(':').and_then(|(_, rest)| rest.split_once(':'))
        else {
            continue;
        };
        let (root, files): (_, &[_]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(',').any(|name| name == "memory") {
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        // In version 1, this is the only trace of a parent that the container cannot see, as on ECS.
        let statistics = read(&Path::new(root).join("memory.stat")).unwrap_or_default();
        let inherited =
            statistics.lines().find_map(|line| line.strip_prefix("hierarchical_memory_limit "));
        limits.extend(inherited.and_then(|bytes| bytes.trim().parse::<usize>().ok()));
        // A container may see its own group at the root, whatever its path is.
        for folder in Path::new(group.trim_start_matches('/')).ancestors() {
            let texts =
                files.iter().filter_map(|file| read(&Path::new(root).join(folder).join(file)));
            limits.extend(texts.filter_map(|text| text.trim().parse::<usize>().ok()));
        }
    }
    limits
}

#[cfg(test)]
mod tests {
    use super::*;

    fn least(files: &[(&str, &str)]) -> Option<usize> {
        let read = |path: &Path| {
            let found = files.iter().find(|(name, _)| Path::new(name) == path);
            found.map(|(_, text)| (*text).to_owned())
        };
        memory_limits(&read).into_iter().min()
    }

    #[test]
    fn the_tightest_cgroup_counts_in_both_versions() {
        let machine = ("/proc/meminfo", "MemTotal:       1000 kB\nMemFree: 1 kB\n");
        assert_eq!(least(&[]), None);
        assert_eq!(least(&[machine]), Some(1_024_000));
        let service = [
            machine,
            ("/proc/self/cgroup", "0::/system.slice/millrace.service\n"),
            ("/sys/fs/cgroup/system.slice/millrace.service/memory.max", "max\n"),
            ("/sys/fs/cgroup/system.slice/memory.max", "5000\n"),
        ];
        assert_eq!(least(&service), Some(5_000));
        let container = [
            machine,
            ("/proc/self/cgroup", "5:cpu:/docker/a\n4:memory:/docker/a\n0::/\n"),
            ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "7000\n"),
        ];
        assert_eq!(least(&container), Some(7_000));
        let statistics = "cache 0\nhierarchical_memory_limit 6000\nhierarchical_memsw_limit 1\n";
        let task =
            [container.as_slice(), &[("/sys/fs/cgroup/memory/memory.stat", statistics)]].concat();
        assert_eq!(least(&task), Some(6_000));
    }
}
