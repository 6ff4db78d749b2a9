//! Checkpoints by bytes of log. openraft counts only entries, and one entry may create 10,000 topics.
//!
//! A start replays at most about as many bytes as its checkpoint has, and the bytes of all checkpoints
//! stay in proportion to those of the log.

use std::sync::atomic::Ordering;

use openraft::async_runtime::watch::WatchReceiver;

use crate::log::LogStore;
use crate::member::Member;
use crate::state_machine::Published;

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
        let mut tally = Tally::after(None);
        while applied.changed().await.is_ok() {
            let end = applied.borrow_and_update().last.map_or(0, |last| last.index + 1);
            let newest = raft.data_metrics().borrow_watched().snapshot.map(|last| last.index);
            if newest != tally.checkpoint {
                // The log behind the second newest checkpoint stays, in case the newest is damaged.
                if let Some(older) = tally.checkpoint.filter(|_| tally.has_asked)
                    && raft.trigger().purge_log(older).await.is_err()
                {
                    return;
                }
                tally = Tally::after(newest);
            }
            tally.bytes += log.bytes(tally.end..end);
            tally.end = tally.end.max(end);
            let least = member.options.timing.bytes_per_checkpoint;
            if !tally.has_asked && tally.bytes > least.max(sizes.bytes.load(Ordering::Relaxed)) {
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
}
