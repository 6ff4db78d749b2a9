//! Seeds in which replicas become dormant within milliseconds, and partitions are idle for seconds.

use std::time::Duration;

use crate::plan::{Feature, Plan};

/// How long producers write to the same partitions, before they turn to others.
const TURN: Duration = Duration::from_secs(3);

/// The properties of a broker. Its idle time differs from that of its peers. In some runs one broker
/// keeps all replicas awake, or sleeps only to stay within its limit.
pub fn properties(plan: Plan, broker: i32) -> &'static str {
    match (plan.seed + 5 * u64::from(broker.unsigned_abs())) % 17 {
        _ if !plan.has(Feature::Dormancy) => "",
        0..5 => "millrace.replica.idle.ms=2\n",
        5..11 => "millrace.replica.idle.ms=20\n",
        11..14 => "millrace.replica.idle.ms=100\n",
        14 => "millrace.replica.idle.ms=100\nmillrace.replicas.awake.max=50\n",
        15 => "millrace.replica.idle.ms=400\nmillrace.replicas.awake.max=1\n",
        _ => "millrace.replica.idle.ms=-1\n",
    }
}

/// Whether producers write to a partition when they have run for `time`. Two turns of three it is idle.
pub fn has_turn(partition: i32, time: Duration) -> bool {
    (time.as_secs() / TURN.as_secs() + u64::from(partition.unsigned_abs())).is_multiple_of(3)
}
