//! Gives each broker the wall clock of a second node (REPL-33).
//!
//! A heartbeat carries its broker's clock. The active controller answers with the most advanced clock of all
//! other nodes, its own among them. So one clock that is ahead confirms no wrong time. Among three or more nodes, one
//! that is behind delays only its own retention.

use std::collections::BTreeMap;
use std::time::Duration;

use millrace_host::{Mutex, SecondClock, SecondTime, log_limited};
use millrace_model::{BrokerId, Timestamp};
use tokio::time::Instant;

use crate::member::Member;

/// For how long the controller passes on the clock of a silent broker.
const READING_LIFETIME: Duration = Duration::from_secs(60);

/// A broker warns when its retention is delayed by more than this.
const TOLERATED_DELAY: Duration = Duration::from_secs(60);

/// What this node knows of other nodes' clocks.
pub(crate) struct Clocks {
    /// On the active controller: the clock in each broker's last heartbeat, and when that arrived.
    of_brokers: Mutex<BTreeMap<BrokerId, (Timestamp, Instant)>>,
    /// On a broker: the controller's answer.
    pub(crate) second: SecondClock,
}

impl Default for Clocks {
    fn default() -> Clocks {
        Clocks { of_brokers: Mutex::default(), second: SecondClock::awaited() }
    }
}

/// Notes the clock of a heartbeat. A broker of release 0.4.0 sends 0.
pub(crate) fn note_heartbeat(member: &Member, broker: BrokerId, wall_ms: i64) {
    let now = member.host.clock.now();
    let mut readings = member.peers.clocks.of_brokers.lock();
    readings.retain(|_, (_, at)| now.saturating_duration_since(*at) < READING_LIFETIME);
    if wall_ms > 0 {
        readings.insert(broker, (Timestamp(wall_ms), now));
    }
}

/// The active controller's answer to the node `asking`.
pub(crate) fn second_time(member: &Member, asking: BrokerId) -> SecondTime {
    let now = member.host.clock.now();
    let own = (asking != member.peers.me.node).then(|| member.host.clock.wall());
    let readings = member.peers.clocks.of_brokers.lock();
    let others = readings.iter().filter(|(broker, _)| **broker != asking);
    let others = others.map(|(_, (wall, at))| wall.after(now.saturating_duration_since(*at)));
    match others.chain(own).max() {
        Some(time) => SecondTime::Reached(time, now),
        None if member.images.borrow().witnesses_of(asking).next().is_some() => SecondTime::Awaited,
        None => SecondTime::NotNeeded,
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

/// Takes the controller's answer on a broker whose session began at `began`.
pub(crate) fn note_answer(member: &Member, second_clock_ms: Option<i64>, began: Instant) {
    let now = member.host.clock.now();
    let second = &member.peers.clocks.second;
    second.update(match second_clock_ms {
        None => SecondTime::NotNeeded,
        Some(..=0) => SecondTime::Awaited,
        Some(time) => SecondTime::Reached(Timestamp(time), now),
    });
    let wall = member.host.clock.wall();
    let node = member.peers.me.node;
    match second.get() {
        SecondTime::Awaited if now > began + TOLERATED_DELAY => log_limited!(
            warn,
            node,
            "no second node has confirmed this broker's clock, so no record expires by time; start \
             another broker, or unregister those that are gone"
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
