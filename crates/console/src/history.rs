//! The last hour of the whole cluster, for the charts.
//!
//! One task asks all brokers for their counters, round after round, whether or not a page is open.
//! The rounds hold all topics and groups, so `api/charts` must check the person's rights. A value
//! that a round could not learn is missing; it is never zero.

mod ends;
mod flow;
mod lags;
pub mod series;

#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use millrace_host::{Host, Mutex};
use tokio::time::{Instant, sleep, sleep_until};

use crate::activity::{ActivityQuery, ClusterActivity};
use crate::broker::Broker;
use crate::limits::{
    COMMIT_MEMORY, DISCOVERY_ROUNDS, MAX_CHARTED_GROUP_NAME_BYTES, MAX_CHARTED_GROUPS,
    MAX_CHARTED_OFFSETS, MAX_REPORTED_TOPICS, MAX_ROUND_LENGTH, MAX_ROUNDS, ROUND_INTERVAL,
};
use flow::{Flows, Meter};
use lags::{Lags, WatchedGroups};

/// How often a starting broker is asked whether it serves clients.
const START_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The rounds of the last hour, and what the next round is compared with.
pub struct History {
    /// Times in the history are milliseconds since this instant.
    origin: Instant,
    rounds: VecDeque<Round>,
    meter: Meter,
    groups: WatchedGroups,
    /// When the last reports came.
    reported_ms: Option<u64>,
}

/// What has happened between two reports of the brokers.
struct Round {
    ended_ms: u64,
    length_ms: u64,
    flows: Flows,
    lags: Lags,
}

/// Adds a round at each interval, for ever, once the broker serves clients.
pub async fn keep(history: &Mutex<History>, broker: &dyn Broker, host: &Host) {
    while broker.address().is_none() {
        sleep(START_POLL_INTERVAL).await;
    }
    loop {
        let began = host.clock.now();
        let query = history.lock().query();
        let activity = broker.activity(query).await;
        // Brokers read their counters at once, however long a silent one is waited for.
        history.lock().add(activity, began);
        sleep_until(began + ROUND_INTERVAL).await;
    }
}

impl History {
    /// A history without rounds.
    pub fn new(origin: Instant) -> History {
        History {
            origin,
            rounds: VecDeque::new(),
            meter: Meter::default(),
            groups: WatchedGroups::default(),
            reported_ms: None,
        }
    }

    /// Notes that a person looks at a group. Its lag is then kept before that of idle groups.
    pub fn watch(&mut self, group: &str) {
        self.groups.request(group);
    }

    fn query(&self) -> ActivityQuery {
        ActivityQuery {
            groups: self.groups.names(),
            wants_idle_groups: self.rounds.len() < DISCOVERY_ROUNDS,
            max_topics: MAX_REPORTED_TOPICS,
            max_groups: MAX_CHARTED_GROUPS,
            max_offsets: MAX_CHARTED_OFFSETS,
            max_group_name_bytes: MAX_CHARTED_GROUP_NAME_BYTES,
            active_for: COMMIT_MEMORY,
        }
    }

    fn add(&mut self, mut activity: ClusterActivity, now: Instant) {
        let ended_ms = self.millis(now);
        let lags = self.groups.measure(&mut activity, ended_ms);
        let flows = self.meter.measure(activity.brokers);
        let Some(began_ms) = self.reported_ms.replace(ended_ms) else { return };
        let length_ms = ended_ms - began_ms;
        // After a pause of this broker, an average over the whole pause would hide the gap.
        if length_ms == 0 || Duration::from_millis(length_ms) > MAX_ROUND_LENGTH {
            return;
        }
        if self.rounds.len() == MAX_ROUNDS {
            self.rounds.pop_front();
        }
        self.rounds.push_back(Round { ended_ms, length_ms, flows, lags });
    }

    fn millis(&self, at: Instant) -> u64 {
        (at - self.origin).as_millis().try_into().unwrap_or(u64::MAX)
    }
}
