//! The wall clock of a second node. A broker deletes by time only as far as that clock confirms, because one
//! node's clock may be ahead (REPL-33).

use std::sync::Arc;

use millrace_model::Timestamp;
use tokio::time::Instant;

use crate::Mutex;

/// What a node knows of the clocks of the other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SecondTime {
    /// No other node can tell the time, so this node's own clock counts.
    #[default]
    NotNeeded,
    /// Another node could tell the time, and has not done so.
    Awaited,
    /// Another node's wall clock had reached this time at this moment.
    Reached(Timestamp, Instant),
}

impl SecondTime {
    /// The part of this node's `own` time that is confirmed at `now`. Without a confirmation it is the
    /// beginning of 1970, when nothing has expired.
    pub fn confirm(self, own: Timestamp, now: Instant) -> Timestamp {
        match self {
            SecondTime::NotNeeded => own,
            SecondTime::Awaited => Timestamp(0),
            SecondTime::Reached(time, at) => own.min(time.after(now.saturating_duration_since(at))),
        }
    }
}

/// The newest [`SecondTime`] of a broker. Its session writes it, and its logs read it. Clones share the value.
#[derive(Clone, Debug, Default)]
pub struct SecondClock(Arc<Mutex<SecondTime>>);

impl SecondClock {
    /// The clock of a broker that has not heard from its controller yet.
    pub fn awaited() -> SecondClock {
        SecondClock(Arc::new(Mutex::new(SecondTime::Awaited)))
    }

    /// Takes an answer of the controller. An earlier confirmation outlasts the node that gave it.
    pub fn update(&self, answer: SecondTime) {
        let mut known = self.0.lock();
        if !matches!((*known, answer), (SecondTime::Reached(..), SecondTime::Awaited)) {
            *known = answer;
        }
    }

    /// What is known now.
    pub fn get(&self) -> SecondTime {
        *self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_earlier_clock_counts_and_goes_on_while_its_node_is_silent() {
        let start = Instant::now();
        let clock = SecondClock::awaited();
        let confirmed = |own, passed_ms| {
            clock.get().confirm(Timestamp(own), start + Duration::from_millis(passed_ms)).get()
        };
        assert_eq!(confirmed(9_000, 0), 0);
        clock.update(SecondTime::Reached(Timestamp(1_000), start));
        assert_eq!([confirmed(9_000, 500), confirmed(1_200, 500)], [1_500, 1_200]);
        clock.update(SecondTime::Awaited);
        assert_eq!(confirmed(9_000, 700), 1_700);
        clock.update(SecondTime::NotNeeded);
        assert_eq!(confirmed(9_000, 700), 9_000);
    }
}
