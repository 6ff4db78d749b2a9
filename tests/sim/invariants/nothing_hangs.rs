//! While nothing is broken, a transaction holds back a replica's last stable offset for no longer than
//! its timeout and a second. That its id can begin anew is part of each run's end.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::{Offset, PartitionId};
use millrace_replication::Role;

use super::{Invariant, View};
use crate::workload::transactions::TIMEOUT;

const LIMIT: Duration = TIMEOUT.saturating_add(Duration::from_secs(1));

/// Since when each broker's replica has been held back at an offset.
#[derive(Default)]
pub struct Check(BTreeMap<(i32, PartitionId, Offset), Duration>);

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let mut findings = Vec::new();
        for (broker, place, id, state) in view.transactional_replicas().filter(|_| view.is_calm) {
            let broker = broker.id;
            let first = state.last_stable;
            let may_be_cut_off =
                view.has_unnoticed_resets && matches!(state.role, Role::Follower(_));
            if first < state.high_watermark
                && !may_be_cut_off
                && *self.0.entry((broker, id, first)).or_insert(view.now) + LIMIT < view.now
            {
                findings
                    .push(format!("{place:?} on broker {broker} is open from offset {first} on"));
            }
        }
        findings
    }
}
