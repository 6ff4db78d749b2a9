//! Asks for checkpoints by bytes of log, and purges the log that checkpoints have made needless.
//!
//! openraft counts only entries, and one entry may create 10,000 topics. With bytes, a start replays at
//! most about as many as its checkpoint has, and all checkpoints stay in proportion to the log.
//!
//! The log behind the second newest checkpoint always stays, in case the newest is damaged.
//!
//! A node that was formatted with users gets its first checkpoint at once. Other nodes may log in as those
//! users, and until a start has a checkpoint, only `bootstrap.properties` names them.

use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver;

use crate::log::LogStore;
use crate::member::Member;
use crate::state_machine::Published;

/// How much of a log of small entries stays before the newest checkpoint, in checkpoints. A node that
/// lags by less needs no checkpoint from the leader.
const CHECKPOINTS_OF_LOG: u64 = 2;

/// Follows the applied entries until the quorum stops.
pub(crate) fn run(
    member: Member,
    log: LogStore,
    published: &Published,
) -> impl Future<Output = ()> + use<> {
    let mut applied = published.applied.subscribe();
    let sizes = published.checkpoints.clone();
    async move {
        let raft = &member.raft;
        let timing = &member.options.timing;
        let mut tally = Tally::after(None);
        while applied.changed().await.is_ok() {
            let end = applied.borrow_and_update().last.map_or(0, |last| last.index + 1);
            let newest = raft.data_metrics().borrow_watched().snapshot.map(|last| last.index);
            if newest != tally.checkpoint {
                if let Some(last) = tally.last_to_purge(newest, timing.entries_per_checkpoint)
                    && raft.trigger().purge_log(last).await.is_err()
                {
                    return;
                }
                tally = Tally::after(newest);
            }
            tally.bytes += log.bytes(tally.end..end);
            tally.end = tally.end.max(end);
            let least = timing.bytes_per_checkpoint;
            let is_large = tally.bytes > least.max(sizes.bytes.load(Ordering::Relaxed));
            let lacks_users = newest.is_none()
                && !member.options.bootstrap.users.is_empty()
                && member.images.borrow().cluster_id().is_some();
            if !tally.has_asked && (is_large || lacks_users) {
                tally.has_asked = true;
                if raft.trigger().snapshot().await.is_err() {
                    return;
                }
            }
        }
    }
}

/// The applied entries after one checkpoint.
struct Tally {
    /// The index of the checkpoint's last entry.
    checkpoint: Option<u64>,
    /// The index after the last entry that is counted.
    end: u64,
    bytes: u64,
    /// Whether the next checkpoint was asked for.
    has_asked: bool,
}

impl Tally {
    fn after(checkpoint: Option<u64>) -> Tally {
        Tally { checkpoint, end: checkpoint.map_or(0, |last| last + 1), bytes: 0, has_asked: false }
    }

    /// The index up to which the log may be purged once the checkpoint `newest` follows this one.
    fn last_to_purge(&self, newest: Option<u64>, entries_per_checkpoint: u64) -> Option<u64> {
        let older = self.checkpoint?;
        if self.has_asked {
            return Some(older);
        }
        let kept = CHECKPOINTS_OF_LOG.saturating_mul(entries_per_checkpoint);
        Some(newest?.checked_sub(kept)?.min(older))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_purge_passes_the_older_checkpoint() {
        let by_entries = |older, newest| Tally::after(older).last_to_purge(Some(newest), 20);
        assert_eq!(by_entries(None, 100), None);
        assert_eq!(by_entries(Some(10), 30), None);
        assert_eq!(by_entries(Some(80), 100), Some(60));
        assert_eq!(by_entries(Some(20), 100), Some(20));
        let by_bytes = Tally { has_asked: true, ..Tally::after(Some(80)) };
        assert_eq!(by_bytes.last_to_purge(Some(83), 20), Some(80));
    }
}
