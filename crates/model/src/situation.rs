//! Situations in which Millrace once had a bug, and which the simulation must still reach. The code that
//! handles one notes it. A release build notes nothing.

use std::{cell::RefCell, collections::BTreeSet};

use crate::IS_DEVELOPMENT_BUILD;

/// A situation that a repair handles. `tests/sim/regressions.rs` says which seeds must reach each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Situation {
    /// A starting broker has a log that an image from before its registration assigns to other brokers.
    OldImageLacksLog,
}

thread_local! {
    static REACHED: RefCell<BTreeSet<Situation>> = const { RefCell::new(BTreeSet::new()) };
}

impl Situation {
    /// Notes the situation if `holds` says so. Production never calls `holds`, so it must change nothing.
    #[inline]
    pub fn note_if(self, holds: impl FnOnce() -> bool) {
        if IS_DEVELOPMENT_BUILD && holds() {
            REACHED.with_borrow_mut(|reached| reached.insert(self));
        }
    }

    /// The situations that this thread has reached; none in production.
    pub fn reached() -> Vec<Situation> {
        REACHED.with_borrow(|reached| Vec::from_iter(reached.iter().copied()))
    }
}
