//! How far the moves are: a bar on a terminal, and a line now and then in a log.

use std::io::{IsTerminal, Write, stderr};
use std::time::{Duration, Instant};

use indicatif::HumanBytes;
use millrace_client::ClusterClient;
use millrace_command_support::moves::layout::Move;
use millrace_command_support::progress::Progress;
use millrace_model::set_of;

/// How often the brokers are asked for the sizes of the new replicas.
const MEASURE_INTERVAL: Duration = Duration::from_secs(1);

/// How often a line is written where there is no bar.
const LINE_INTERVAL: Duration = Duration::from_secs(10);

/// Counts partitions and copied bytes.
pub struct Meter {
    bar: Progress,
    partitions: usize,
    bytes: u64,
    moved_partitions: usize,
    moved_bytes: u64,
    measure_at: Instant,
    line_at: Instant,
    obstacle: Option<String>,
}

impl Meter {
    /// A meter of all `moves`.
    pub fn of(moves: &[Move]) -> Meter {
        let bytes = moves.iter().map(Move::copied_bytes).sum();
        let soon = Instant::now() + MEASURE_INTERVAL;
        Meter {
            bar: Progress::bytes("copied", Some(bytes)),
            partitions: moves.len(),
            bytes,
            moved_partitions: 0,
            moved_bytes: 0,
            measure_at: soon,
            line_at: soon,
            obstacle: None,
        }
    }

    /// Counts a move that has ended.
    pub fn count(&mut self, ended: &Move) {
        self.moved_partitions += 1;
        self.moved_bytes += ended.copied_bytes();
    }

    /// Shows the progress, with what the `running` moves have copied so far, and a new obstacle.
    pub async fn show(
        &mut self,
        cluster: &ClusterClient,
        running: &[&Move],
        obstacle: Option<String>,
    ) {
        let now = Instant::now();
        if now < self.measure_at {
            return;
        }
        self.measure_at = now + MEASURE_INTERVAL;
        if let Some(new) = obstacle.as_ref().filter(|_| obstacle != self.obstacle) {
            self.say(&format!("Waiting: {new}."));
        }
        self.obstacle = obstacle;
        let copied = self.moved_bytes + copied_so_far(cluster, running).await;
        self.bar.set(copied);
        // Empty partitions copy no bytes.
        self.bar.set_label(format!("moved {}/{}, copied", self.moved_partitions, self.partitions));
        if now >= self.line_at && !stderr().is_terminal() {
            self.line_at = now + LINE_INTERVAL;
            let moved = self.moved_partitions;
            let partitions = self.partitions;
            let copied = HumanBytes(copied);
            let bytes = HumanBytes(self.bytes);
            self.say(&format!("Moved {moved} of {partitions} partitions, {copied} of {bytes}."));
        }
    }

    fn say(&self, line: &str) {
        // A closed pipe must not end the command while its throttle is set.
        let _ = self.bar.suspend(|| writeln!(stderr(), "{line}"));
    }
}

/// The bytes that the `running` moves have copied. A broker that does not answer counts as 0.
async fn copied_so_far(cluster: &ClusterClient, running: &[&Move]) -> u64 {
    let mut copied = 0;
    let running = Vec::from_iter(running.iter().copied().filter(|planned| planned.bytes > 0));
    let partitions = Vec::from_iter(running.iter().map(|planned| &planned.partition));
    for id in set_of(running.iter().flat_map(|planned| planned.added())) {
        let dirs = cluster.describe_logs(id, &partitions).await.unwrap_or_default();
        for planned in running.iter().filter(|planned| !planned.from.contains(&id)) {
            let log = dirs.iter().find_map(|dir| dir.replicas.get(&planned.partition));
            copied += log.map_or(0, |log| log.size_bytes.unsigned_abs().min(planned.bytes));
        }
    }
    copied
}
