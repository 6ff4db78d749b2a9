//! Whether another broker uses the same store (TIER-23).
//!
//! A copy of the store has the `identity` and the claims too, and addresses prove nothing, because one store can
//! have several. So each broker keeps writing a confirmation, which names the brokers whose confirmations it has read.

use std::collections::BTreeSet;

use millrace_model::{Incarnation, StoreClaim};

use crate::limits::CONFIRMED_CLAIMS;

/// What a broker has last written under its own id.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Confirmation {
    /// The run of the broker that wrote it.
    pub incarnation: Incarnation,
    /// The cluster's newest claim at that time.
    pub claim: StoreClaim,
    /// The runs of other brokers whose confirmations the writer has found in its store.
    pub seen: BTreeSet<Incarnation>,
}

impl Confirmation {
    /// Whether the writer and the reader see each other's writes. `writer` and `reader` are their runs in the
    /// metadata, and `newest` is the cluster's claim.
    ///
    /// A writer that has restarted since may use another store. A replica of the store gets the writer's
    /// confirmations, but the writer never sees the reader's there.
    pub fn holds(&self, writer: Incarnation, reader: Incarnation, newest: StoreClaim) -> bool {
        let StoreClaim { generation, token } = self.claim;
        let is_recent = token == newest.token
            && newest.generation.saturating_sub(generation) < CONFIRMED_CLAIMS;
        self.incarnation == writer && self.seen.contains(&reader) && is_recent
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::Uuid;

    use super::*;

    const WRITER: Incarnation = Incarnation(Uuid([1; 16]));
    const READER: Incarnation = Incarnation(Uuid([2; 16]));
    const OTHER: Incarnation = Incarnation(Uuid([3; 16]));

    fn claim(generation: u64) -> StoreClaim {
        StoreClaim { generation, token: 7 }
    }

    #[test]
    fn only_a_recent_confirmation_that_names_both_runs_holds() {
        let written = Confirmation { incarnation: WRITER, claim: claim(10), seen: [READER].into() };
        assert!(written.holds(WRITER, READER, claim(12)));
        assert!(written.holds(WRITER, READER, claim(9)), "the reader's metadata may lag");
        assert!(!written.holds(WRITER, READER, claim(13)), "it is too old");
        assert!(!written.holds(WRITER, OTHER, claim(10)), "the writer has not seen this reader");
        assert!(!written.holds(OTHER, READER, claim(10)), "the writer has restarted");
        assert!(!written.holds(WRITER, READER, StoreClaim { generation: 10, token: 8 }));
    }
}
