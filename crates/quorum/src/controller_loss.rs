//! Says in this node's log when no majority of the controllers answers, and when one does again.

use std::time::Duration;

use millrace_model::limits::CONTROLLER_LOST_AFTER;

use crate::hello;
use crate::member::Member;

/// How often a node without a controller looks for one.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);

/// Reports when this node has no active controller. Runs until openraft stops.
pub(crate) async fn report(Member { peers, mut status, .. }: Member) {
    let mut is_lost = false;
    loop {
        let since = peers.liveness.time_since_majority();
        if since < CONTROLLER_LOST_AFTER && is_lost {
            tracing::info!("a majority of the controllers answers again");
            is_lost = false;
        } else if since >= CONTROLLER_LOST_AFTER && !is_lost {
            let silent = hello::unreachable(&peers, peers.other_voters()).await;
            tracing::warn!(
                silent = ?silent.iter().map(|node| node.get()).collect::<Vec<_>>(),
                seconds = since.as_secs(),
                "no majority of the controllers answers: until one does, no topic or setting can \
                 change and no partition gets a new leader"
            );
            is_lost = true;
        }
        let pause = CONTROLLER_LOST_AFTER.saturating_sub(since).max(CHECK_INTERVAL);
        let stopped = status.wait_for(|status| status.stopped.is_some());
        if tokio::time::timeout(pause, stopped).await.is_ok() {
            return;
        }
    }
}
