//! What a replica remembers of its leaderships, for the callers that still wait (REPL-4).

use std::ops::RangeInclusive;

use millrace_model::{LeaderEpoch, Offset};
use tokio::sync::watch;

use super::succession::{Inheritance, Inquiry};
use super::{LockedReplica, Replica};
use crate::core::Role;
use crate::waiting::Waiter;

/// A tenure is a run of leader epochs with the same leader. Its log only grows meanwhile.
#[derive(Default)]
pub(super) struct Tenures {
    current: Option<RangeInclusive<LeaderEpoch>>,
    /// The last tenure that has ended.
    ended: Option<EndedTenure>,
}

struct EndedTenure {
    epochs: RangeInclusive<LeaderEpoch>,
    /// The high watermark at the end of the tenure.
    committed: Offset,
    /// The successor's answer, if the log went beyond `committed`.
    inherited: Option<watch::Receiver<Offset>>,
}

impl Tenures {
    /// Whether the replica has led without a break since `epoch`.
    pub(super) fn leads_since(&self, epoch: LeaderEpoch) -> bool {
        self.current.as_ref().is_some_and(|epochs| epochs.contains(&epoch))
    }
}

impl Replica {
    /// Notes a change of the role. Returns a request to the successor if a tenure has ended with
    /// uncommitted records.
    pub(super) fn note_tenure(&self, inner: &mut LockedReplica) -> Option<Inquiry> {
        let LockedReplica { core, tenures, .. } = inner;
        let role = core.role();
        let leads_in = matches!(role, Role::Leader { .. }).then(|| core.epoch());
        if let (Some(epochs), Some(epoch)) = (&mut tenures.current, leads_in)
            && epoch <= epochs.end().next()
        {
            *epochs = *epochs.start()..=epoch;
            return None;
        }
        let next = leads_in.map(|epoch| epoch..=epoch);
        let epochs = std::mem::replace(&mut tenures.current, next)?;
        let committed = core.high_watermark();
        let is_in_doubt = committed < core.bounds().log_end && role != Role::Offline;
        let (sender, inherited) = is_in_doubt.then(|| watch::channel(committed)).unzip();
        tenures.ended = Some(EndedTenure { epochs: epochs.clone(), committed, inherited });
        sender.map(|committed| Inquiry { id: self.id, epochs, committed })
    }

    /// Whether everything below `needed` that the replica had as the leader of `epoch` is committed,
    /// now that it has stopped leading. It may wait for the successor. False if that is not known.
    pub(super) async fn is_inherited(&self, needed: Offset, epoch: LeaderEpoch) -> bool {
        let inherited = match &self.lock().tenures.ended {
            Some(ended) if !ended.epochs.contains(&epoch) => None,
            Some(ended) if ended.committed >= needed => return true,
            Some(ended) => ended.inherited.clone(),
            None => None,
        };
        let Some(mut inherited) = inherited else { return false };
        inherited.wait_for(|committed| *committed >= needed).await.is_ok()
    }

    /// Waits until the replica leads in an epoch above `after`, and has committed the log with which
    /// it began. `None` if it has another role in such an epoch, or has failed.
    pub(crate) async fn wait_for_inheritance(&self, after: LeaderEpoch) -> Option<Inheritance> {
        let waiter = Waiter::new();
        self.watch(&waiter);
        loop {
            {
                let inner = self.lock();
                let is_newer = inner.core.epoch() > after;
                match inner.core.role() {
                    Role::Offline => return None,
                    Role::Follower(_) if is_newer => return None,
                    _ => {}
                }
                if is_newer && let Some(end) = inner.core.committed_epoch_start() {
                    // Below the log start the epochs may be forgotten already.
                    let last = (end > inner.core.bounds().log_start).then(|| end.plus(-1));
                    let last_epoch = last.map_or(LeaderEpoch::NONE, |at| self.log().epoch_at(at));
                    return Some(Inheritance { end, last_epoch });
                }
            }
            waiter.woken().await;
        }
    }
}
