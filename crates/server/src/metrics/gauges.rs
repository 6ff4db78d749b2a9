//! Metrics that are computed at each scrape. A new gauge is one more row.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use millrace_metadata::{Image, Partition};
use millrace_model::{BrokerId, PartitionId};
use millrace_storage::{DirectoryHealth, DirectoryState, ScrubStats};

use super::{Counter, Gauge, MetricRegistry, ProcessIo};

/// A node at one moment.
pub struct Snapshot {
    /// Its `node.id`.
    pub node: BrokerId,
    /// The newest metadata it has applied.
    pub image: Arc<Image>,
    /// Brokers that do not answer, though no controller has fenced them.
    pub unreachable: BTreeSet<BrokerId>,
    /// The time since its last contact with a controller that has a majority.
    pub since_controller: Duration,
    /// Whether it is the active controller.
    pub is_active_controller: bool,
    /// Bytes of requests in memory.
    pub request_bytes: usize,
    /// Bytes of records in memory for answers.
    pub records_bytes: usize,
    /// Its log directories; none on a node that is only a controller.
    pub directories: Vec<DirectoryState>,
    /// The results of the search for damaged batches.
    pub scrubbed: ScrubStats,
    /// Actions that its authorizer denied.
    pub denials: u64,
    /// Questions that the policy service did not answer.
    pub policy_failures: u64,
    /// The reads and writes of its process.
    pub io: ProcessIo,
}

/// Name, meaning, value.
type Row = (&'static str, &'static str, fn(&Snapshot) -> u64);

const GAUGES: &[Row] = &[
    ("millrace_replicas", "Replicas on this broker", |now| size(now.hosted())),
    ("millrace_led_partitions", "Partitions this broker leads", |now| size(now.led())),
    (
        "millrace_under_replicated_partitions",
        "Partitions this broker leads whose ISR lacks a replica",
        |now| size(now.led().filter(|(_, of)| now.in_sync(of) < of.replicas.len())),
    ),
    (
        "millrace_under_min_isr_partitions",
        "Partitions this broker leads whose ISR is below min.insync.replicas",
        |now| size(now.led().filter(|(id, of)| now.in_sync(of) < now.min_insync(*id, of))),
    ),
    (
        "millrace_offline_partitions",
        "Partitions of the cluster without a leader",
        Snapshot::offline_partitions,
    ),
    ("millrace_topics", "Topics of the cluster", |now| now.image.topic_count() as u64),
    ("millrace_active_brokers", "Brokers of the cluster that are not fenced", |now| {
        size(now.image.brokers().filter(|of| !of.fenced && !now.unreachable.contains(&of.id)))
    }),
    ("millrace_fenced_brokers", "Brokers of the cluster that are fenced", |now| {
        size(now.image.brokers().filter(|broker| broker.fenced))
    }),
    ("millrace_active_controller", "1 on the active controller, else 0", |now| {
        u64::from(now.is_active_controller)
    }),
    (
        "millrace_controller_silence_seconds",
        "Seconds since this node's last contact with a controller that has a majority",
        |now| now.since_controller.as_secs(),
    ),
    ("millrace_image_version", "The newest metadata this node has applied", |now| {
        now.image.version().get()
    }),
    ("millrace_request_memory_bytes", "Bytes of requests being received or answered", |now| {
        now.request_bytes as u64
    }),
    (
        "millrace_fetch_memory_bytes",
        "Bytes of records in memory for answers that clients have not taken yet",
        |now| now.records_bytes as u64,
    ),
    (
        "millrace_log_directory_least_free_bytes",
        "Bytes free in the log directory with the least room",
        |now| now.directories.iter().map(|of| of.free_bytes).min().unwrap_or(0),
    ),
    (
        "millrace_log_directories_full",
        "Log directories that are short of space, so that producers are refused",
        |now| size(now.directories.iter().filter(|of| of.health == DirectoryHealth::LowSpace)),
    ),
    (
        "millrace_log_directories_slow",
        "Log directories with slow syncs, so that other brokers lead in their place",
        |now| size(now.directories.iter().filter(|of| of.health == DirectoryHealth::SlowSync)),
    ),
    ("millrace_log_directories_offline", "Log directories that have failed", |now| {
        size(now.directories.iter().filter(|of| of.offline().is_some()))
    }),
    ("millrace_damaged_replicas", "Replicas with batches that are damaged on the disk", |now| {
        now.scrubbed.damaged_logs
    }),
];

