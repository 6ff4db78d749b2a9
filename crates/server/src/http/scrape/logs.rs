//! Metrics of the log directories, of compaction and of the search for damage.

use millrace_model::sickness::{SlowPart, Slowness};
use millrace_storage::{DirectoryHealth, DirectoryState, StoreMetrics};

use millrace_data_path::node::Node;
use millrace_data_path::node::slow_state::SlowState;
use millrace_data_path::telemetry::metrics::{Page, catalog};

pub(super) fn write(node: &Node, store: &StoreMetrics, page: &mut Page) {
    let StoreMetrics { total, scrubbed, cleaner, .. } = store;
    page.set(catalog::LOG_BYTES, total.bytes);
    page.set(catalog::LOG_SEGMENTS, total.segments);
    page.set(catalog::PRODUCER_IDS, total.producers);
    page.set(catalog::DAMAGED_REPLICAS, node.broker().damaged_replicas(scrubbed));
    page.set(catalog::SCRUBBED_BYTES, scrubbed.bytes);
    page.set(catalog::SCRUB_PASSES, scrubbed.passes);
    page.set(catalog::DAMAGES_FOUND, scrubbed.damages);
    if let Some(at) = cleaner.searched_at {
        page.set(catalog::CLEANER_LAST_SEARCH_AGE_SECONDS, (node.host.clock.now() - at).as_secs());
        page.set(catalog::CLEANER_MAX_DIRTY_RATIO, cleaner.max_dirty_ratio);
        page.set(catalog::CLEANER_LAST_DURATION_SECONDS, cleaner.last_duration.as_secs_f64());
        page.set(catalog::CLEANER_LAST_BUFFER_RATIO, cleaner.last_buffer_ratio);
        page.set(catalog::UNCLEANABLE_REPLICAS, cleaner.uncleanable);
    }
    for directory in store.directories.iter().filter(|directory| directory.total_bytes > 0) {
        let path = directory.path.display();
        page.add(catalog::LOG_DIRECTORY_SIZE_BYTES, &[&path], directory.total_bytes);
        page.add(catalog::LOG_DIRECTORY_FREE_BYTES, &[&path], directory.free_bytes);
        page.histogram(catalog::LOG_SYNC_SECONDS, &[&path], &directory.sync_waits);
    }
    let directories = node.broker.get().map(|broker| broker.store.directories());
    let directories = directories.unwrap_or_default();
    write_health(&directories, page);
    write_slowness(&SlowState::of(node), &directories, page);
}

fn write_slowness(slow: &SlowState, directories: &[DirectoryState], page: &mut Page) {
    let count = directories.iter().filter(|directory| slow.has_slow_disk(directory)).count();
    page.set(catalog::LOG_DIRECTORIES_SLOW, count);
    for (part, name) in [(SlowPart::Disk, "disk"), (SlowPart::Network, "network")] {
        let evidence = slow.verdict.slowness.filter(|slowness| slowness.part == part);
        let times = evidence.map(|Slowness { time, usual, .. }| (time, usual));
        let (time, usual) = times.unwrap_or_default();
        page.add(catalog::SLOWNESS_SECONDS, &[&name], time.as_secs_f64());
        page.add(catalog::SLOWNESS_USUAL_SECONDS, &[&name], usual.as_secs_f64());
    }
}

fn write_health(directories: &[DirectoryState], page: &mut Page) {
    let count = |health| directories.iter().filter(|directory| directory.health == health).count();
    let least_free = directories.iter().map(|directory| directory.space.free).min();
    page.set(catalog::LOG_DIRECTORY_LEAST_FREE_BYTES, least_free.unwrap_or(0));
    page.set(catalog::LOG_DIRECTORIES_FULL, count(DirectoryHealth::LowSpace));
    page.set(
        catalog::LOG_DIRECTORIES_OFFLINE,
        directories.iter().filter_map(|directory| directory.offline()).count(),
    );
    for directory in directories {
        page.add(
            catalog::LOG_DIRECTORY_OFFLINE,
            &[&directory.path.display()],
            u8::from(directory.offline().is_some()),
        );
    }
}
