//! Which seeds have the workload that keeps the files of logs changing (`tests/support/churn.rs`), and its
//! clients in the simulation.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use super::transactions::is_lean;
use crate::churn::{Churn, Plan};
use crate::cluster::{BROKERS, CHURN_DIRECTORIES};
use crate::trace;

/// Lean seeds from here on have churn in the place of transactions.
pub const FIRST_CHURN_SEED: u64 = 2_000_000_000_000_000;
/// From here on, every third ordinary seed has churn.
pub const FIRST_MIXED_CHURN_SEED: u64 = 1_000_000_002;

/// How long a client waits for one answer.
const TIMEOUT: Duration = Duration::from_millis(700);
/// An ordinary run lasts five times as long as a lean one, and has other work too.
const ORDINARY_SLOWNESS: u32 = 4;
/// A segment of the internal topics in an ordinary run. Its groups have members, and the batch with
/// their assignments must fit.
const ORDINARY_INTERNAL_SEGMENT_BYTES: u64 = 8 << 10;

/// Whether the run of this seed has churn and nothing else.
pub fn is_alone(seed: u64) -> bool {
    (FIRST_CHURN_SEED..super::tiers::FIRST_TIER_SEED).contains(&seed)
}

/// Whether the run of this seed has churn.
pub fn is_in(seed: u64) -> bool {
    let is_ordinary = !is_lean(seed) && !super::queues::is_short(seed);
    is_alone(seed) || (is_ordinary && seed >= FIRST_MIXED_CHURN_SEED && seed.is_multiple_of(3))
}

/// The plan of this seed.
pub fn plan(seed: u64, loses_disks: bool) -> Plan {
    let plan = Plan::new(seed, loses_disks);
    if is_alone(seed) {
        return plan;
    }
    Plan { internal_segment_bytes: ORDINARY_INTERNAL_SEGMENT_BYTES, ..plan }
}

/// The clients of churn on the machine of `client`.
pub fn clients(client: &Client, seed: u64, plan: Arc<Plan>) -> Churn {
    let directories = Vec::from(CHURN_DIRECTORIES.map(Into::into));
    Churn {
        host: client.host.clone(),
        bootstrap: client.bootstrap.clone(),
        plan,
        ledger: client.book.open().ledger.clone(),
        directories: (1..=BROKERS as i32).map(|id| (id, directories.clone())).collect(),
        timeout: TIMEOUT,
        slowness: if is_alone(seed) { 1 } else { ORDINARY_SLOWNESS },
        note: trace::record,
    }
}
