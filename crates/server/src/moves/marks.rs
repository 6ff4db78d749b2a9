//! Finds the log directories of this broker that should get no new replicas, for the store and for the controller.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use millrace_config::broker;
use millrace_data_path::node::Node;
use millrace_metadata::{DirectoryMarks, Resource};
use millrace_quorum::ControllerSession;
use millrace_storage::DirectoryState;

/// The store measures the free space about this often.
const INTERVAL: Duration = Duration::from_secs(1);

/// Keeps the marks current.
pub(crate) async fn follow(node: Arc<Node>, session: Arc<ControllerSession>, from_file: String) {
    let mut configs = node.config.subscribe();
    let mut marks = DirectoryMarks::default();
    loop {
        marks = update(&node, &session, &from_file, &marks);
        // Either way, the marks are found again.
        let _ = tokio::time::timeout(INTERVAL, configs.changed()).await;
    }
}

/// Finds the marks, and passes them to the store and to the next heartbeat. `from_file` is the value of
/// `cordoned.log.dirs` at the start.
pub(crate) fn update(
    node: &Node,
    session: &ControllerSession,
    from_file: &str,
    before: &DirectoryMarks,
) -> DirectoryMarks {
    let limit = limit_percent(node);
    let image = node.image();
    let dynamic = image.config(&Resource::broker(node.id), broker::CORDONED_LOG_DIRS.name);
    // The controller sees a dynamic `*` by itself, and so sees its removal at once too. The earlier marks stay
    // meanwhile, so that the rollback of a drain avoids those directories.
    let is_whole = image.is_cordoned_whole(node.id);
    let paths = Vec::from_iter(dynamic.unwrap_or(from_file).split(',').map(str::trim));
    let store = &node.broker().store;
    let directories = store.directories();
    let those = |is_marked: &dyn Fn(&DirectoryState) -> bool| {
        directories.iter().filter(|state| is_marked(state)).map(|state| state.id).collect()
    };
    let marks = DirectoryMarks {
        above_limit: those(&|state| {
            // A mark goes one percentage point later than it comes, so that it does not change with each segment.
            let percent = limit - u8::from(before.above_limit.contains(&state.id));
            state.space.used() > state.space.share(percent)
        }),
        cordoned: if is_whole {
            before.cordoned.clone()
        } else {
            those(&|state| paths.iter().any(|path| *path == "*" || Path::new(path) == state.path))
        },
    };
    store.mark_directories(&marks.cordoned, &marks.above_limit);
    session.report_directory_marks(&marks);
    marks
}

/// `millrace.balancer.disk.percent`.
pub(crate) fn limit_percent(node: &Node) -> u8 {
    let percent: usize = node.config().settings.get(broker::MILLRACE_BALANCER_DISK_PERCENT);
    percent.min(100) as u8
}
