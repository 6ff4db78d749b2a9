//! What a replica stores before it helps to commit records of an older leader epoch.

use crate::{LeaderEpoch, Offset};

/// A log has matched that of a leader up to some record (REPL-31). A later
/// value is larger.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Matched {
    /// The epoch of that leader.
    pub epoch: LeaderEpoch,
    /// The offset behind that record.
    pub end: Offset,
    /// The epoch in which that record was written.
    pub last_epoch: LeaderEpoch,
}
