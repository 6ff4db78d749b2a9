//! How long `millrace dev` waits, and how often it looks.

use std::time::Duration;

/// How long a broker may take until it serves clients, on a busy machine.
pub const START_LIMIT: Duration = Duration::from_secs(30);

/// How long a broker may take to hand over and end, before it is killed.
pub const STOP_LIMIT: Duration = Duration::from_secs(20);

/// How long replicas may take to catch up and leaders to move. A throttled move can take for ever.
pub const SETTLE_LIMIT: Duration = Duration::from_secs(20);

/// How long one request to a broker may take. A paused broker accepts connections and never answers.
pub const CALL_LIMIT: Duration = Duration::from_secs(2);

/// How long a lock may be held by a process that only looks at it, or that was just killed.
pub const LOCK_LIMIT: Duration = Duration::from_secs(1);

/// How often the supervisor looks at its brokers and for requests, all day long.
pub const WATCH_INTERVAL: Duration = Duration::from_millis(100);

/// How often a command looks whether what it waits for has happened.
pub const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Waits until `is_done`, and returns whether that came within `limit`.
pub async fn wait_until(limit: Duration, mut is_done: impl FnMut() -> bool) -> bool {
    let waiting = async {
        while !is_done() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    tokio::time::timeout(limit, waiting).await.is_ok()
}
