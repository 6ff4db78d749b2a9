//! Seeds in which replicas become dormant within milliseconds, and partitions are idle for seconds.

use std::ops::Range;
use std::time::Duration;

use super::churn::{FIRST_CHURN_SEED, FIRST_MIXED_CHURN_SEED};
use super::transactions::FIRST_LEAN_SEED;

/// Ordinary seeds that all have it. Planted bugs of dormancy are looked for there.
pub const DORMANT_SEEDS: Range<u64> = 700_000..1_000_000;

/// So many seeds from the first of each kind on are without it. Fixed cases and scenarios use them.
const FIXED_SEEDS: u64 = 1_000;

/// How long producers write to the same partitions, before they turn to others.
const TURN: Duration = Duration::from_secs(3);

/// Whether the run of this seed has it. Thirteen shares no factor with the numbers by which seeds
/// choose other things.
pub fn is_in(seed: u64) -> bool {
    let firsts = [FIRST_MIXED_CHURN_SEED, FIRST_LEAN_SEED, FIRST_CHURN_SEED];
    let is_fixed = firsts.iter().any(|first| (*first..first + FIXED_SEEDS).contains(&seed));
    DORMANT_SEEDS.contains(&seed) || (seed >= FIRST_MIXED_CHURN_SEED && !is_fixed && seed % 13 < 5)
}

/// The properties of a broker. Its idle time differs from that of its peers. In some runs one broker
/// keeps all replicas awake, or sleeps only to stay within its limit.
pub fn properties(seed: u64, broker: i32) -> &'static str {
    match (seed + 5 * u64::from(broker.unsigned_abs())) % 17 {
        _ if !is_in(seed) => "",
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
