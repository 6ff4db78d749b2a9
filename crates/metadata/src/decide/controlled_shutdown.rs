//! Controlled shutdown: a broker hands over what it leads before it stops (KIP-500's `CONTROLLED
//! SHUTDOWN` state).

use std::time::Duration;

use millrace_model::BrokerId;

use super::Draft;
use crate::image::Image;
use crate::partition::SharedState;
use crate::record::Record;

/// How long a stopping broker stays in an ISR that another replica should join first. A slow replica catches up within
/// five seconds, and the broker stops without the controller after ten.
pub(super) const LONGEST_REJOIN_WAIT: Duration = Duration::from_secs(6);

impl Draft {
    /// Marks a broker as shutting down and takes it out of every ISR in which another member can
    /// lead. Elsewhere it keeps leading for now. With `awaits_rejoins`, it also stays in each ISR that
    /// another replica should join first (REPL-39).
    pub(super) fn hand_over(&mut self, id: BrokerId, awaits_rejoins: bool) {
        if !self.broker(id).shutting_down {
            self.push(Record::ShutDownBroker { id, epoch: self.broker(id).epoch });
        }
        let is_ready = |image: &Image, state: &SharedState| {
            let can_lead =
                |member: &BrokerId| image.is_active(*member) && image.serves(*member, state);
            state.isr.contains(&id) && state.isr.iter().any(can_lead)
        };
        self.change_states(is_ready, |change| {
            change.is_skipped = awaits_rejoins && change.lacks_needed_replica();
            change.without(id);
        });
    }
}

/// Whether a stopping broker still leads a partition with a replica on another active broker. That
/// replica may yet catch up and take over. With `awaits_rejoins`, also whether the broker is in an ISR that
/// another replica should join first.
pub(super) fn has_to_wait(image: &Image, id: BrokerId, awaits_rejoins: bool) -> bool {
    let is_other = |replica: &BrokerId| *replica != id && image.is_active(*replica);
    image.states().filter(|count| count.state.isr.contains(&id)).any(|count| {
        let state = count.state;
        (state.leader == Some(id) && state.replicas.iter().any(is_other))
            || (awaits_rejoins && image.lacks_needed_replica(state, count.min_insync))
    })
}
