//! Controlled shutdown: a broker hands over what it leads before it stops (KIP-500's `CONTROLLED
//! SHUTDOWN` state).

use millrace_model::BrokerId;

use super::Draft;
use crate::image::Image;
use crate::partition::Partition;
use crate::record::Record;

impl Draft {
    /// Marks a broker as shutting down and takes it out of every ISR in which another member can
    /// lead. Elsewhere it keeps leading for now.
    pub(super) fn hand_over(&mut self, id: BrokerId) {
        if !self.broker(id).shutting_down {
            self.push(Record::ShutDownBroker { id, epoch: self.broker(id).epoch });
        }
        let ready = self.hosted(id, |p| {
            let can_lead = |m: &BrokerId| self.image.is_active(*m) && self.image.serves(*m, p);
            p.isr.contains(&id) && p.isr.iter().any(can_lead)
        });
        self.change_each(ready, |change| change.without(id));
    }
}

/// Whether a stopping broker still leads a partition with a replica on another active broker. That
/// replica may yet catch up and take over.
pub(super) fn has_to_wait(image: &Image, id: BrokerId) -> bool {
    let has_other = |p: &Partition| p.replicas.iter().any(|r| *r != id && image.is_active(*r));
    image.load(id).leaders > 0
        && image.hosted_by(id).any(|(_, p)| p.leader == Some(id) && has_other(p))
}
