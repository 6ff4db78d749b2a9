//! Controlled shutdown: a broker hands over what it leads before it stops (KIP-500's `CONTROLLED
//! SHUTDOWN` state).

use millrace_model::BrokerId;

use super::Draft;
use crate::image::Image;
use crate::partition::SharedState;
use crate::record::Record;

impl Draft {
    /// Marks a broker as shutting down and takes it out of every ISR in which another member can
    /// lead. Elsewhere it keeps leading for now.
    pub(super) fn hand_over(&mut self, id: BrokerId) {
        if !self.broker(id).shutting_down {
            self.push(Record::ShutDownBroker { id, epoch: self.broker(id).epoch });
        }
        let is_ready = |image: &Image, state: &SharedState| {
            let can_lead =
                |member: &BrokerId| image.is_active(*member) && image.serves(*member, state);
            state.isr.contains(&id) && state.isr.iter().any(can_lead)
        };
        self.change_states(is_ready, |change| change.without(id));
    }
}

/// Whether a stopping broker still leads a partition with a replica on another active broker. That
/// replica may yet catch up and take over.
pub(super) fn has_to_wait(image: &Image, id: BrokerId) -> bool {
    let is_other = |replica: &BrokerId| *replica != id && image.is_active(*replica);
    let mut states = image.states().map(|count| count.state);
    states.any(|state| state.leader == Some(id) && state.replicas.iter().any(is_other))
}
