//! Metrics of the process: its threads, its memory, and the kernel's counters (KIP-551, KIP-1291).

use std::path::Path;

use millrace_host::Host;
use millrace_host::disk::OpenMode;

use millrace_data_path::node::Node;
use millrace_data_path::telemetry::metrics::Page;
use millrace_data_path::telemetry::metrics::catalog::{self, Metric};

/// How much is read of a file of `/proc`, which reports no size. The needed lines come within these
/// bytes.
const MAX_FILE_BYTES: usize = 4096;

/// Linux's `USER_HZ`.
const TICKS_PER_SECOND: f64 = 100.0;

/// Metrics, and their names in `proc_pid_io(5)`.
const IO_COUNTERS: [(Metric<0>, &str); 7] = [
    (catalog::DISK_READ_BYTES, "read_bytes"),
    (catalog::DISK_WRITTEN_BYTES, "write_bytes"),
    (catalog::DISK_CANCELLED_BYTES, "cancelled_write_bytes"),
    (catalog::IO_READ_BYTES, "rchar"),
    (catalog::IO_WRITTEN_BYTES, "wchar"),
    (catalog::IO_READS, "syscr"),
    (catalog::IO_WRITES, "syscw"),
];

pub(super) fn write(node: &Node, page: &mut Page) {
    page.add(catalog::NODE_INFO, &[&node.cluster_id, &node.id, &env!("CARGO_PKG_VERSION")], 1);
    let Host { tasks, control, metadata, reconciler, service, .. } = &node.host;
    let pools = [
        ("data", tasks),
        ("control", control),
        ("metadata", metadata),
        ("reconciler", reconciler),
        ("service", service),
    ];
    for (pool, tasks) in pools {
        page.add(catalog::THREADS, &[&pool], tasks.threads());
        page.add(catalog::THREAD_BUSY_SECONDS, &[&pool], tasks.busy_time().as_secs_f64());
        if let Some(block) = tasks.longest_block() {
            page.add(catalog::THREAD_LONGEST_BLOCK_SECONDS, &[&pool], block.as_secs_f64());
        }
    }
    page.set(catalog::REQUEST_MEMORY_BYTES, node.budgets.requests.used());
    page.set(catalog::REQUEST_MEMORY_FREE_BYTES, node.budgets.requests.free());
    page.set(catalog::FETCH_MEMORY_BYTES, node.budgets.records.used());
    for (name, budget) in node.budgets.of_memory() {
        page.add(catalog::BUDGET_USED_BYTES, &[&name], budget.used());
        page.add(catalog::BUDGET_LIMIT_BYTES, &[&name], budget.limit());
    }
    for (name, budget) in
        [("producers", &node.budgets.producers), ("transactions", &node.budgets.transactions)]
    {
        page.add(catalog::BUDGET_EXPIRED_EARLY, &[&name], budget.expired_early());
    }
    for (name, budget) in node.budgets.of_files() {
        page.add(catalog::BUDGET_USED_FILES, &[&name], budget.used());
        page.add(catalog::BUDGET_LIMIT_FILES, &[&name], budget.limit());
    }
    page.set(catalog::AUTHORIZATION_DENIALS, node.authorizer.denials());
    page.set(catalog::POLICY_FAILURES, node.authorizer.policy_failures());
    page.set(catalog::CPU_SECONDS, cpu_ticks(&read(node, "/proc/self/stat")) / TICKS_PER_SECOND);
    page.set(
        catalog::RESIDENT_MEMORY_BYTES,
        field(&read(node, "/proc/self/status"), "VmRSS") << 10,
    );
    let io = read(node, "/proc/self/io");
    for (metric, in_kernel) in IO_COUNTERS {
        page.set(metric, field(&io, in_kernel));
    }
}

/// The text of a file of `/proc`; empty if the kernel lacks the file, so that its values are 0.
fn read(node: &Node, path: &str) -> String {
    let mut text = [0; MAX_FILE_BYTES];
    let file = node.host.disk.open(Path::new(path), OpenMode::Read);
    let length = file.and_then(|file| file.read_at(&mut text, 0)).unwrap_or(0);
    String::from_utf8_lossy(&text[..length]).into_owned()
}

fn field(text: &str, name: &str) -> u64 {
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.and_then(|text| text.split_whitespace().next()?.parse().ok()).unwrap_or(0)
}

/// `utime` and `stime` of `proc_pid_stat(5)`.
fn cpu_ticks(stat: &str) -> f64 {
    let after_name = stat.rsplit(')').next().unwrap_or_default();
    let times = after_name.split_whitespace().skip(11).take(2);
    times.filter_map(|ticks| ticks.parse::<u64>().ok()).sum::<u64>() as f64
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_kernels_counters_are_found() {
        let text = "cancelled_write_bytes: 1\nwrite_bytes: 4096\nVmRSS:\t  12 kB\n";
        assert_eq!(["write_bytes", "write", "VmRSS"].map(|name| field(text, name)), [4096, 0, 12]);
        assert_eq!(cpu_ticks("7 (a) b) S 1 7 7 0 -1 4194304 90 0 0 0 30 12 5 5 20"), 42.0);
    }
}
