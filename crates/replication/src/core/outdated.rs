//! Followers that are older than the leader's compaction: rule 32.
//!
//! Compaction drops a tombstone or a transaction marker some time after the records that it has deleted or
//! aborted. A follower that still has those records, and ends before the tombstone, would keep them for ever.

use super::message::{Join, Truncate};
use super::{Core, LogView};

impl Core {
    /// The order to copy the whole log, if the follower can have missed a tombstone or a marker. Those
    /// were committed, so no healthy member of ISR or ELR gets that order, whatever this leader's state is.
    pub(super) fn order_to_copy_anew(&self, join: &Join, log: &dyn LogView) -> Option<Truncate> {
        let log_start = log.bounds().log_start;
        let has_records = join.log_end > log_start.max(join.log_start);
        let may_have_missed =
            join.may_be_outdated && has_records && join.log_end < log.dropped_end();
        (may_have_missed && self.view.verifies_replicas && self.tier.is_none())
            .then(|| Truncate { is_outdated: true, ..Truncate::restart_at(log_start) })
    }
}
