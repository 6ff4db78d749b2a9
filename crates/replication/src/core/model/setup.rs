//! What is walked through or searched.

use std::time::Duration;

use millrace_model::Planted;

use super::controller::Lapse;
use crate::core::Rules;

/// What is walked through.
#[derive(Clone, Debug)]
pub(super) struct Setup {
    pub(super) replicas: i32,
    pub(super) min_isr: usize,
    pub(super) planted: Option<Planted>,
    pub(super) lapse: Option<Lapse>,
    /// Whether a crash may lose the whole disk.
    pub(super) wipes: bool,
    /// Of a hundred steps, how many are crashes or restarts.
    pub(super) crash_share: usize,
    /// Whether disks change what they hold, one at a time.
    pub(super) damages: bool,
    /// Whether replicas become dormant.
    pub(super) sleeps: bool,
    /// Whether leaders upload, and replicas trim their logs.
    pub(super) tiers: bool,
    /// Whether one node may start with an older or shorter log.
    pub(super) has_wrong_node: bool,
    /// Whether leaders take followers for hung or overloaded, rightly or not.
    pub(super) stalls: bool,
}

impl Setup {
    pub(super) fn new(replicas: i32, min_isr: usize) -> Setup {
        Setup {
            replicas,
            min_isr,
            planted: None,
            lapse: None,
            wipes: true,
            crash_share: 3,
            damages: false,
            sleeps: false,
            tiers: false,
            has_wrong_node: false,
            stalls: false,
        }
    }

    /// Replicas with `min.insync.replicas=2`, of which one may be wrong. Nothing else happens to disks.
    pub(super) fn with_wrong_node(replicas: i32) -> Setup {
        let base = Setup::new(replicas, 2);
        Setup { has_wrong_node: true, wipes: false, crash_share: 4, ..base }
    }

    /// The same setup with no rule left out.
    pub(super) fn repaired(self) -> Setup {
        Setup { planted: None, lapse: None, ..self }
    }
}

/// The time limits of the core's tests.
impl Default for Rules {
    fn default() -> Rules {
        Rules {
            lag_max: Duration::from_secs(30),
            session: Duration::from_secs(1),
            isr_backoff: Duration::from_millis(100),
        }
    }
}
