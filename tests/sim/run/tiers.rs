//! The parts of a run that concern tiers.

use std::time::Duration;

use super::{ARRIVING, HEALING, READING, Run};
use crate::invariants::nothing_leaks::leftovers;
use crate::trace::event;
use crate::workload::Stage;
use crate::workload::tiers::TierClient;

/// How long the bucket may take to be tidy. A request to a dead store takes ten seconds.
const SWEEPING: Duration = Duration::from_secs(20);
/// For so long after its metadata has caught up, a broker's answer may stem from an old pointer.
const ANSWERING: Duration = Duration::from_secs(2);

/// When a broker last had the newest metadata, and when it last lagged for long.
#[derive(Clone, Copy, Default)]
pub(super) struct Freshness {
    current: Duration,
    lagged: Option<Duration>,
}

impl Run {
    /// Tells the ledger the newest metadata. This follows every step, since a broker that has acted on
    /// an image may be dead at the next look.
    pub(super) fn observe_tiers(&mut self) {
        let Some(tiers) = &self.cluster.tiers else { return };
        let mut ledger = tiers.ledger();
        let now = self.cluster.now;
        for broker in &self.cluster.brokers {
            let image = broker.node().map(|node| node.image());
            let freshness = self.freshness.entry(broker.id).or_default();
            if let Some(image) = image {
                ledger.observe(&image, &tiers.plan);
                if ledger.image.as_ref().is_some_and(|newest| newest.version() == image.version()) {
                    freshness.current = now;
                } else if now > freshness.current + tiers.plan.delete_delay {
                    freshness.lagged = Some(now);
                }
            }
            if freshness.lagged.is_some_and(|at| now < at + ANSWERING) {
                ledger.lagging.insert(broker.id);
            } else {
                ledger.lagging.remove(&broker.id);
            }
        }
    }

    /// Has a new process on the clients' machine do something; [`Run::has_tier_clients`] until it is done.
    pub(super) fn start_tier_clients<F>(&mut self, work: fn(TierClient) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(tiers) = self.cluster.tiers.clone() else { return };
        let client = self.client();
        let book = self.book.clone();
        book.open().under_way += 1;
        self.cluster.clients[0].kill();
        self.cluster.clients[0].start(|host| async move {
            work(TierClient::new(&client(host), &tiers)).await;
            book.open().under_way -= 1;
        });
    }

    fn has_tier_clients(&self) -> bool {
        self.book.open().under_way > 0
    }

    /// Makes the tiered topics.
    pub(super) fn prepare_tiers(&mut self) -> Result<(), String> {
        self.cluster.tiers.iter().for_each(|tiers| event!("{:?}", tiers.plan));
        self.await_tier_clients("the tiered topics", TierClient::prepare)
    }

    /// Ends the load, and waits for its last requests.
    pub(super) fn end_tier_load(&mut self) -> Result<(), String> {
        if self.cluster.tiers.is_none() {
            return Ok(());
        }
        self.reach(Stage::Drain);
        self.until("the clients of tiers to stop", ARRIVING, |run| !run.has_tier_clients())
    }

    /// Each tier takes new records, each replica is read, and the bucket becomes tidy.
    pub(super) fn conclude_tiers(&mut self) -> Result<(), String> {
        let Some(tiers) = self.cluster.tiers.clone() else { return Ok(()) };
        self.until("what was sent to arrive", HEALING, |run| {
            !run.cluster.network.is_retransmitting() && run.cluster.is_at_rest()
        })?;
        self.await_tier_clients("every tier to be written and read", TierClient::conclude)?;
        let swept = self.until("a tidy bucket", SWEEPING, |_| leftovers(&tiers).is_empty());
        swept.map_err(|why| format!("nothing leaks: {}; {why}", leftovers(&tiers).join(", ")))
    }

    fn await_tier_clients<F>(&mut self, what: &str, work: fn(TierClient) -> F) -> Result<(), String>
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let Some(tiers) = self.cluster.tiers.clone() else { return Ok(()) };
        tiers.ledger().pending.clear();
        self.start_tier_clients(work);
        let done = self.until(what, READING, |run| !run.has_tier_clients());
        self.cluster.clients[0].kill();
        done.map_err(|why| format!("{why}\nwaiting for {:?}", tiers.ledger().pending))
    }
}
