//! What a node tells `millrace doctor` about itself. It waits for no disk and no other node.

use millrace_protocol::TaggedFields;
use millrace_protocol::report::{self, DirectoryReport, FencingReport, NodeReport};
use millrace_storage::{DirectoryHealth, Store};

use crate::node::Node;

/// The tagged fields with all that this node reports.
pub fn fields(node: &Node) -> TaggedFields {
    let mut fields = report::answer(&of_itself(node));
    let counts = node.metrics.fencings.lock().counts(node.host.clock.now());
    let fencings = counts.into_iter().map(|(id, count)| FencingReport { broker: id.get(), count });
    report::add_fencings(&mut fields, fencings.collect());
    fields
}

fn of_itself(node: &Node) -> NodeReport {
    let store = node.broker.get().map(|broker| &broker.store);
    let damaged = node.broker.get().map(|broker| broker.damaged_replicas(&broker.store.scrubbed()));
    NodeReport {
        wall_ms: node.host.clock.wall().get(),
        lacks_controller: !node.quorum.has_controller(),
        topic_count: capped(node.image().topic_count()),
        damaged_replicas: damaged.map_or(0, capped),
        directories: store.map(directories).unwrap_or_default(),
        certificates: node.tls.certificates(),
    }
}

fn directories(store: &Store) -> Vec<DirectoryReport> {
    let reports = store.directories().into_iter().map(|directory| DirectoryReport {
        path: directory.path.display().to_string(),
        failure: directory.offline().cloned(),
        is_full: directory.health == DirectoryHealth::LowSpace,
        is_slow: directory.health == DirectoryHealth::SlowSync,
        sync_ms: store.median_sync_wait(directory.id).map_or(0, |wait| capped(wait.as_millis())),
    });
    reports.collect()
}

fn capped(number: impl TryInto<u32>) -> u32 {
    number.try_into().unwrap_or(u32::MAX)
}
