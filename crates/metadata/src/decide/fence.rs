//! Fencing and unfencing. A fenced broker leaves the ISRs and leads nothing (REPL-12).

use millrace_model::BrokerId;

use super::{Decision, Draft};
use crate::image::Image;
use crate::record::Record;

/// A decision fences further brokers only while it changes at most this many partitions or states.
/// One broker alone may fill a batch.
const MAX_CHANGES_OF_SEVERAL: usize = 20_000;

/// Fences those of `brokers` that are registered and not fenced, one after the other, each with the
/// elections that it causes. The reply lists the brokers that were fenced. If they have many
/// partitions, only the first are fenced, and the caller must ask again for the others.
///
/// A cluster that verifies replicas fences all of them in one step.
pub fn fence(image: &Image, brokers: &[BrokerId]) -> Decision<Vec<BrokerId>> {
    let mut draft = Draft::of(image);
    if image.verifies_replicas() {
        let fenced = draft.fence_together(brokers);
        return draft.finish(fenced);
    }
    let mut fenced = Vec::new();
    let mut changes = 0;
    for id in brokers {
        if draft.image.broker(*id).is_some_and(|b| !b.fenced) {
            changes += if image.shares_states() {
                draft.image.state_count_on(*id)
            } else {
                image.load(*id).replicas
            };
            if changes > MAX_CHANGES_OF_SEVERAL && !fenced.is_empty() {
                break;
            }
            draft.fence(*id);
            fenced.push(*id);
        }
    }
    draft.finish(fenced)
}

/// For an image that was put back from a copy, whose ISRs may have changed since. Fences all brokers, and lets no
/// replica lead before it has been compared with a second one (REPL-34).
pub fn doubt_all_replicas(image: &Image) -> Decision<()> {
    let mut draft = Draft::of(image);
    draft.fence_together(&Vec::from_iter(image.brokers().map(|broker| broker.id)));
    if image.verifies_replicas() {
        draft.change_states(|_, state| state.replicas.len() > 1, |change| change.doubt_all());
    }
    draft.finish(())
}

impl Draft {
    /// Fences a registered broker.
    pub(super) fn fence(&mut self, id: BrokerId) {
        self.fence_together(&[id]);
    }

    /// Fences those of `brokers` that are registered and not fenced, and returns them. Each partition
    /// changes once. Nothing can be committed between their departures, so if an ISR falls below its
    /// minimum, all of them stay eligible (REPL-12).
    pub(super) fn fence_together(&mut self, brokers: &[BrokerId]) -> Vec<BrokerId> {
        let mut fenced = Vec::new();
        for id in brokers.iter().copied() {
            if let Some(epoch) = self.image.broker(id).filter(|b| !b.fenced).map(|b| b.epoch) {
                self.push(Record::FenceBroker { id, epoch });
                fenced.push(id);
            }
        }
        if !fenced.is_empty() {
            self.change_states(
                |_, state| fenced.iter().any(|id| state.depends_on(*id)),
                |change| fenced.iter().for_each(|id| change.without(*id)),
            );
        }
        fenced
    }

    /// Unfences a registered broker and elects it where no other replica could lead.
    pub(super) fn unfence(&mut self, id: BrokerId) {
        self.push(Record::UnfenceBroker { id, epoch: self.broker(id).epoch });
        self.change_states(
            |_, state| state.leader.is_none() && state.replicas.contains(&id),
            |_| (),
        );
    }
}
