//! Logs the progress of a start after a crash.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use millrace_host::{Clock, Host, Mutex};
use tokio::time::Instant;

/// Time between two messages.
const INTERVAL: Duration = Duration::from_secs(2);

/// The progress of one directory.
pub(crate) struct RecoveryProgress {
    clock: Clock,
    directory: PathBuf,
    logs: usize,
    logs_done: AtomicUsize,
    /// Bytes to scan as measured before; 0 after a clean shutdown.
    bytes: AtomicU64,
    bytes_done: AtomicU64,
    told: Mutex<Instant>,
}

impl RecoveryProgress {
    pub(crate) fn new(host: &Host, directory: &Path, logs: usize) -> Arc<RecoveryProgress> {
        Arc::new(RecoveryProgress {
            clock: host.clock.clone(),
            directory: directory.to_owned(),
            logs,
            logs_done: AtomicUsize::new(0),
            bytes: AtomicU64::new(0),
            bytes_done: AtomicU64::new(0),
            told: Mutex::new(host.clock.now()),
        })
    }

    /// Begins a scan of `bytes` bytes.
    pub(crate) fn begin(&self, bytes: u64) {
        self.bytes.store(bytes, Ordering::Relaxed);
        tracing::info!(
            directory = %self.directory.display(), logs = self.logs, bytes,
            "loading logs after an unclean stop"
        );
    }

    /// Counts scanned bytes.
    pub(crate) fn read(&self, bytes: u64) {
        self.bytes_done.fetch_add(bytes, Ordering::Relaxed);
        self.log_progress_if_due();
    }

    /// Counts a log that was opened or failed to open.
    pub(crate) fn log_done(&self) {
        let done = self.logs_done.fetch_add(1, Ordering::Relaxed) + 1;
        if done == self.logs && self.bytes.load(Ordering::Relaxed) > 0 {
            self.tell()
        } else {
            self.log_progress_if_due()
        }
    }

    /// The remaining logs and bytes.
    fn remaining(&self) -> (usize, u64) {
        let logs = self.logs - self.logs_done.load(Ordering::Relaxed).min(self.logs);
        let bytes = self.bytes.load(Ordering::Relaxed);
        let done = self.bytes_done.load(Ordering::Relaxed);
        (logs, bytes.saturating_sub(done))
    }

    fn log_progress_if_due(&self) {
        let now = self.clock.now();
        let mut told = self.told.lock();
        if now < *told + INTERVAL {
            return;
        }
        *told = now;
        drop(told);
        self.tell();
    }

    fn tell(&self) {
        let (remaining_logs, remaining_bytes) = self.remaining();
        tracing::info!(
            directory = %self.directory.display(), remaining_logs, remaining_bytes,
            logs = self.logs, bytes = self.bytes.load(Ordering::Relaxed), "loading logs"
        );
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
        progress.begin(1_000);
        assert_eq!(progress.remaining(), (2, 1_000));
        progress.read(300);
        progress.log_done();
        assert_eq!(progress.remaining(), (1, 700));
        // A segment may be longer than it was when it was measured.
        progress.read(900);
        progress.log_done();
        assert_eq!(progress.remaining(), (0, 0));
    }
}
