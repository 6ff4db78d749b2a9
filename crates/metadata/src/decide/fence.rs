//! Fencing and unfencing. A fenced broker leaves the ISRs and leads nothing (REPL-12).

use millrace_model::BrokerId;

use super::{Decision, Draft};
use crate::image::Image;
use crate::record::Record;

/// Fences those of `brokers` that are registered and not fenced, all in one step, with the elections that this
/// causes. The reply lists the brokers that were fenced.
pub fn fence(image: &Image, brokers: &[BrokerId]) -> Decision<Vec<BrokerId>> {
    let mut draft = Draft::of(image);
    let fenced = draft.fence_together(brokers);
    draft.finish(fenced)
}

/// For an image that was put back from a copy, whose ISRs may have changed since. Fences all brokers, and lets no
/// replica lead before it has been compared with a second one (REPL-34).
pub fn doubt_all_replicas(image: &Image) -> Decision<()> {
    let mut draft = Draft::of(image);
    draft.fence_together(&Vec::from_iter(image.brokers().map(|broker| broker.id)));
    draft.change_states(|_, state| state.replicas.len() > 1, |change| change.doubt_all());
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
