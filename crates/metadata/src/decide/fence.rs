//! Fencing and unfencing. A fenced broker leaves the ISRs and leads nothing (rule 12).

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
pub fn fence(image: &Image, brokers: &[BrokerId]) -> Decision<Vec<BrokerId>> {
    let mut draft = Draft::of(image);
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

impl Draft {
    /// Fences a registered broker.
    pub(super) fn fence(&mut self, id: BrokerId) {
        self.push(Record::FenceBroker { id, epoch: self.broker(id).epoch });
        self.change_states(|_, state| state.isr.contains(&id), |change| change.without(id));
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
