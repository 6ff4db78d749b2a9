//! Metrics of the log directories, of compaction and of the search for damage.

use millrace_storage::{DirectoryHealth, DirectoryState, StoreMetrics};

use crate::node::Node;
use crate::telemetry::metrics::Page;

pub(super) fn write(node: &Node, store: &StoreMetrics, page: &mut Page) {
    let StoreMetrics { total, scrubbed, cleaner, .. } = store;
    page.set("log_bytes", total.bytes);
    page.set("log_segments", total.segments);
    page.set("producer_ids", total.producers);
    page.set("damaged_replicas", scrubbed.damaged_logs);
    page.set("scrubbed_bytes", scrubbed.bytes);
    page.set("scrub_passes", scrubbed.passes);
    page.set("damages_found", scrubbed.damages);
    if let Some(at) = cleaner.searched_at {
        page.set("cleaner_last_search_age_seconds", (node.host.clock.now() - at).as_secs());
        page.set("cleaner_max_dirty_ratio", cleaner.max_dirty_ratio);
        page.set("cleaner_last_duration_seconds", cleaner.last_duration.as_secs_f64());
        page.set("cleaner_last_buffer_ratio", cleaner.last_buffer_ratio);
        page.set("uncleanable_replicas", cleaner.uncleanable);
    }
    for directory in store.directories.iter().filter(|of| of.total_bytes > 0) {
        let path = directory.path.display();
        page.add("log_directory_size_bytes", &[&path], directory.total_bytes);
        page.add("log_directory_free_bytes", &[&path], directory.free_bytes);
        page.histogram("log_sync_seconds", &[&path], &directory.sync_waits);
    }
    let directories = node.broker.get().map(|broker| broker.store.directories());
    write_health(&directories.unwrap_or_default(), page);
}

fn write_health(directories: &[DirectoryState], page: &mut Page) {
    let count = |health| directories.iter().filter(|of| of.health == health).count();
    let least_free = directories.iter().map(|of| of.free_bytes).min();
    page.set("log_directory_least_free_bytes", least_free.unwrap_or(0));
    page.set("log_directories_full", count(DirectoryHealth::LowSpace));
    page.set("log_directories_slow", count(DirectoryHealth::SlowSync));
    page.set("log_directories_offline", directories.iter().filter_map(|of| of.offline()).count());
    for of in directories {
        page.add("log_directory_offline", &[&of.path.display()], u8::from(of.offline().is_some()));
    }
}
