//! Whether another broker uses the same store (TIER-23).
//!
//! A copy of the store has the `identity` and the claims too, and addresses prove nothing, because one store can
//! have several. So each broker keeps writing a confirmation, and looks for that of another broker.

use millrace_model::{Incarnation, StoreClaim};

use crate::limits::CONFIRMED_CLAIMS;

/// What a broker has last written under its own id.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The run of the broker that wrote it.
    pub incarnation: Incarnation,
    /// The cluster's newest claim at that time.
    pub claim: StoreClaim,
}

impl Confirmation {
    /// Whether the writer uses this store now. `registered` is the writer's run in the metadata, `newest` the
    /// cluster's claim, and `at_start` the claim at the reader's start.
    ///
    /// A writer that has restarted since may use another store. A confirmation from before the reader's start may
    /// have come with a copy of the store.
    pub fn holds(
        self,
        registered: Incarnation,
        newest: StoreClaim,
        at_start: Option<StoreClaim>,
    ) -> bool {
        let StoreClaim { generation, token } = self.claim;
        let is_recent = token == newest.token
            && newest.generation.saturating_sub(generation) < CONFIRMED_CLAIMS;
        let is_after_start =
            at_start.is_none_or(|first| first.token != token || first.generation < generation);
        self.incarnation == registered && is_recent && is_after_start
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Uuid;

    use super::*;

    const RUN: Incarnation = Incarnation(Uuid([1; 16]));

    fn claim(generation: u64) -> StoreClaim {
        StoreClaim { generation, token: 7 }
    }

    #[test]
    fn only_a_recent_confirmation_of_the_present_run_holds() {
        let written = Confirmation { incarnation: RUN, claim: claim(10) };
        assert!(written.holds(RUN, claim(12), Some(claim(9))));
        assert!(written.holds(RUN, claim(9), None), "the reader's metadata may lag");
        assert!(!written.holds(RUN, claim(13), None), "it is too old");
        assert!(!written.holds(RUN, claim(10), Some(claim(10))), "a copy of the store has it too");
        assert!(!written.holds(Incarnation(Uuid([2; 16])), claim(10), None), "it has restarted");
        assert!(!written.holds(RUN, StoreClaim { generation: 10, token: 8 }, None));
    }
}
