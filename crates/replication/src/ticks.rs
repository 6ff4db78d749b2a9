//! The task that gives replicas their ticks, and watches the follower brokers meanwhile.

use std::sync::Arc;
use std::time::Duration;

use millrace_host::log_limited;
use millrace_model::sickness::READING_INTERVAL;
use millrace_model::{BrokerEpoch, BrokerId};
use tokio::sync::mpsc::UnboundedReceiver;

use crate::core::{FollowerBrokers, Survey};
use crate::replica::{Actions, Replica};
use crate::shared::ReplicationContext;

/// The length of a tick while followers are watched. A follower that hangs is found within five ticks.
const QUICK_TICK: Duration = Duration::from_millis(40);

/// If more replicas need ticks, quick ticks would take too much CPU. A hang is then found within a second.
const MAX_QUICKLY_TICKED: usize = 10_000;

/// The length of an ordinary tick: several fit into a session.
pub(crate) fn beat(session: Duration) -> Duration {
    (session / 5).clamp(Duration::from_millis(10), Duration::from_millis(200))
}

/// Ticks the replicas that need it. While there are none, the task sleeps.
pub(crate) async fn run(
    shared: Arc<ReplicationContext>,
    beat: Duration,
    mut added: UnboundedReceiver<Arc<Replica>>,
) {
    let mut replicas = Vec::new();
    let mut since_wakes = Duration::ZERO;
    loop {
        if replicas.is_empty() {
            replicas.extend(added.recv().await);
        }
        let watches = shared.view.read().isolates_sick_brokers;
        let is_quick = watches && replicas.len() <= MAX_QUICKLY_TICKED;
        let length = if is_quick { beat.min(QUICK_TICK) } else { beat };
        shared.clock.beat();
        tokio::time::sleep(length).await;
        shared.clock.beat();
        since_wakes += length;
        let repeats_wakes = since_wakes >= beat;
        if repeats_wakes {
            since_wakes = Duration::ZERO;
        }
        let mut survey =
            if watches { begin_survey(&shared, length) } else { forget_followers(&shared) };
        let mut actions = Actions::default();
        replicas.extend(std::iter::from_fn(|| added.try_recv().ok()));
        replicas.retain(|replica| replica.tick(&mut survey, repeats_wakes, &mut actions));
        actions.run(&shared);
        let probes = shared.follower_brokers.lock().end_tick(&survey, shared.uptime());
        for (follower, epoch) in probes {
            let probing = probe(shared.clone(), follower, epoch);
            shared.host.tasks.spawn(shared.stopping.clone().run_until_cancelled_owned(probing));
        }
    }
}

fn begin_survey(shared: &ReplicationContext, tick: Duration) -> Survey {
    let streams = Vec::from_iter(shared.follower_streams().iter().map(|one| one.take_activity()));
    let (survey, new_hangs) =
        shared.follower_brokers.lock().begin_tick(&streams, tick, shared.uptime());
    for (follower, period) in new_hangs {
        *shared.metrics.follower_hangs.lock().entry(follower).or_default() += 1;
        log_limited!(
            warn,
            follower,
            "broker {follower} does not respond, so it leaves the ISRs that can spare it; no record is lost; it returns \
             once it has responded for {} s; check its machine and its network",
            period.as_secs()
        );
    }
    survey
}

fn forget_followers(shared: &ReplicationContext) -> Survey {
    *shared.follower_brokers.lock() = FollowerBrokers::default();
    Survey::default()
}

/// Measures the round trip to a follower, and repeats that for as long as the link seems slow.
async fn probe(shared: Arc<ReplicationContext>, follower: BrokerId, epoch: BrokerEpoch) {
    loop {
        let began = shared.uptime();
        let has_responded = shared.probe_calls.probe(follower).await;
        let now = shared.uptime();
        let round_trip = has_responded.then(|| now - began);
        if !shared.follower_brokers.lock().probe_ended(follower, epoch, round_trip, now) {
            return;
        }
        tokio::time::sleep(READING_INTERVAL.saturating_sub(now - began)).await;
        if !shared.follower_brokers.lock().probe_again(follower, epoch, shared.uptime()) {
            return;
        }
    }
}
