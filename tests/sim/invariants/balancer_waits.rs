//! The balancer replaces no broker before its waiting period has passed, so a restart moves nothing.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_model::BrokerId;

use super::{Invariant, View};
use crate::workload::jobs::LOST_BROKER_WAIT;

/// The check.
#[derive(Default)]
pub struct Check {
    /// When each broker with replicas was first seen down. A controller that is busy can miss a short return, so
    /// the check does not begin again when the broker returns.
    first_down: BTreeMap<BrokerId, Duration>,
}

impl Invariant for Check {
    fn watch(&mut self, view: &View) -> Vec<String> {
        let Some(image) = view.newest() else { return Vec::new() };
        for id in image.hosts().filter(|id| !image.is_active(*id)) {
            self.first_down.entry(id).or_insert(view.now);
        }
        let Some(job) = image.job().filter(|job| job.is_automatic) else { return Vec::new() };
        let is_replaced =
            |id: &BrokerId| job.title == format!("replacement of the lost broker {id}");
        let replaced = image.brokers().map(|broker| broker.id).filter(is_replaced);
        let waits = replaced.map(|id| view.now - *self.first_down.get(&id).unwrap_or(&view.now));
        // Clocks run up to 5% fast, and the check looks only now and then.
        let early = waits.filter(|wait| *wait < LOST_BROKER_WAIT * 9 / 10);
        early.map(|wait| format!("the {} runs after only {wait:?}", job.title)).collect()
    }
}
