//! The workload that keeps the files of logs changing (`tests/support/churn.rs`), in the simulation.

use std::sync::Arc;
use std::time::Duration;

use super::Client;
use crate::churn::{self, Churn};
use crate::cluster::{BROKERS, CHURN_DIRECTORIES};
use crate::plan::{Kind, Plan};
use crate::trace;

/// How long a client waits for one answer.
const TIMEOUT: Duration = Duration::from_millis(700);
/// An ordinary run lasts five times as long as a lean one, and has other work too.
const ORDINARY_SLOWNESS: u32 = 4;
/// A segment of the internal topics in an ordinary run. Its groups have members, and the batch with
/// their assignments must fit.
const ORDINARY_INTERNAL_SEGMENT_BYTES: u64 = 8 << 10;

/// What a run draws for its churn.
pub fn plan(run: Plan, loses_disks: bool) -> churn::Plan {
    let plan = churn::Plan::new(run.seed, loses_disks);
    if run.kind == Kind::Churn {
        return plan;
    }
    churn::Plan { internal_segment_bytes: ORDINARY_INTERNAL_SEGMENT_BYTES, ..plan }
}

/// The clients of churn on the machine of `client`.
pub fn clients(client: &Client, run: Plan, plan: Arc<churn::Plan>) -> Churn {
    let directories = Vec::from(CHURN_DIRECTORIES.map(Into::into));
    Churn {
        host: client.host.clone(),
        bootstrap: client.bootstrap.clone(),
        plan,
        ledger: client.book.open().ledger.clone(),
        directories: (1..=BROKERS as i32).map(|id| (id, directories.clone())).collect(),
        timeout: TIMEOUT,
        slowness: if run.kind == Kind::Churn { 1 } else { ORDINARY_SLOWNESS },
        note: trace::record,
    }
}
