//! Spreads a checkpoint over many commits. This module reads and writes nothing.
//!
//! Syncing 1,000 segments at once takes a third of a second on a disk with 3,000 IOPS, and commits would wait behind
//! that. So the checkpoint advances with the commits, and is complete when they have filled half of the next file.

/// A step syncs at least this many segments, because they share one commit of the file system's own journal.
const LEAST_LOGS_IN_A_STEP: usize = 8;

/// How far the checkpoint of the full file has come.
#[derive(Default)]
pub(super) struct Pace {
    /// The number of logs that the file had when it became full.
    logs: usize,
    /// The number of those whose segments are not synced yet.
    pub(super) remaining_logs: usize,
    /// The bytes that commits have made durable since then. Those that bypass the journal count too, since commits
    /// that are too large for the rest of the current file wait for this checkpoint.
    pub(super) committed_bytes: u64,
}

impl Pace {
    pub(super) fn begin(logs: usize) -> Pace {
        Pace { logs, remaining_logs: logs, committed_bytes: 0 }
    }

    /// The number of logs to sync now, in a journal whose files have `file_bytes` each.
    pub(super) fn due_logs(&self, file_bytes: u64) -> usize {
        let whole_bytes = file_bytes.div_ceil(2).max(1);
        let bytes_to_go = whole_bytes.saturating_sub(self.committed_bytes);
        let may_remain = (self.logs as u64 * bytes_to_go).div_ceil(whole_bytes) as usize;
        let due = self.remaining_logs.saturating_sub(may_remain);
        if due >= LEAST_LOGS_IN_A_STEP.min(self.remaining_logs) { due } else { 0 }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The steps of a checkpoint, while commits of this size fill half of a file of 2,000 bytes.
    fn steps(logs: usize, commit_bytes: u64) -> Vec<usize> {
        let mut pace = Pace::begin(logs);
        let mut steps = Vec::new();
        while pace.committed_bytes < 1000 {
            pace.committed_bytes += commit_bytes;
            let due = pace.due_logs(2000);
            pace.remaining_logs -= due;
            steps.extend((due > 0).then_some(due));
        }
        steps
    }

    #[test]
    fn a_checkpoint_keeps_up_with_the_commits_in_even_steps() {
        assert_eq!(steps(1000, 1), [8; 125]);
        assert_eq!(steps(1000, 300), [300, 300, 300, 100]);
        assert_eq!(steps(12, 1), [8, 4]);
        assert_eq!(steps(1, 1), [1]);
        assert_eq!(steps(0, 1), [0; 0]);
    }

    #[test]
    fn nothing_is_due_in_a_directory_without_a_journal() {
        assert_eq!(Pace::default().due_logs(0), 0);
    }
}
