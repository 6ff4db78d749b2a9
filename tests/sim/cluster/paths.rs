//! The ways between machines while no fault is on them.

use std::time::Duration;

use millrace_host::network::sim::LinkProperties;

use super::{Cluster, broker_name};

/// The machine of clients with a long network delay in some runs, and the delay.
const FAR: &str = "client-2";
const FAR_DELAY: Duration = Duration::from_millis(5);

impl Cluster {
    /// The way from one machine to another while nothing is wrong with it.
    pub fn usual_path(&self, from: &str, to: &str) -> LinkProperties {
        let usual = LinkProperties::default();
        let is_broker = |name| self.brokers.iter().any(|broker| broker.machine.name == name);
        if self.far && [from, to].contains(&FAR) {
            LinkProperties { delay: FAR_DELAY, jitter: FAR_DELAY, ..usual }
        } else if is_broker(from) && is_broker(to) {
            LinkProperties { delay: usual.delay + self.broker_delay, ..usual }
        } else {
            usual
        }
    }

    /// Moves the brokers apart.
    pub fn set_round_trip(&mut self, round_trip: Duration) {
        self.broker_delay = round_trip / 2;
        self.mend_paths();
    }

    /// Adds this much to the round trips between one broker and the others.
    pub fn delay_links_of(&self, id: i32, round_trip: Duration) {
        let own = broker_name(id);
        for other in self.brokers.iter().filter(|other| other.id != id) {
            let usual = self.usual_path(&own, &other.machine.name);
            let delayed = LinkProperties { delay: usual.delay + round_trip / 2, ..usual };
            self.network.set_link(&own, &other.machine.name, delayed);
            self.network.set_link(&other.machine.name, &own, delayed);
        }
    }

    pub(super) fn mend_paths(&mut self) {
        self.cuts.clear();
        let names = self.names();
        for from in &names {
            for to in names.iter().filter(|to| *to != from) {
                self.network.set_link(from, to, self.usual_path(from, to));
            }
        }
    }
}
