//! Whether an ISR can do without a replica that is slow (REPL-38).

use millrace_model::BrokerId;
use millrace_model::sickness::can_spare;

use super::Image;
use crate::partition::SharedState;

impl Image {
    /// Whether the directory of `broker`'s replica is recorded as slow.
    pub fn is_slow_replica(&self, state: &SharedState, broker: BrokerId) -> bool {
        self.broker(broker).is_some_and(|known| known.is_slow())
            && self.degradation(broker, state).slow_sync
    }

    /// Whether the replica of `broker` belongs in the ISR even if it is slow. A replica that a reassignment adds must
    /// prove in the ISR that it has all records.
    pub fn needs_replica(&self, state: &SharedState, min_insync: usize, broker: BrokerId) -> bool {
        !self.can_spare(state, min_insync, broker, |member| self.is_active(member))
    }

    /// Whether a running replica is outside the ISR although the ISR needs it.
    pub(crate) fn lacks_needed_replica(&self, state: &SharedState, min_insync: usize) -> bool {
        let is_outside = |id: &BrokerId| !state.isr.contains(id) && !state.adding.contains(id);
        let mut outside = state.replicas.iter().copied().filter(is_outside);
        state.leader.is_some()
            && outside.any(|id| {
                self.is_active(id)
                    && self.serves(id, state)
                    && self.needs_replica(state, min_insync, id)
            })
    }

    /// Whether those other members of the ISR are enough for which `counts` is true. Members that a reassignment is about
    /// to remove do not count.
    pub(crate) fn can_spare(
        &self,
        state: &SharedState,
        min_insync: usize,
        broker: BrokerId,
        counts: impl Fn(BrokerId) -> bool,
    ) -> bool {
        let rack = |id: BrokerId| self.broker(id).and_then(|broker| broker.rack.as_deref());
        let have_all_joined = state.adding.iter().all(|added| state.isr.contains(added));
        let stays = |id: &BrokerId| !(have_all_joined && state.removing.contains(id));
        let others =
            state.isr.iter().copied().filter(|id| *id != broker && stays(id) && counts(*id));
        let racks: Vec<Option<&str>> = others.map(rack).collect();
        !state.adding.contains(&broker) && can_spare(&rack(broker), &racks, min_insync)
    }
}
