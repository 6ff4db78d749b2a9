//! Tells the files that this node has written from those of another node or of a clone.

use std::collections::BTreeSet;

/// The runs of this node. A run is one start, and has a random number.
///
/// A clone of the cluster goes on with the same offsets and epochs, so only the run in a file shows who wrote it.
#[derive(Clone, Debug, Default)]
pub struct OwnRuns {
    /// The run that new edits name. With 0 they name none, and any node believes them.
    pub current: u64,
    /// All runs of this node. `None` believes every run.
    pub known: Option<BTreeSet<u64>>,
}

impl OwnRuns {
    pub(crate) fn contains(&self, run: u64) -> bool {
        run == 0 || self.known.as_ref().is_none_or(|known| known.contains(&run))
    }
}