/// Values that only grow while the node runs.
const COUNTERS: &[Row] = &[
    ("millrace_scrubbed_bytes", "Bytes of closed segments read to find damage", |now| {
        now.scrubbed.bytes
    }),
    ("millrace_scrub_passes", "How often all closed segments were searched for damage", |now| {
        now.scrubbed.passes
    }),
    ("millrace_damages_found", "How often damage was found on the disks", |now| {
        now.scrubbed.damages
    }),
    ("millrace_authorization_denials", "Actions that the authorizer denied", |now| now.denials),
    ("millrace_policy_failures", "Questions that the policy service did not answer", |now| {
        now.policy_failures
    }),
    ("millrace_disk_read_bytes", "Bytes that the process read from disks", |now| {
        now.io.get("read_bytes")
    }),
    ("millrace_disk_written_bytes", "Bytes that the process sent to disks", |now| {
        now.io.get("write_bytes")
    }),
    ("millrace_disk_cancelled_bytes", "Written bytes deleted before they reached a disk", |now| {
        now.io.get("cancelled_write_bytes")
    }),
    ("millrace_io_read_bytes", "Bytes of read calls, also from the page cache", |now| {
        now.io.get("rchar")
    }),
    ("millrace_io_written_bytes", "Bytes of write calls", |now| now.io.get("wchar")),
    ("millrace_io_reads", "Read calls of the process", |now| now.io.get("syscr")),
    ("millrace_io_writes", "Write calls of the process", |now| now.io.get("syscw")),
];

fn size(items: impl Iterator) -> u64 {
    items.count() as u64
}

impl Snapshot {
    fn hosted(&self) -> impl Iterator<Item = (PartitionId, &Arc<Partition>)> {
        self.image.hosted_by(self.node)
    }

    fn led(&self) -> impl Iterator<Item = (PartitionId, &Arc<Partition>)> {
        self.hosted().filter(|(_, partition)| partition.leader == Some(self.node))
    }

    fn in_sync(&self, partition: &Partition) -> usize {
        partition.isr.iter().filter(|id| !self.unreachable.contains(id)).count()
    }

    fn min_insync(&self, id: PartitionId, partition: &Partition) -> usize {
        let topic = self.image.topic(id.topic);
        topic.map_or(0, |topic| self.image.min_insync(&topic.name, partition))
    }

    fn offline_partitions(&self) -> u64 {
        let leaderless = size(self.image.leaderless());
        if self.unreachable.is_empty() {
            return leaderless;
        }
        let leaders = self.image.partitions().filter_map(|(_, partition)| partition.leader);
        leaderless + size(leaders.filter(|id| self.unreachable.contains(id)))
    }
}

/// The tables above as metrics.
pub(super) struct Gauges {
    gauges: Vec<(Gauge, &'static Row)>,
    counters: Vec<(Counter, &'static Row)>,
}

impl Gauges {
    pub(super) fn register(registry: &mut MetricRegistry) -> Gauges {
        let gauges = GAUGES.iter().map(|row| (registry.add(row.0, row.1), row)).collect();
        let counters = COUNTERS.iter().map(|row| (registry.add(row.0, row.1), row)).collect();
        Gauges { gauges, counters }
    }

    pub(super) fn set(&self, now: &Snapshot) {
        for (gauge, (_, _, value)) in &self.gauges {
            gauge.set(i64::try_from(value(now)).unwrap_or(i64::MAX));
        }
        for (counter, (_, _, value)) in &self.counters {
            // Two requests for metrics at once must not count anything twice.
            counter.inner().fetch_max(value(now), Ordering::Relaxed);
        }
    }
}
