//! Tells a person on standard error what a command is waiting for.

use std::time::Duration;

use millrace_client::ClusterClient;
use tokio::time::Instant;

use crate::address;

/// How long a command may wait without a word.
const SILENCE: Duration = Duration::from_secs(2);

/// How often it is checked whether a command waits.
const INTERVAL: Duration = Duration::from_millis(250);

/// Says once for each long wait what the client is waiting for. Runs until it is dropped.
pub async fn tell_long_waits(cluster: ClusterClient) {
    let mut last_long: Option<Instant> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let wait = cluster.longest_wait();
        let Some(wait) = wait.filter(|wait| wait.since.elapsed() >= SILENCE) else {
            continue;
        };
        // A call that fails and the next try are two waits of the client, and one for a person.
        if last_long.is_none_or(|last| last.elapsed() > 2 * SILENCE) {
            let doing = address::explained(wait.doing);
            eprintln!("WARN: after {} seconds still {doing}", SILENCE.as_secs());
        }
        last_long = Some(Instant::now());
    }
}
