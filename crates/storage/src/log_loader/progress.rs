//! Logs the progress of a start after a crash.

use std::path::{Path, PathBuf};
use std::time::Duration;

use millrace_host::{Clock, Host, Mutex};
use tokio::time::Instant;

/// Time between two log lines about the progress.
const INTERVAL: Duration = Duration::from_secs(2);

/// The progress of one directory.
pub(crate) struct RecoveryProgress {
    clock: Clock,
    directory: PathBuf,
    logs: usize,
    counts: Mutex<Counts>,
}

struct Counts {
    remaining_logs: usize,
    /// Bytes to scan as measured before; 0 after a clean shutdown.
    bytes: u64,
    remaining_bytes: u64,
    logged_at: Instant,
}

impl RecoveryProgress {
    pub(crate) fn new(host: &Host, directory: &Path, logs: usize) -> RecoveryProgress {
        let clock = host.clock.clone();
        let logged_at = host.clock.now();
        let counts = Counts { remaining_logs: logs, bytes: 0, remaining_bytes: 0, logged_at };
        RecoveryProgress {
            clock,
            directory: directory.to_owned(),
            logs,
            counts: Mutex::new(counts),
        }
    }

    /// Begins a scan of `bytes` bytes.
    pub(crate) fn begin(&self, bytes: u64) {
        let mut counts = self.counts.lock();
        counts.bytes = bytes;
        counts.remaining_bytes = bytes;
        tracing::info!(
            directory = %self.directory.display(), logs = self.logs, bytes,
            "loading logs after an unclean stop"
        );
    }

    /// Counts logs that were opened or failed to open, and scanned bytes.
    pub(crate) fn advance(&self, logs: usize, scanned_bytes: u64) {
        let mut counts = self.counts.lock();
        let now = self.clock.now();
        counts.remaining_logs = counts.remaining_logs.saturating_sub(logs);
        counts.remaining_bytes = counts.remaining_bytes.saturating_sub(scanned_bytes);
        let Counts { remaining_logs, bytes, remaining_bytes, logged_at } = *counts;
        if (remaining_logs == 0 && bytes > 0) || now >= logged_at + INTERVAL {
            counts.logged_at = now;
            let directory = self.directory.display();
            let logs = self.logs;
            tracing::info!(%directory, remaining_logs, remaining_bytes, logs, bytes, "loading logs");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use millrace_host::Tasks;

    #[tokio::test]
    async fn progress_counts_remaining_logs_and_bytes() {
        let tasks = Tasks::on(tokio::runtime::Handle::current());
        let host = Host::real(tasks.clone(), tasks);
        let progress = RecoveryProgress::new(&host, Path::new("/data"), 2);
        let remaining = || {
            let counts = progress.counts.lock();
            (counts.remaining_logs, counts.remaining_bytes)
        };
        progress.begin(1_000);
        assert_eq!(remaining(), (2, 1_000));
        progress.advance(0, 300);
        progress.advance(1, 0);
        assert_eq!(remaining(), (1, 700));
        // A segment may be longer than it was when it was measured.
        progress.advance(0, 900);
        progress.advance(1, 0);
        assert_eq!(remaining(), (0, 0));
    }
}
