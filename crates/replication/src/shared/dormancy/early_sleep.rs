//! Which replicas sleep before their idle time is over.
//!
//! A failover visits each awake replica, and a start after a crash recovers each. Writes that wander
//! over many topics leave far more awake than are in use. So while many are awake, a replica sleeps
//! after a part of the idle time. If it is needed again within the rest, it gets the whole time from
//! then on. So a device that reports every minute pays for one needless wake, not for one a report.
//!
//! None sleeps early while a broker is missing from many ISRs. That broker will wake the replicas that
//! it had awake, and closing and opening their logs would delay its return to all the others.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::PartitionId;

use crate::core::ActiveTime;

/// Replicas sleep early while more than one part in so many of `millrace.replicas.awake.max` is awake.
const LIMIT_PARTS: usize = 10;

/// Replicas sleep early only while at most so many are under-replicated. So few are soon whole again.
const MAX_UNDER_REPLICATED: usize = 10_000;

/// A replica may sleep early after one part in so many of the idle time.
const IDLE_PARTS: u32 = 8;

/// How many replicas must be awake before any sleeps early, if `most` may be.
pub(super) fn threshold(most: usize, under_replicated: usize) -> usize {
    if under_replicated > MAX_UNDER_REPLICATED { most } else { most / LIMIT_PARTS }
}

/// The replicas that were sent to sleep early, each with the end of its whole idle time.
#[derive(Default)]
pub(super) struct EarlySleep(BTreeMap<PartitionId, ActiveTime>);

impl EarlySleep {
    /// Whether a replica may sleep that has `left` of the `idle` time. One with little left waits for
    /// its end: it may just have woken for a short stay.
    pub(super) fn allows(&self, id: PartitionId, left: Duration, idle: Duration) -> bool {
        let part = idle / IDLE_PARTS;
        (part..=idle - part).contains(&left) && !self.0.contains_key(&id)
    }

    /// A replica whose idle time lasts `until` then is sent to sleep.
    pub(super) fn note(&mut self, id: PartitionId, until: ActiveTime) {
        self.0.insert(id, until);
    }

    /// Forgets the replicas that are dormant after their whole idle time.
    pub(super) fn forget_dormant(
        &mut self,
        now: ActiveTime,
        is_awake: impl Fn(PartitionId) -> bool,
    ) {
        self.0.retain(|id, until| now < *until || is_awake(*id));
    }
}

#[cfg(test)]
mod tests {
    use millrace_model::{TopicId, Uuid};

    use super::*;

    #[test]
    fn none_sleeps_early_while_a_broker_is_missing_from_many_isrs() {
        let thresholds = [0, 10_000, 10_001].map(|count| threshold(100_000, count));
        assert_eq!(thresholds, [10_000, 10_000, 100_000]);
    }

    #[test]
    fn a_replica_that_is_needed_again_gets_its_whole_idle_time() {
        let id = PartitionId { topic: TopicId(Uuid([1; 16])), index: 0 };
        let seconds = Duration::from_secs;
        let allows = |early: &EarlySleep, left| early.allows(id, seconds(left), seconds(120));
        let mut early = EarlySleep::default();
        assert_eq!([106, 105, 1].map(|left| allows(&early, left)), [false, true, false]);
        early.note(id, seconds(120));
        for (now, is_awake, is_allowed) in
            [(59, false, false), (900, true, false), (901, false, true)]
        {
            early.forget_dormant(seconds(now), |_| is_awake);
            assert_eq!(allows(&early, 100), is_allowed, "after {now} s");
        }
    }
}
