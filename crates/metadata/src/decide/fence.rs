//! Fencing and unfencing. A fenced broker leaves the ISRs and leads nothing (rule 12).

use millrace_model::BrokerId;

use super::{Decision, Draft};
use crate::image::Image;
use crate::record::Record;

/// Fences those of `brokers` that are registered and not fenced, one after the other, each with the
/// elections that it causes. The reply lists the brokers that were fenced.
pub fn fence(image: &Image, brokers: &[BrokerId]) -> Decision<Vec<BrokerId>> {
    let mut draft = Draft::of(image);
    let mut fenced = Vec::new();
    for id in brokers {
        if draft.image.broker(*id).is_some_and(|b| !b.fenced) {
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
        self.change_each(self.hosted(id, |p| p.isr.contains(&id)), |change| change.without(id));
    }

    /// Unfences a registered broker and elects it where no other replica could lead.
    pub(super) fn unfence(&mut self, id: BrokerId) {
        self.push(Record::UnfenceBroker { id, epoch: self.broker(id).epoch });
        let waiting = self.image.leaderless().filter(|(_, p)| p.replicas.contains(&id));
        let waiting = waiting.map(|(partition, _)| partition).collect();
        self.change_each(waiting, |_| ());
    }
}
