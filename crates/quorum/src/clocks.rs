//! Gives each broker the wall clock of a second node (REPL-33).
//!
//! A heartbeat carries its broker's clock. The active controller answers with the most advanced clock of the other
//! brokers. So one clock that is ahead confirms no wrong time. Among three or more brokers, one that is behind delays
//! only its own retention. A controller often shares its machine with a broker, so its own clock counts only while
//! no other broker runs.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::{Clock, Mutex, SecondClock, SecondTime, log_limited};
use millrace_metadata::Image;
use millrace_model::{BrokerId, Timestamp};
use tokio::time::Instant;

/// For how long the controller passes on the clock of a silent broker.
const READING_LIFETIME: Duration = Duration::from_secs(60);

/// A broker warns when its retention is delayed by more than this.
const TOLERATED_DELAY: Duration = Duration::from_secs(60);

/// What this node knows of other nodes' clocks.
pub(crate) struct Clocks {
    node: BrokerId,
    own: Clock,
    /// On the active controller: the clock in each broker's last heartbeat, and when that arrived.
    of_brokers: Mutex<BTreeMap<BrokerId, (Timestamp, Instant)>>,
    /// On a broker: the controller's answer.
    pub(crate) second: SecondClock,
}

impl Clocks {
    pub(crate) fn new(node: BrokerId, own: Clock) -> Clocks {
        Clocks { node, own, of_brokers: Mutex::default(), second: SecondClock::awaited() }
    }

    /// Notes the clock of a heartbeat.
    pub(crate) fn note_heartbeat(&self, broker: BrokerId, wall_ms: i64) {
        let now = self.own.now();
        let mut readings = self.of_brokers.lock();
        readings.retain(|_, (_, at)| now.saturating_duration_since(*at) < READING_LIFETIME);
        readings.insert(broker, (Timestamp(wall_ms), now));
    }

    /// The active controller's answer to the node `asking`.
    pub(crate) fn second_time(&self, asking: BrokerId, image: &Image) -> SecondTime {
        let other_broker_runs = image.witnesses_of(asking).map(|other| !other.fenced).max();
        self.answer(asking, other_broker_runs)
    }

    /// `other_broker_runs` is `None` if the cluster has no other broker that could tell the time.
    fn answer(&self, asking: BrokerId, other_broker_runs: Option<bool>) -> SecondTime {
        let now = self.own.now();
        let own = (asking != self.node && other_broker_runs != Some(true)).then(|| self.own.wall());
        let readings = self.of_brokers.lock();
        let others = readings.iter().filter(|(broker, _)| **broker != asking);
        let others = others.map(|(_, (wall, at))| wall.after(now.saturating_duration_since(*at)));
        match others.chain(own).max() {
            Some(time) => SecondTime::Reached(time, now),
            None if other_broker_runs.is_some() => SecondTime::Awaited,
            None => SecondTime::NotNeeded,
        }
    }

    /// Takes the controller's answer on a broker whose session began at `began`.
    pub(crate) fn note_answer(&self, second_clock_ms: Option<i64>, began: Instant) {
        let now = self.own.now();
        let second = &self.second;
        second.update(match second_clock_ms {
            None => SecondTime::NotNeeded,
            Some(..=0) => SecondTime::Awaited,
            Some(time) => SecondTime::Reached(Timestamp(time), now),
        });
        let wall = self.own.wall();
        let node = self.node;
        match second.get() {
            SecondTime::Awaited if now > began + TOLERATED_DELAY => log_limited!(
                warn,
                node,
                "no second node has confirmed this broker's clock, so no record expires by time; \
                 start another broker, or unregister the brokers that were removed permanently"
            ),
            SecondTime::Reached(time, at) if at == now && wall > time.after(TOLERATED_DELAY) => {
                let ahead_ms = wall.get().saturating_sub(time.get());
                log_limited!(
                    warn,
                    node,
                    ahead_ms,
                    "this broker's clock is ahead of all other nodes; retention uses their time. Check \
                     the time service"
                );
            }
            _ => {}
        }
    }
}

/// The field `second_clock_ms` of the answer to a heartbeat.
pub(crate) fn encode(time: SecondTime) -> Option<i64> {
    match time {
        SecondTime::NotNeeded => None,
        SecondTime::Awaited => Some(0),
        SecondTime::Reached(time, _) => Some(time.get()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_clock_of_a_controller_counts_only_while_no_other_broker_runs() {
        let clocks = Clocks::new(BrokerId(100), Clock::with_wall_clock(|| Timestamp(9_000)));
        let reached = |time| SecondTime::Reached(Timestamp(time), Instant::now());
        clocks.note_heartbeat(BrokerId(1), 9_000);
        assert_eq!(clocks.answer(BrokerId(1), None), reached(9_000));
        assert_eq!(clocks.answer(BrokerId(1), Some(false)), reached(9_000));
        assert_eq!(clocks.answer(BrokerId(1), Some(true)), SecondTime::Awaited);
        clocks.note_heartbeat(BrokerId(2), 1_000);
        assert_eq!(clocks.answer(BrokerId(1), Some(true)), reached(1_000));
    }
}
